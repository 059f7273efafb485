//! When embedded brokers leave the routes of all replicas: the table of docs/GUARANTEES.md, "Closed connections". Each
//! row runs for brokers that know every replica and for those that know one address before them.

use std::time::Duration;

use signpost_client::ReadMode;
use tokio::time::{Instant, sleep};

use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::proxy::Proxy;
use crate::support::scripted::GONE_WITHIN;

/// A killed broker that is gone within [`GONE_WITHIN`] has not waited for this lease.
const TTL: Duration = Duration::from_secs(10);
/// Long enough for the leader to ask about a closed connection, and for the replicas to tell each other of new ones.
const QUIET: Duration = Duration::from_secs(2);

#[tokio::test]
async fn while_all_replicas_are_up() {
    row_by_row(false).await;
}

#[tokio::test]
async fn while_one_replica_is_down() {
    row_by_row(true).await;
}

async fn row_by_row(one_dies: bool) {
    // Half of the brokers go, so one that is slow would be enough for the brake.
    let settings = Settings::ttl(TTL).option("brake-share", "1.0");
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
        tokio::join!(leave(&cluster, direct), leave(&cluster, proxied));
        // A living broker that had stopped renewing with the others would be gone by then.
        sleep(TTL / 4).await;
    };
    tokio::select! {
        () = leaving => {}
        () = cluster.stay_routed(10 * TTL, &["living-direct", "living-proxied"]) => {}
    }
}

async fn leave(cluster: &Cluster, [killed, stopped, frozen, _living]: &mut [(String, Process); 4]) {
    let at = Instant::now();
    killed.1.kill();
    frozen.1.pause().await;
    stopped.1.stop().await;
    let route = cluster.client().route(&stopped.0, ReadMode::Linearizable).await;
    assert_eq!(route.expect("an answer").value, None, "it has unregistered before its end");
    cluster.until_gone(&killed.0, at, GONE_WITHIN).await;
    // A leader that has stalled gives every lease its full ttl again.
    cluster.until_gone(&frozen.0, at, 2 * TTL + GONE_WITHIN).await;
}
