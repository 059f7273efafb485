//! The cost of stock brokers without changes: each repeats its whole registration to every
//! replica, again and again, and the log does not grow; then one of them changes one topic.

use std::time::Duration;

use clap::Args;
use signpost_testkit::report;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep_until};

use crate::cluster::{self, cpu_time};
use crate::registrations::{Broker, all_at_once};
use crate::{Result, fixture};

/// An entry of the log for one changed topic is smaller.
const CHANGE_BYTES_MAX: f64 = 1024.0;

#[derive(Debug, Args)]
pub(crate) struct RepeatsArgs {
    /// Brokers, each connected to all three replicas
    #[arg(long, default_value = "200")]
    brokers: usize,
    /// Topics, the same of each broker
    #[arg(long, default_value = "5000")]
    topics: usize,
    /// For how long, in seconds
    #[arg(long, default_value = "60")]
    seconds: u64,
    /// After so many seconds each broker repeats itself to each replica, as RocketMQ's do after 30
    #[arg(long, default_value = "30")]
    every_seconds: u64,
}

pub(crate) async fn run(options: &RepeatsArgs) -> Result<()> {
    report::title(&format!(
        "repeats: {} brokers × {} topics, to each of three replicas every {} s, for {} s",
        options.brokers, options.topics, options.every_seconds, options.seconds
    ));
    let cluster = cluster::start(&[]).await;
    let addresses = cluster.name_servers();
    let mut wires = Vec::new();
    for n in 0..options.brokers {
        wires.extend(Broker::connect(n, &addresses, options.topics).await?);
    }
    // A few at a time: first registrations are large. The second time each replica still reads and
    // compares what it gets; from then on it knows the bytes.
    for _ in 0..2 {
        for some in wires.chunks(addresses.len()) {
            all_at_once(some).await?;
        }
    }
    cluster.converged().await;

    let (leader, term) = cluster.leader().await;
    let (before, cpu) = (cluster.log_counters(leader).await?, cpu_time(&cluster.pids())?);
    let answered = repeat(&wires, options).await?;
    let cpu = cpu_time(&cluster.pids())? - cpu;
    let after = cluster.log_counters(leader).await?;
    let grown = after.entries - before.entries;
    report::figure("repeats answered", answered);
    report::figure("log entries written by them", grown);
    let each_ms = cpu.as_secs_f64() * 1e3 / answered.max(1) as f64;
    report::figure("CPU for each, all replicas together", format!("{each_ms:.2} ms"));

    let changed = fixture::remoting_request(0, options.topics, 2)?;
    let of_one: Vec<Broker> =
        wires[..addresses.len()].iter().map(|of| of.saying(&changed)).collect();
    all_at_once(&of_one).await?;
    let last = cluster.log_counters(leader).await?;
    let (entries, bytes) = (last.entries - after.entries, last.bytes - after.bytes);
    report::figure("log entries for one changed topic, told to all replicas", entries);
    report::at_most("bytes of that entry", bytes, CHANGE_BYTES_MAX);

    if cluster.leader().await != (leader, term) {
        return Err("the leadership changed, and its counters with it: run it again".into());
    }
    if grown > 0.0 || entries != 1.0 {
        return Err(format!("repeats wrote {grown} entries, one change {entries}").into());
    }
    Ok(())
}

/// All repeat themselves, spread evenly over the time between two repeats; answers how often.
async fn repeat(wires: &[Broker], options: &RepeatsArgs) -> Result<usize> {
    let every = Duration::from_secs(options.every_seconds.max(1));
    let begun = Instant::now();
    let end = begun + Duration::from_secs(options.seconds);
    let mut running: JoinSet<Result<usize>> = JoinSet::new();
    for (at, wire) in wires.iter().cloned().enumerate() {
        let first = begun + every * u32::try_from(at)? / u32::try_from(wires.len())?;
        running.spawn(async move {
            let mut ticks = interval_at(first, every);
            let mut answered = 0;
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(end) => return Ok(answered),
                    _ = ticks.tick() => {}
                }
                wire.register().await?;
                answered += 1;
            }
        });
    }
    running.join_all().await.into_iter().sum()
}
