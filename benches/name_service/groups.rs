//! The name cluster as a controller: what the heartbeats of many groups cost, and how soon a slave is told that it
//! replaces a master that has ended. The brokers are scripted, so the figures do not include the time that a real broker
//! needs to change its role.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use signpost_local::usage::cpu_time;
use signpost_testkit::group_broker::GroupBroker;
use signpost_testkit::report;
use tokio::time::{Instant, sleep};

use crate::support::cluster::Cluster;
use crate::{Result, cluster, server};

/// RocketMQ's defaults.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The share of one core that the leader may use for a thousand groups.
const CPU_MAX: f64 = 0.05;

#[derive(Debug, Args)]
pub(crate) struct GroupsArgs {
    /// Groups of two brokers, each connected to all three replicas
    #[arg(long, default_value = "1000")]
    groups: u32,
    /// For how long their heartbeats are measured, in seconds
    #[arg(long, default_value = "15")]
    seconds: u64,
    /// Masters that end alone; as many end with the leader
    #[arg(long, default_value = "20")]
    rounds: usize,
}

pub(crate) async fn run(options: &GroupsArgs) -> Result<()> {
    report::title(&format!("groups: {} pairs of brokers in controller mode", options.groups));
    let cluster = cluster::start(&[]).await;
    cluster.finish_upgrade().await;

    // The sink gets the heartbeats as a fourth controller, and only reads them: the least that any server must do.
    let sink = server::Job::Echo { request_bytes: usize::MAX, answer: Vec::new() }.start().await?;
    let [idle] = shares([cluster.pid(cluster.leader().await.0)], options.seconds).await?;
    let mut pairs = Vec::new();
    for number in 0..options.groups {
        pairs.push(pair(&cluster, sink.address, &format!("broker-{number}")).await);
    }
    // The leader has told all brokers their roles by then.
    sleep(4 * HEARTBEAT_INTERVAL).await;
    let pid = cluster.pid(cluster.leader().await.0);
    let [busy, least] = shares([pid, sink.pid], options.seconds).await?;
    report::figure(
        "share of a core: the leader without groups, with them; a server that only reads",
        format!("{idle:.3}, {busy:.3}; {least:.3}"),
    );
    report::at_most("the groups' share of a core at the leader", busy - idle, CPU_MAX);

    for (what, with_leader) in [("a master ends", false), ("a master and the leader end", true)] {
        let mut times_ms = Vec::new();
        for _ in 0..options.rounds {
            let [master, slave] = pairs.pop().ok_or("each round needs two groups")?;
            let (leader, _) = cluster.leader().await;
            let begun = Instant::now();
            if with_leader {
                cluster.kill(leader);
            }
            drop(master);
            slave.told_of(slave.id).await;
            times_ms.push((slave.told_at().expect("it was told") - begun).as_secs_f64() * 1e3);
            if with_leader {
                cluster.start_all().await;
                // Gives the brokers time to connect to the restarted replica.
                sleep(2 * HEARTBEAT_INTERVAL).await;
            }
        }
        let [median, max] = [0.5, 1.0].map(|share| report::percentile(times_ms.clone(), share));
        let figures = format!("p50 {median:.1} ms, max {max:.1} ms");
        report::figure(&format!("{what} → the slave is told"), figures);
    }
    let groups = cluster.writer().groups().await?.value.groups;
    match groups.iter().filter(|group| group.master_epoch > 1).count() - 2 * options.rounds {
        0 => Ok(()),
        more => Err(format!("{more} living masters were replaced").into()),
    }
}

/// The share of a core that each of these processes uses in the next seconds.
async fn shares<const N: usize>(pids: [u32; N], seconds: u64) -> Result<[f64; N]> {
    let used = || pids.iter().map(|pid| Ok(cpu_time(&[*pid])?)).collect::<Result<Vec<_>>>();
    let (before, begun) = (used()?, Instant::now());
    sleep(Duration::from_secs(seconds)).await;
    let (after, span) = (used()?, begun.elapsed());
    Ok(std::array::from_fn(|at| (after[at] - before[at]).div_duration_f64(span)))
}

async fn pair(cluster: &Cluster, sink: SocketAddr, name: &str) -> [GroupBroker; 2] {
    let controllers = [cluster.name_servers(), vec![sink]].concat();
    let new = |id| GroupBroker::new(name, id, &controllers);
    let mut pair = [new(1).await, new(2).await];
    for broker in &mut pair {
        broker.heartbeat_interval = HEARTBEAT_INTERVAL;
        broker.join(TIMEOUT).await;
    }
    pair[0].set_in_sync(&[1, 2]).await;
    pair
}
