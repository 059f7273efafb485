//! From a broker's kill -9 to the new route at a producer that waits for it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use signpost_client::types::TopicConfig;
use signpost_client::{RouteWatch, WatchOptions};
use signpost_testkit::credentials::TOKEN;
use signpost_testkit::report;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::time::{Instant, sleep, timeout};

use crate::support::cluster::Cluster;
use crate::support::process::Process;
use crate::{Result, cluster};

const TOPIC: &str = "wake";
/// The goal allows the ttl, two scan intervals and this margin.
const MARGIN_MS: u64 = 50;

#[derive(Debug, Args)]
pub(crate) struct WakeArgs {
    /// Lease of the brokers, in ms
    #[arg(long, default_value = "1000")]
    ttl_ms: u64,
    /// Between two scans, in ms
    #[arg(long, default_value = "100")]
    scan_ms: u64,
    /// Brokers killed
    #[arg(long, default_value = "20")]
    rounds: usize,
}

pub(crate) async fn run(&WakeArgs { ttl_ms, scan_ms, rounds }: &WakeArgs) -> Result<()> {
    report::title(&format!(
        "wake: kill -9 of a broker → a waiting producer holds the route without it; ttl {ttl_ms} \
         ms, scans every {scan_ms} ms, {rounds} rounds"
    ));
    let (ttl, scan) = (format!("{ttl_ms}ms"), format!("{scan_ms}ms"));
    // With `close-grace` at 0, closed connections are ignored, so that only the lease is measured.
    let timings = [
        ("lease-ttl", &*ttl),
        ("scan-interval", &*scan),
        ("first-scan", &*scan),
        ("close-grace", "0s"),
    ];
    let mut cluster = cluster::start(&timings).await;
    cluster.leader().await;
    let watch = cluster.writer().watch([TOPIC], WatchOptions::default())?;
    let (stays, victim) = (cluster.port(), cluster.port());
    let _stays = start_broker(&cluster, "stays", stays).await?;
    holds(&watch, "stays", true).await?;

    let mut deaths = Vec::new();
    let mut births = Vec::new();
    for round in 0..rounds {
        let name = format!("victim-{round}");
        let mut broker = start_broker(&cluster, &name, victim).await?;
        let acknowledged = Instant::now();
        holds(&watch, &name, true).await?;
        births.push(acknowledged.elapsed().as_secs_f64() * 1e3);
        // Spreads the kills evenly between two heartbeats, which are a quarter of a ttl apart.
        let phase = (round as f64 + 0.5) / rounds as f64;
        sleep(Duration::from_millis(ttl_ms).mul_f64(1.0 + phase / 4.0)).await;
        let killed = Instant::now();
        broker.kill();
        holds(&watch, &name, false).await?;
        deaths.push(killed.elapsed().as_secs_f64() * 1e3);
    }
    let at = |of: &[f64], share| report::percentile(of.iter().copied(), share);
    let three =
        |of: &[f64]| format!("{:.1}, {:.1}, {:.1} ms", at(of, 0.0), at(of, 0.5), at(of, 1.0));
    report::figure("a new broker acknowledged → its route held: min, p50, max", three(&births));
    report::figure("death → new route held: min, p50, max", three(&deaths));
    let bound_ms = ttl_ms + 2 * scan_ms + MARGIN_MS;
    report::at_most("death → new route held, max in ms", at(&deaths, 1.0), bound_ms as f64);
    Ok(())
}

/// Starts a real broker and puts the topic on it.
async fn start_broker(cluster: &Cluster, name: &str, listen: SocketAddr) -> Result<Process> {
    let (client, file) = (cluster.writer(), cluster.path("token").display().to_string());
    std::fs::write(&file, TOKEN.unwrap_or_default())?;
    let broker =
        cluster.start_broker(name, listen, TOKEN.map(|_| ("token-file", &*file)).as_slice());
    let on_it = BTreeMap::from([(name.to_owned(), TopicConfig::default())]);
    until("it is registered, and gets the topic", || client.put_topic(TOPIC, on_it.clone())).await;
    Ok(broker)
}

/// Waits until the producer's route has the broker, or has it no longer.
async fn holds(watch: &RouteWatch, name: &str, wanted: bool) -> Result<()> {
    let mut changes = watch.changes();
    let as_wanted = changes.wait_for(|table| {
        let route = table.routes.get(TOPIC).and_then(Option::as_ref);
        let mut brokers = route.iter().flat_map(|route| &route.broker_datas);
        brokers.any(|broker| broker.broker_name == name) == wanted
    });
    timeout(PATIENCE, as_wanted).await.map_err(|_| "the route never changed")??;
    Ok(())
}
