//! Compares writes with etcd's, and runs them under full load for minutes. A write is acknowledged when a quorum of
//! the three processes has it on disk.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use serde_json::json;
use signpost_local::usage::resident_memory;
use signpost_testkit::report;
use tokio::time::Instant;

use crate::cluster::{self, BesideArgs};
use crate::etcd::{Etcd, EtcdConnection, message};
use crate::http::{Connection, request};
use crate::load::{Lane, RoundsArgs, compare, open_callers};
use crate::support::cluster::Cluster;
use crate::{Result, fixture};

/// Keys of each caller.
const KEYS: u64 = 1000;
/// Topics of each broker that registers.
const TOPICS: usize = 2;

#[derive(Debug, Args)]
pub(crate) struct WritesArgs {
    /// Clients, each with a connection of its own
    #[arg(long, default_value = "16")]
    clients: usize,
    /// Bytes of each value
    #[arg(long, default_value = "64")]
    value_bytes: usize,
    #[command(flatten)]
    rounds: RoundsArgs,
    /// Clients spread over all three processes, instead of calling the leader
    #[arg(long)]
    spread: bool,
    /// etcd's program
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    #[command(flatten)]
    beside: BesideArgs,
}

pub(crate) async fn run(options: &WritesArgs) -> Result<()> {
    let at = if options.spread { "spread over all three" } else { "at the leader" };
    let (clients, bytes) = (options.clients, options.value_bytes);
    report::title(&format!("writes: {clients} clients {at}, values of {bytes} bytes; writes/s"));
    let cluster = cluster::start(&[]).await;
    let (leader, term) = cluster.leader().await;
    let others = options.beside.start(&[]).await;
    let etcd = Etcd::start(&options.etcd).await?;
    let value = "v".repeat(options.value_bytes);
    let body = json!({ "value": value }).to_string();
    let put = move |client, turn| {
        request("PUT", &format!("/v1/kv/bench/{}", key(client, turn)), body.as_bytes()).into()
    };
    let mut lanes = vec![
        lane("KV puts", &cluster, options, put.clone()).await?,
        lane("registrations", &cluster, options, register).await?,
    ];
    if let Some(etcd) = &etcd {
        let theirs = if options.spread { etcd.addresses() } else { vec![etcd.leader().await?] };
        let open =
            async |client: usize| EtcdConnection::open(theirs[client % theirs.len()], "Put").await;
        let put = move |client, turn| message(&[&key(client, turn), &value]);
        let puts = open_callers(options.clients, open, put).await?;
        lanes.push(Lane::new("etcd's puts", puts, &etcd.pids()));
    }
    let first_other = lanes.len();
    for (name, other) in &others {
        lanes.push(lane(name, other, options, put.clone()).await?);
    }

    let before = cluster.log_counters(leader).await?;
    let shown = compare(options.rounds, lanes).await?;
    let synced = cluster.log_counters(leader).await?;
    let group = (synced.entries - before.entries) / (synced.syncs - before.syncs);
    report::figure("entries per sync at the leader", format!("{group:.1}"));
    let show_ratios = |what: &str, lane, of| {
        let (rate, cpu) = (shown.rates.ratio(lane, of), shown.cpu_us.ratio(lane, of));
        report::figure(what, format!("{rate:.2}; CPU for each {cpu:.2}"));
    };
    if etcd.is_some() {
        report::at_least("KV puts ÷ etcd's puts", shown.rates.ratio(0, 2), 2.0);
        report::at_most("CPU for each, KV puts ÷ etcd's puts", shown.cpu_us.ratio(0, 2), 0.5);
        // A registration does more than a put, so it has no goal.
        show_ratios("registrations ÷ etcd's puts", 1, 2);
    }
    for (at, (name, _)) in (first_other..).zip(&others) {
        show_ratios(&format!("KV puts ÷ those of {name}"), 0, at);
    }
    cluster.still_led_by(leader, term).await
}

/// The clients of a cluster. `request` builds a request from the client's number and a counter.
async fn lane(
    name: &str,
    cluster: &Cluster,
    options: &WritesArgs,
    request: impl Fn(usize, u64) -> Bytes + Clone + Send + 'static,
) -> Result<Lane> {
    let addresses = match options.spread {
        true => cluster.http_servers(),
        false => vec![cluster.http(cluster.leader().await.0)],
    };
    let open = async |client: usize| Connection::open(addresses[client % addresses.len()]).await;
    Ok(Lane::new(name, open_callers(options.clients, open, request).await?, &cluster.pids()))
}

fn key(client: usize, turn: u64) -> String {
    format!("bench-{client:02}-{:04}", turn % KEYS)
}

/// The next registration of one broker's process: other queues each time, so that each is logged.
fn register(client: usize, turn: u64) -> Bytes {
    let queues = 4 + u32::try_from(turn % 4).unwrap_or_default();
    fixture::put(client, &fixture::registration(client, TOPICS, turn + 1, queues)).into()
}

/// How often the term is checked.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct SteadyArgs {
    /// How long
    #[arg(long, default_value = "1.0")]
    minutes: f64,
    /// Clients, each with a connection to the leader
    #[arg(long, default_value = "16")]
    clients: usize,
}

/// Full write load for minutes, with the default election timeouts: there must be no election.
pub(crate) async fn steady(&SteadyArgs { minutes, clients }: &SteadyArgs) -> Result<()> {
    report::title(&format!("steady: {clients} clients write for {minutes} minutes"));
    let cluster = cluster::start(&[]).await;
    let (leader, term) = cluster.leader().await;
    let body = json!({ "value": "v".repeat(64) }).to_string();
    let put = move |client, turn| {
        request("PUT", &format!("/v1/kv/steady/{client}-{}", turn % KEYS), body.as_bytes()).into()
    };
    let open = async |_| Connection::open(cluster.http(leader)).await;
    let mut callers = open_callers(clients, open, put).await?;
    let end = Instant::now() + Duration::from_secs_f64(minutes * 60.0);
    let (mut writes, mut rates, mut slowest_ms) = (0, Vec::new(), 0.0_f64);
    while Instant::now() < end {
        let load = callers.run(LOOK_INTERVAL).await?;
        writes += load.calls();
        rates.push(load.rate());
        slowest_ms = slowest_ms.max(load.percentile_ms(1.0));
        // A term never decreases, so one check at the end would do. Checking here also tells when the election was.
        let led = cluster.still_led_by(leader, term).await;
        led.map_err(|error| format!("after {writes} writes {error}"))?;
    }
    let [median, least] = [0.5, 0.0].map(|share| report::percentile(rates.iter().copied(), share));
    report::figure("writes acknowledged, failed", format!("{writes}, 0"));
    report::figure("writes/s: median, slowest two seconds", format!("{median:.0}, {least:.0}"));
    report::figure("slowest write", format!("{slowest_ms:.0} ms"));
    report::figure("elections", 0);
    let mut peak = 0;
    for id in cluster.ids() {
        peak = peak.max(resident_memory(cluster.pid(id))?.1);
    }
    report::figure("resident memory, the most of any replica", format!("{} MiB", peak >> 20));
    Ok(())
}
