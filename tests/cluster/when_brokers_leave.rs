//! When brokers on 9876 leave the routes of all replicas: the table of docs/GUARANTEES.md, "Closed
//! connections", row by row, for brokers that know every replica and for those that know one address
//! before them, with all replicas up and with one that has died since.

use std::time::Duration;

use tokio::time::{Instant, interval};

use crate::support::cluster::{Cluster, Settings};
use crate::support::proxy::Proxy;
use crate::support::scripted::{GONE_WITHIN, ScriptedBroker};

/// What some of the brokers ask for.
const TTL: Duration = Duration::from_secs(6);
/// Long enough for the replicas to tell each other who is connected to them.
const QUIET: Duration = Duration::from_secs(2);
/// Longer than all of it takes.
const LONG: Duration = Duration::from_secs(600);

#[tokio::test]
async fn while_all_replicas_are_up() {
    row_by_row(false).await;
}

#[tokio::test]
async fn while_one_replica_is_down() {
    row_by_row(true).await;
}

async fn row_by_row(one_dies: bool) {
    // Leases are looked at more often than this, because some are shorter than usual.
    let cluster = Cluster::start(Settings::default().scan_every(TTL)).await;
    let name_servers = cluster.name_servers();
    let proxy = Proxy::start(&name_servers).await;
    let direct = start("direct", &name_servers).await;
    let proxied = start("one-address", &[proxy.address]).await;
    let names: Vec<&str> = direct.iter().chain(&proxied).map(|broker| &*broker.name).collect();
    for name in &names {
        cluster.until_routed(name, true).await;
    }
    cluster.stay_routed(QUIET, &names).await;
    if one_dies {
        cluster.kill(cluster.follower().await);
    }
    tokio::join!(leave(&cluster, direct), leave(&cluster, proxied));
}

/// Brokers that know the same addresses, one for each row.
async fn start(group: &str, servers: &[std::net::SocketAddr]) -> [ScriptedBroker; 4] {
    let start = async |row: &str, lease| {
        let mut broker = ScriptedBroker::start(&format!("{row}-{group}"), servers).await;
        broker.lease = lease;
        broker.register(0).await;
        broker
    };
    let (killed, leaving) = (start("killed", None).await, start("leaving", None).await);
    [killed, leaving, start("frozen", Some(TTL)).await, start("living", Some(TTL)).await]
}

async fn leave(cluster: &Cluster, [killed, leaving, frozen, living]: [ScriptedBroker; 4]) {
    let rows = async {
        // The last that is heard of it, though it keeps its connections and its port.
        frozen.register(0).await;
        let froze = Instant::now();

        killed.kill_until_gone(cluster).await;

        // It is the master again after a while as a slave. It keeps its connections and its port.
        leaving.register(1).await;
        leaving.register(0).await;
        let at = Instant::now();
        leaving.unregister(0).await;
        cluster.until_gone(&leaving.name, at, GONE_WITHIN).await;

        cluster.until_gone(&frozen.name, froze, TTL + GONE_WITHIN).await;
    };
    let renewals = async {
        let mut turns = interval(TTL / 5);
        loop {
            turns.tick().await;
            living.register(0).await;
        }
    };
    let living_topic = [&*living.name];
    tokio::select! {
        () = rows => {}
        () = renewals => {}
        () = cluster.stay_routed(LONG, &living_topic) => {}
    }
}
