//! The processor time of the longest step in which a long command is applied. Other tasks of a replica's thread wait
//! for that long.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use clap::Args;
use rustix::time::{ClockId, clock_gettime};
use signpost_chaos::workload::session;
use signpost_namesrv::routes::command::{
    BrokerKey, Claim, QueueConfig, RouteCommand, RouteOutcome, Unregister,
};
use signpost_namesrv::routes::{Pace, RouteTables};
use signpost_testkit::report;

use crate::{Result, fixture};

/// The goal for the longest step.
const STEP_MAX_MS: f64 = 20.0;

#[derive(Debug, Args)]
pub(crate) struct StepsArgs {
    /// Topics of each of the two large brokers
    #[arg(long, default_value = "100000")]
    topics: usize,
    /// Brokers that are registered beside these two, all with one topic in common
    #[arg(long, default_value = "10000")]
    brokers: usize,
    /// Rounds, each with every command
    #[arg(long, default_value = "5")]
    rounds: usize,
}

pub(crate) fn run(&StepsArgs { topics, brokers, rounds }: &StepsArgs) -> Result<()> {
    report::title(&format!(
        "steps: {topics} topics, {brokers} brokers; CPU of the longest step in ms, median and most of {rounds} rounds"
    ));
    let mut crowded = RouteTables::new();
    for number in 2..brokers + 2 {
        crowded.apply(number as u64, registration(number, 1, 1));
    }
    let broker_name = fixture::broker(0);
    let closing = RouteCommand::SetWritePermission { cluster: None, broker_name, writable: false };
    let removal = RouteCommand::Unregister(Unregister { key: key(1), claim: None, epoch: None });
    let deletion = RouteCommand::DeleteTopic { topic: fixture::topic(0), cluster: None };
    let commands = [
        ("a registration of new topics", registration(0, topics, 1)),
        ("a registration of known topics", registration(1, topics, 1)),
        ("a change of all its topics", registration(1, topics, 2)),
        ("a broker loses its write permission", closing),
        ("a removal", removal),
        ("a topic of all brokers is deleted", deletion),
    ];
    let mut longest = commands.each_ref().map(|_| Vec::new());
    for _ in 0..rounds {
        let (mut tables, mut pace) = (crowded.clone(), Pace::default().with_early_tables(drop));
        for (at, (_, command)) in commands.iter().enumerate() {
            // As in a replica, readers hold the previous tables, so that every changed row is copied.
            let _published = tables.clone();
            let index = (brokers + 2 + at) as u64;
            let steps = tables.apply_in_steps(index, command.clone(), &mut pace);
            longest[at].push(longest_step(steps)?);
            tables.take_changes();
        }
    }
    for ((what, _), times) in commands.iter().zip(&longest) {
        let [median, most] = [0.5, 1.0].map(|share| report::percentile(times.clone(), share));
        report::figure(what, format!("{median:.1}, {most:.1}"));
    }
    report::at_most("the longest of all", report::percentile(longest.concat(), 1.0), STEP_MAX_MS);
    Ok(())
}

/// Takes all steps, and returns the milliseconds of the longest.
fn longest_step(steps: impl Future<Output = RouteOutcome>) -> Result<f64> {
    let (mut steps, mut longest) = (pin!(steps), 0.0_f64);
    loop {
        let before = thread_cpu_ms();
        let polled = steps.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        longest = longest.max(thread_cpu_ms() - before);
        match polled {
            Poll::Ready(RouteOutcome::Refused(why)) => return Err(format!("{why:?}").into()),
            Poll::Ready(_) => return Ok(longest),
            Poll::Pending => {}
        }
    }
}

fn thread_cpu_ms() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
}

fn key(number: usize) -> BrokerKey {
    BrokerKey { cluster: "C".into(), name: fixture::broker(number), id: 0 }
}

/// Each `seq` gives all topics another number of queues.
fn registration(number: usize, topics: usize, seq: u32) -> RouteCommand {
    let queues =
        QueueConfig { read_queues: seq, write_queues: seq, perm: 6, sys_flag: 0, order: false };
    let topics = (0..topics).map(|topic| (fixture::topic(topic), queues.clone())).collect();
    let claim = Claim { incarnation: 1, seq: seq.into() };
    let ttl = std::time::Duration::from_secs(120);
    RouteCommand::Register(session::registration(key(number), claim, ttl, topics))
}
