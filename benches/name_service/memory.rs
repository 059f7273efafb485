//! Resident memory of replicas with many topics.

use clap::Args;
use signpost_local::usage::resident_memory;
use signpost_testkit::report;

use crate::http::{Connection, request};
use crate::support::cluster::Cluster;
use crate::{Result, cluster, fixture};

#[derive(Debug, Args)]
pub(crate) struct MemoryArgs {
    /// Topics, the same of each broker
    #[arg(long, default_value = "10000")]
    topics: usize,
    /// Brokers
    #[arg(long, default_value = "4")]
    brokers: usize,
}

const MIB: f64 = 1024.0 * 1024.0;

pub(crate) async fn run(&MemoryArgs { topics, brokers }: &MemoryArgs) -> Result<()> {
    report::title(&format!("memory: {topics} topics × {brokers} brokers; MiB resident"));
    let cluster = cluster::start(&[]).await;
    let (leader, _) = cluster.leader().await;
    show(&cluster, "empty")?;
    fixture::register(cluster.http(leader), 0..brokers, topics).await?;
    cluster.converged().await;
    let registered = show(&cluster, "registered")?;
    read_all(&cluster, topics).await?;
    let read = show(&cluster, "and each route read once at each replica")?;
    cluster.snapshot(leader).await?;
    let saved = show(&cluster, "and a snapshot saved")?;
    cluster.kill_all();
    cluster.start_all().await;
    cluster.leader().await;
    let restarted = show(&cluster, "killed and started again")?;
    read_all(&cluster, topics).await?;
    let read_again = show(&cluster, "and each route read once")?;
    let most = [registered, read, saved, restarted, read_again].into_iter().fold(0.0, f64::max);
    report::at_most("the most of any replica at any of these, MiB", most, 100.0);
    Ok(())
}

/// Shows the memory of each replica. Returns the largest current value, in MiB.
fn show(cluster: &Cluster, when: &str) -> Result<f64> {
    let mut most = 0.0_f64;
    let mut cells = String::new();
    for id in cluster.ids() {
        let (now, peak) = resident_memory(cluster.pid(id))?;
        let (now, peak) = (now as f64 / MIB, peak as f64 / MIB);
        cells.push_str(&format!("  {now:.0} (peak {peak:.0})"));
        most = most.max(now);
    }
    report::figure(&format!("{when}, replicas 1, 2, 3"), cells);
    Ok(most)
}

async fn read_all(cluster: &Cluster, topics: usize) -> Result<()> {
    for id in cluster.ids() {
        let mut connection = Connection::open(cluster.http(id)).await?;
        for n in 0..topics {
            connection.ask(&request("GET", &fixture::route_path(n, "local"), &[])).await?;
        }
    }
    Ok(())
}
