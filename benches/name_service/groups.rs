//! The name cluster as a controller: what the heartbeats of many groups cost, and how soon a slave is told that it
//! replaces a master that has ended. The brokers are scripts, so the time that a real one needs to change its role is not
//! in it.

use std::time::Duration;

use clap::Args;
use signpost_local::usage;
use signpost_testkit::group_broker::GroupBroker;
use signpost_testkit::report;
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::cluster::{Cluster, IDS};

/// RocketMQ's defaults.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The share of one core that the leader may use for a thousand groups.
const CPU_MAX: f64 = 0.05;

#[derive(Debug, Args)]
pub(crate) struct Options {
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

pub(crate) async fn run(options: &Options) -> Result<()> {
    report::title(&format!("groups: {} pairs of brokers in controller mode", options.groups));
    let cluster = Cluster::start(&[]).await?;
    cluster.finish_upgrade().await?;

    let mut pairs = Vec::new();
    for number in 0..options.groups {
        pairs.push(pair(&cluster, &format!("broker-{number}")).await);
    }
    // The leader has told all brokers their roles by then.
    sleep(4 * HEARTBEAT_INTERVAL).await;
    let pid = cluster.pid(cluster.leader().await?.0)?;
    let (before, begun) = (usage::cpu_time(pid)?, Instant::now());
    sleep(Duration::from_secs(options.seconds)).await;
    let share = (usage::cpu_time(pid)? - before).as_secs_f64() / begun.elapsed().as_secs_f64();
    report::at_most("the leader's share of a core", share, CPU_MAX);

    for (what, with_leader) in [("a master ends", false), ("a master and the leader end", true)] {
        let mut times_ms = Vec::new();
        for _ in 0..options.rounds {
            let [master, slave] = pairs.pop().ok_or("there are fewer groups than rounds")?;
            let (leader, _) = cluster.leader().await?;
            let begun = Instant::now();
            if with_leader {
                cluster.kill(leader);
            }
            drop(master);
            slave.told_of(slave.id).await;
            times_ms.push(begun.elapsed().as_secs_f64() * 1e3);
            if with_leader {
                cluster.start_again(leader).await?;
                // The brokers connect to it again.
                sleep(2 * HEARTBEAT_INTERVAL).await;
            }
        }
        let [median, max] = [0.5, 1.0].map(|share| report::percentile(times_ms.clone(), share));
        let figures = format!("p50 {median:.0} ms, max {max:.0} ms");
        report::figure(&format!("{what} → the slave is told"), figures);
    }
    let groups = cluster.client()?.groups().await?.value.groups;
    match groups.iter().filter(|group| group.master_epoch > 1).count() - 2 * options.rounds {
        0 => Ok(()),
        more => Err(format!("{more} living masters were replaced").into()),
    }
}

async fn pair(cluster: &Cluster, name: &str) -> [GroupBroker; 2] {
    let controllers = IDS.map(|id| cluster.remoting(id));
    let mut pair = [
        GroupBroker::new(name, 1, &controllers).await,
        GroupBroker::new(name, 2, &controllers).await,
    ];
    for broker in &mut pair {
        broker.heartbeat_interval = HEARTBEAT_INTERVAL;
        broker.join(TIMEOUT).await;
    }
    pair[0].set_in_sync(&[1, 2]).await;
    pair
}
