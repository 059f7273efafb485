//! `signpost drain`, also called `signpost broker drain`: producers send nothing to a broker for a while.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, CommandFactory as _};
use signpost_client::types::{DRAIN_MS, DrainList, PutDrain};
use signpost_options::{Switch as _, parse_duration};

use super::Cli;
use super::history::author;
use super::target::{Freshness, Target, before_write};
use crate::failure::{Failure, OK};
use crate::output::{self, Format, Table};
use crate::units::exact_duration;

/// Stops producers from sending to a broker for a while; without a broker name, lists the drains
///
/// Routes show the broker's queues as read-only, so that consumers finish what is there. A drain
/// survives restarts of the broker and of the replicas, and ends by itself. Stock producers notice it
/// within 30 s. `signpost broker drain` is the same command.
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The broker name
    #[arg(value_name = "BROKER")]
    broker: Option<String>,
    /// How long the drain lasts, from now on: 1s to 720h
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_length)]
    duration: Option<Duration>,
    /// The reason, which is shown with the drain
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Drain even if the broker has the last writable queues of a topic (sends will fail), or queues of
    /// a static topic or of one with an order configuration (producers will still send to it)
    #[arg(long, switch = false)]
    force: bool,
    /// End the broker's drain now
    #[arg(long, switch = false, conflicts_with_all = ["duration", "reason"])]
    end: bool,
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    freshness: Freshness,
}

fn parse_length(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    let is_allowed = u64::try_from(duration.as_millis()).is_ok_and(|ms| DRAIN_MS.contains(&ms));
    is_allowed.then_some(duration).ok_or_else(|| "expected 1s to 720h".to_owned())
}

/// Turns `broker drain` into `drain`. As a subcommand of `broker` it would inherit what that service requires.
pub(crate) fn without_broker(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_command = |at: &usize| {
        let read = Cli::command().ignore_errors(true).try_get_matches_from(&args[..*at]);
        read.is_ok_and(|read| read.subcommand().is_none())
    };
    let at = args.windows(2).position(|words| words == ["broker", "drain"]);
    if let Some(at) = at.filter(is_command) {
        args.remove(at);
    }
    args
}

pub(crate) async fn run(options: &DrainArgs, format: Format) -> Result<u8, Failure> {
    let client = options.target.client()?;
    match (&options.broker, options.duration, &options.reason, options.end) {
        (None, None, None, false) => {
            let list = client.drains(options.freshness.mode()).await;
            let list = options.freshness.value_of(list)?;
            output::answer(format, &list, || table(&list))?;
        }
        (Some(broker), None, None, true) => {
            let ended = before_write(client).await?.end_drain(broker).await?.value;
            if !ended.changed {
                let why = format!("{broker} is not drained: `signpost drain` lists those that are");
                return Err(Failure::failed(why));
            }
            let text = || format!("the drain of {broker} has ended (index {})\n", ended.index);
            output::answer(format, &ended, text)?;
        }
        (Some(broker), Some(duration), Some(reason), false) => {
            let for_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
            let drain = PutDrain { for_ms, reason: reason.clone(), force: options.force };
            let begun = before_write(client).await?.drain(broker, &drain).await?.value;
            let (duration, index) = (exact_duration(duration), begun.index);
            let text = format!("{broker} is drained for {duration} (index {index})");
            output::answer(format, &begun, || text + "; stock producers follow within 30 s\n")?;
        }
        _ => {
            return Err(Failure::usage(
                "expected `drain BROKER --for 2h --reason TEXT`, `drain BROKER --end`, or `drain` alone, \
                 which lists the drains",
            ));
        }
    }
    Ok(OK)
}

fn table(list: &DrainList) -> String {
    let mut table = Table::new(["BROKER", "LEFT", "INDEX", "BY", "REASON"]);
    for drain in &list.drains {
        let seconds = drain.left_ms.div_ceil(1_000);
        let left = format!("{}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
        table.row([&drain.broker, &left, &drain.index, &author(&drain.by), &drain.reason]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_drain_is_this_command_only_where_a_command_stands() {
        for (given, meant) in [
            ("signpost broker drain a", "signpost drain a"),
            ("signpost -o json broker drain", "signpost -o json drain"),
            ("signpost produce --tag broker drain", "signpost produce --tag broker drain"),
            ("signpost broker --name drain", "signpost broker --name drain"),
        ] {
            let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
            assert_eq!(without_broker(words(given)), words(meant));
        }
    }
}
