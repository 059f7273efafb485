//! `signpost consume`: reads a topic's queues as `mqadmin printMsg` does, or as a member of a group.
//!
//! | module | holds |
//! | --- | --- |
//! | [`queue`] | reads the queues to their ends, or follows them |
//! | [`group`] | reads as a member of a consumer group |
//! | [`shown`] | a message as it is shown (pure) |

mod group;
mod queue;
mod shown;

use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::FutureExt as _;
use signpost_client::types::Route;
use signpost_client::{Client as Names, ReadMode, WatchOptions};
use signpost_options::parse_duration;
use signpost_remoting::Client;
use signpost_remoting::body::heartbeat::Subscription;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::queue::{Queue, QueueReader, readable};
use crate::cli::broker_access::BrokerAccess;
use crate::cli::target::{Freshness, Target, Topic, other_topic};
use crate::failure::{Failure, OK};
use crate::output::{self, Format};
use crate::stop;

/// Messages read ahead of what is shown.
const READ_AHEAD: usize = 64;
/// How long to wait for a linearizable read before falling back to a local one. It is longer than an
/// election.
const QUORUM_PATIENCE: Duration = Duration::from_secs(1);

/// Shows the messages of a topic; without --group it changes nothing
///
/// Reads each queue in its order; messages of different queues come as they arrive. Shows when each
/// was stored (UTC), broker and queue, its offset there, its properties and its body. Ends when all
/// that was there at the start has been shown, unless --follow is given. Without --group, a broker has
/// 30 s for each answer, whatever --timeout is.
///
/// If the name cluster has no quorum and --consistency is not given, it uses the route that one replica
/// knows, and says so.
///
/// With --group it joins a consumer group, reads its share of the queues starting at the group's
/// progress, and moves that progress past each message that it has printed. The progress also moves
/// past messages that do not match --tag, so give the same topic and tags as the group's other members.
///
/// Exit codes: 0 shown, 1 there is no such topic, a broker could not be read, or (without --follow) a
/// signal stopped the command before its end, 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    topic: Topic,
    #[command(flatten)]
    brokers: BrokerAccess,
    #[command(flatten)]
    freshness: Freshness,
    /// Where to begin in each queue; with --group, in those where the group has no progress
    #[arg(long, value_enum, value_name = "WHERE", default_value = "earliest")]
    from: StartAt,
    /// Only messages with this tag, or with one of several: A || B. With --group, the group skips all others permanently
    #[arg(long, value_name = "TAGS")]
    tag: Option<String>,
    /// End after this many messages
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Keep showing new messages, until Ctrl-C or --count; this continues after restarts of brokers and
    /// replicas, and includes queues that are added
    #[arg(long)]
    follow: bool,
    /// Read as a member of this consumer group, and store its progress. This works only on the command
    /// line: SIGNPOST_GROUP, and the key `group` in a file, set the group of `produce`
    #[arg(long = "group", value_name = "NAME")]
    consumer_group: Option<String>,
    /// With --group: lock each queue at its broker, as the group's ordered consumers do
    #[arg(long)]
    ordered: bool,
    /// With --group, instead of --from: begin with the messages that were stored this long ago
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    stored_within: Option<Duration>,
}

/// Where to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StartAt {
    /// With the oldest message that the broker still has
    Earliest,
    /// With the next one to arrive: needs --follow to show anything
    Latest,
}

pub(crate) async fn run(options: &ConsumeArgs, format: Format) -> Result<u8, Failure> {
    if options.consumer_group.is_none() && (options.ordered || options.stored_within.is_some()) {
        return Err(Failure::usage("--ordered and --stored-within need --group"));
    }
    if options.tag.as_ref().is_some_and(|tags| tags.contains(',') && !tags.contains("||")) {
        let advice = "a comma is part of a tag; for several, write --tag 'A || B'";
        // A group would skip the messages that were meant, for good.
        if options.consumer_group.is_some() {
            return Err(Failure::usage(format!(
                "{advice}. For one tag with a comma, write --tag 'A,B ||'"
            )));
        }
        output::complain(format!("signpost: {advice}"));
    }
    if options.tag.as_ref().is_some_and(|tags| Subscription::of_tags("", tags).is_err()) {
        return Err(Failure::usage("--tag: expected * alone, or 1 to 4096 tags, as a || b"));
    }
    let stop = stop::on_signals()?;
    let (client, topic) = (options.target.client()?, options.topic.name());
    let connections = options.brokers.connections(options.target.tls())?;
    let key = options.brokers.signing_key()?;
    let queues = stop.run_until_cancelled(queues(&client, options)).await.transpose()?;
    let is_done = match (queues, &options.consumer_group) {
        (None, _) => false,
        (Some(queues), None) => {
            let brokers = Client::new(connections).signing_with(key);
            show(&client, brokers, queues, options, format, &stop).await?
        }
        (Some(queues), Some(group)) => {
            let mq = signpost_mq::Client::of_cluster(client, connections, key);
            group::run(&mq, group, &queues, options, format, &stop).await?
        }
    };
    match is_done || options.follow {
        true => Ok(OK),
        false => Err(Failure::failed(format!("stopped before the end of topic {topic}"))),
    }
}

/// The topic's readable queues. There is at least one.
async fn queues(names: &Names, options: &ConsumeArgs) -> Result<Vec<Queue>, Failure> {
    let topic = options.topic.name();
    let Some(route) = route(names, options).await? else {
        let other = other_topic(names, topic).await;
        let why = "or its brokers are away, which `signpost explain` tells";
        return Err(Failure::failed(format!("there is no topic {topic}, {why}{other}")));
    };
    let queues = readable(topic, &route);
    if queues.is_empty() {
        return Err(Failure::failed(format!("topic {topic} has no readable queue")));
    }
    Ok(queues)
}

/// Shows the messages of these queues, without a group, until it is done or stopped. Returns whether it is done.
async fn show(
    names: &Names,
    brokers: Client,
    queues: Vec<Queue>,
    options: &ConsumeArgs,
    format: Format,
    stop: &CancellationToken,
) -> Result<bool, Failure> {
    let (topic, (messages, mut arriving)) = (options.topic.name(), mpsc::channel(READ_AHEAD));
    let reader = QueueReader { brokers, from: options.from, tags: options.tag.clone(), messages };
    let reading = if options.follow {
        let watch = names.watch([topic], WatchOptions::default()).map_err(Failure::usage)?;
        JoinSet::from_iter([reader.follow(watch, topic.to_owned(), queues).map(Ok)])
    } else {
        JoinSet::from_iter([reader.read(queues)])
    };
    for _ in 0..options.count.unwrap_or(u64::MAX) {
        let Some(next) = stop.run_until_cancelled(arriving.recv()).await else { return Ok(false) };
        let Some(message) = next else {
            // All queues have ended, and some may have failed.
            reading.join_all().await.into_iter().collect::<Result<(), _>>()?;
            break;
        };
        if !output::streamed(format, &message, || message.for_people())? {
            break;
        }
    }
    Ok(true)
}

/// The topic's route. Without `--consistency`, one replica's answer is enough while there is no quorum, and a warning
/// says so.
async fn route(names: &Names, options: &ConsumeArgs) -> Result<Option<Route>, Failure> {
    let (topic, unanswered) = (options.topic.name(), |error| options.freshness.unanswered(error));
    if let Some(mode) = options.freshness.asked() {
        return Ok(names.route(topic, mode).await.map_err(unanswered)?.value);
    }
    let begun = Instant::now();
    let patience = names.call_timeout().min(QUORUM_PATIENCE);
    if let Ok(answer) = names.with_timeout(patience).route(topic, ReadMode::Linearizable).await {
        return Ok(answer.value);
    }
    let left = names.call_timeout().saturating_sub(begun.elapsed()).max(patience);
    let answer =
        names.with_timeout(left).route(topic, ReadMode::AnyLocal).await.map_err(unanswered)?;
    output::complain(format!(
        "signpost: no quorum of the name cluster answers: read by the route that {} knows, which may be old",
        answer.freshness.replica
    ));
    Ok(answer.value)
}

#[cfg(test)]
mod tests;
