//! When brokers on 9876, and embedded ones, leave the routes of all replicas: the table of docs/GUARANTEES.md, "Closed
//! connections", row by row. Brokers know every replica, or only the address of a load balancer in front of
//! the replicas. Either all replicas are up, or one has died after the brokers registered.

use std::time::Duration;

use signpost_client::ReadMode;
use signpost_local::proxy::Proxy;
use tokio::time::{Instant, interval, sleep};

use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::scripted::{GONE_WITHIN, ScriptedBroker};

/// The lease ttl that some of the scripted brokers ask for.
const TTL: Duration = Duration::from_secs(6);
/// A killed broker that is gone within [`GONE_WITHIN`] has not waited for this lease.
const EMBEDDED_TTL: Duration = Duration::from_secs(10);
/// Long enough for the leader to ask about a closed connection, and for the replicas to tell each other of new ones.
/// They ask each other every second, and a busy machine may cost them one answer.
const QUIET: Duration = Duration::from_secs(3);
/// Longer than the whole test.
const LONG: Duration = Duration::from_mins(10);

#[tokio::test]
async fn scripted_brokers_while_all_replicas_are_up() {
    scripted_rows(false).await;
}

#[tokio::test]
async fn scripted_brokers_while_one_replica_is_down() {
    scripted_rows(true).await;
}

async fn scripted_rows(one_dies: bool) {
    // The leader must scan more often than this option says: it limits the pause to 800 ms, and less for short leases.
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
    tokio::join!(end_scripted(&cluster, direct), end_scripted(&cluster, proxied));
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

async fn end_scripted(cluster: &Cluster, [killed, leaving, frozen, living]: [ScriptedBroker; 4]) {
    let rows = async {
        // This is the frozen broker's last request, though it keeps its connections and its port.
        frozen.register(0).await;
        let froze = Instant::now();

        killed.kill_until_gone(cluster).await;

        // This broker becomes a slave, then the master again, and unregisters. It keeps its connections and its port.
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

#[tokio::test]
async fn embedded_brokers_while_all_replicas_are_up() {
    embedded_rows(false).await;
}

#[tokio::test]
async fn embedded_brokers_while_one_replica_is_down() {
    embedded_rows(true).await;
}

async fn embedded_rows(one_dies: bool) {
    // Half of the brokers are killed or frozen, so one more that renews late would trigger the mass-expiry brake.
    let settings = Settings::ttl(EMBEDDED_TTL).option("brake-share", "1.0").hidden();
    let mut cluster = Cluster::start(settings).await;
    let proxy = Proxy::start(&cluster.http_servers()).await;
    let mut rows = Vec::new();
    for (way, namesrv) in [("direct", cluster.namesrv()), ("proxied", proxy.address.to_string())] {
        let row = ["killed", "stopped", "frozen", "living"].map(|row| {
            let (name, address) = (format!("{row}-{way}"), cluster.port());
            let process = cluster.start_broker(&name, address, &[("namesrv", &namesrv)]);
            (name, process)
        });
        for (name, _) in &row {
            cluster.until_routed(name, true).await;
        }
        rows.push(row);
    }
    let names: Vec<&str> = rows.iter().flatten().map(|(name, _)| &**name).collect();
    proxy.close_all().await;
    cluster.stay_routed(QUIET, &names).await;
    if one_dies {
        cluster.kill(cluster.follower().await);
    }
    let [direct, proxied] = &mut rows[..] else { unreachable!("there are two ways") };
    let leaving = async {
        tokio::join!(end_embedded(&cluster, direct), end_embedded(&cluster, proxied));
        // A living broker that had stopped renewing with the others would be gone by then.
        sleep(EMBEDDED_TTL / 4).await;
    };
    tokio::select! {
        () = leaving => {}
        () = cluster.stay_routed(10 * EMBEDDED_TTL, &["living-direct", "living-proxied"]) => {}
    }
}

async fn end_embedded(cluster: &Cluster, brokers: &mut [(String, Process); 4]) {
    let [killed, stopped, frozen, _living] = brokers;
    let at = Instant::now();
    killed.1.kill();
    frozen.1.pause().await;
    stopped.1.stop().await;
    let route = cluster.client().route(&stopped.0, ReadMode::Linearizable).await;
    assert_eq!(route.expect("an answer").value, None, "it has unregistered before its end");
    cluster.until_gone(&killed.0, at, GONE_WITHIN).await;
    // A leader that has stalled gives every lease its full ttl again.
    cluster.until_gone(&frozen.0, at, 2 * EMBEDDED_TTL + GONE_WITHIN).await;
}
