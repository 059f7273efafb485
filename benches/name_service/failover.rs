//! kill -9 of the leader → the first acknowledged write of a client that does not know the leader.
//! Meanwhile others write, and read locally at the survivors: nothing acknowledged may be lost, and
//! no local read may fail. With `--graceful` the same goals apply to the slowest write of a handover.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use signpost_client::{Client, ReadMode};
use signpost_local::http::{Caller, Request};
use signpost_testkit::report;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::Cluster;
use crate::support::load::Load;
use crate::{Result, cluster, fixture};

/// The goals for p50 and p99, in ms.
const GOALS_MS: (f64, f64) = (60.0, 150.0);
/// Clients that write all the time.
const WRITERS: usize = 4;
/// How long the writers write before the leader is killed.
const LEAD_IN: Duration = Duration::from_millis(150);
/// A local read that takes longer counts as failed.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two writes of one writer, and between two reads of one reader.
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    /// How many leaders are killed or stopped
    #[arg(long, default_value = "20")]
    rounds: usize,
    /// Stop leaders with SIGTERM, and measure the slowest write of each round instead
    #[arg(long)]
    graceful: bool,
}

pub(crate) async fn run(&FailoverArgs { rounds, graceful }: &FailoverArgs) -> Result<()> {
    let (stop, write) = if graceful { ("SIGTERM", "slowest") } else { ("kill -9", "first") };
    report::title(&format!("failover: {stop} of the leader → {write} write, {rounds} rounds"));
    let cluster = cluster::start(&[]).await;
    let (leader, _) = cluster.leader().await;
    fixture::register(cluster.http(leader), 0..2, 10).await?;
    let mut outages_ms = Vec::new();
    let mut acknowledged: Vec<BTreeSet<String>> = Vec::new();
    let (mut reads, mut failed_reads, mut failed_writes, mut elections) = (0, 0, 0, 0);
    for round in 0..rounds {
        let (leader, term) = cluster.leader().await;
        let stop = CancellationToken::new();
        let read = |survivor| read_until(cluster.http(survivor), stop.clone());
        let readers = JoinSet::from_iter(cluster.others(leader).into_iter().map(read));
        let writers = start_writers(&cluster, round);
        sleep(LEAD_IN).await;
        let (newcomer, killed) = (cluster.writer(), Instant::now());
        match graceful {
            true => cluster.take(leader).stop().await,
            false => cluster.kill(leader),
        }
        let first = first_write(&newcomer, round).await?;
        let until_first = killed.elapsed();
        stop.cancel();
        let (keys, times): (Vec<_>, Vec<_>) = writers.stop().await.into_iter().unzip();
        failed_writes += keys.iter().filter(|key| key.is_none()).count();
        let slowest = times.into_iter().max().unwrap_or_default();
        outages_ms.push(if graceful { slowest } else { until_first }.as_secs_f64() * 1e3);
        acknowledged.push(keys.into_iter().flatten().chain([first]).collect());
        for (all, failed) in readers.join_all().await {
            (reads, failed_reads) = (reads + all, failed_reads + failed);
        }
        elections += cluster.leader().await.1 - term;
        cluster.start_all().await;
        cluster.converged().await;
    }

    let mut lost = 0;
    let client = cluster.writer();
    for (round, keys) in acknowledged.iter().enumerate() {
        let answer = client.kv_namespace(&namespace(round), ReadMode::Linearizable).await?;
        let there = answer.value.map(|namespace| namespace.values).unwrap_or_default();
        lost += keys.iter().filter(|key| !there.contains_key(*key)).count();
    }
    let writes: usize = acknowledged.iter().map(BTreeSet::len).sum();
    let at = |share| report::percentile(outages_ms.iter().copied(), share);
    let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(at);
    report::figure("p50, p90, p99, max", format!("{p50:.0}, {p90:.0}, {p99:.0}, {max:.0} ms"));
    report::figure("terms for each round", format!("{:.2}", elections as f64 / rounds as f64));
    report::at_most("p50, ms", p50, GOALS_MS.0);
    report::at_most("p99, ms", p99, GOALS_MS.1);
    // A write that fails at once would pass for a fast one.
    match graceful {
        true => report::at_most("failed writes", failed_writes as f64, 0.0),
        false => report::figure("failed writes", failed_writes),
    }
    report::figure("acknowledged writes, lost of them", format!("{writes}, {lost}"));
    report::figure("local reads at survivors, failed", format!("{reads}, {failed_reads}"));
    match (lost, failed_reads) {
        (0, 0) => Ok(()),
        _ => Err(format!("{lost} acknowledged writes lost, {failed_reads} reads failed").into()),
    }
}

fn namespace(round: usize) -> String {
    format!("failover-{round}")
}

/// Writes until a write is acknowledged, and returns its key.
async fn first_write(client: &Client, round: usize) -> Result<String> {
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut turn = 0;
    loop {
        let key = format!("first-{turn}");
        match client.put_kv(&namespace(round), &key, "1", None).await {
            Ok(_) => return Ok(key),
            Err(_) if Instant::now() <= deadline => turn += 1,
            Err(error) => return Err(format!("no write for 30 s: {error:?}").into()),
        }
    }
}

/// Each client writes until the load is stopped, which yields each write's key, if it was acknowledged, and its time.
fn start_writers(cluster: &Cluster, round: usize) -> Load<(Option<String>, Duration)> {
    let clients: Arc<[Client]> = (0..WRITERS).map(|_| cluster.writer()).collect();
    Load::with(clients, WRITERS as u64, move |clients, writer, turn| async move {
        sleep(PAUSE).await;
        let (key, begun) = (format!("w{writer}-{turn}"), Instant::now());
        let written = clients[writer as usize].put_kv(&namespace(round), &key, "1", None).await;
        // A write that failed, or whose outcome is unknown, need not be found later.
        (written.is_ok().then_some(key), begun.elapsed())
    })
}

/// Reads a route locally until told to stop. Returns the numbers of all reads and of failed reads.
async fn read_until(address: SocketAddr, stop: CancellationToken) -> (u64, u64) {
    let read = Request::get(fixture::route_path(0, "local"));
    let (mut caller, mut reads, mut failed) = (Caller::default(), 0, 0);
    while !stop.is_cancelled() {
        reads += 1;
        let answer = caller.ask(address, &read, READ_TIMEOUT).await.answer();
        failed += u64::from(!answer.is_ok_and(|answer| answer.status == 200));
        sleep(PAUSE).await;
    }
    (reads, failed)
}
