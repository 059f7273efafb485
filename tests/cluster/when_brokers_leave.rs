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
    let direct = Rows::start("direct", &name_servers).await;
    let proxied = Rows::start("one-address", &[proxy.address]).await;
    let names: Vec<&str> = direct.names.iter().chain(&proxied.names).map(String::as_str).collect();
    for name in &names {
        cluster.until_routed(name, true).await;
    }
    cluster.stay_routed(QUIET, &names).await;
    if one_dies {
        cluster.kill(cluster.follower().await);
    }
    tokio::join!(direct.leave(&cluster), proxied.leave(&cluster));
}

/// Brokers that know the same addresses, one for each row.
struct Rows {
    names: [String; 4],
    killed: ScriptedBroker,
    leaving: ScriptedBroker,
    frozen: ScriptedBroker,
    living: ScriptedBroker,
}

impl Rows {
    async fn start(group: &str, servers: &[std::net::SocketAddr]) -> Self {
        let names = ["killed", "leaving", "frozen", "living"].map(|row| format!("{row}-{group}"));
        let [killed, leaving, frozen, living] = &names;
        let rows = Self {
            killed: ScriptedBroker::start(killed, servers).await,
            leaving: ScriptedBroker::start(leaving, servers).await,
            frozen: ScriptedBroker::start(frozen, servers).await.with_lease(TTL),
            living: ScriptedBroker::start(living, servers).await.with_lease(TTL),
            names,
        };
        for broker in [&rows.killed, &rows.leaving, &rows.frozen, &rows.living] {
            broker.register(0).await;
        }
        rows
    }

    async fn leave(self, cluster: &Cluster) {
        let Self { names, killed, leaving, frozen, living } = self;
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
            cluster.until_gone(&names[1], at, GONE_WITHIN).await;

            cluster.until_gone(&names[2], froze, TTL + GONE_WITHIN).await;
        };
        let renewals = async {
            let mut turns = interval(TTL / 5);
            loop {
                turns.tick().await;
                living.register(0).await;
            }
        };
        let living_topic = [&*names[3]];
        tokio::select! {
            () = rows => {}
            () = renewals => {}
            () = cluster.stay_routed(LONG, &living_topic) => {}
        }
    }
}
