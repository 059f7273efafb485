//! A stock broker that is killed leaves every replica's routes at once, because its connections break.
//! One that is frozen leaves when its lease has ended, and comes back. A failure of a replica,
//! or of the network path to it, removes no broker.

use std::time::Duration;

use signpost_local::proxy::Proxy;
use signpost_testkit::wait::{PATIENCE, until_seen};
use tokio::time::Instant;

use crate::routes::{Brokers, Watch, of, shown};
use crate::support::brokers::listed;
use crate::support::cluster::{Cluster, Settings};
use crate::support::scripted::GONE_WITHIN;
use crate::support::stock::broker::Broker;
use crate::support::stock::{Version, list, start_cluster};

/// This is longer than [`REPEAT`], within which a stock 4.9 broker reconnects.
const SPAN: Duration = Duration::from_secs(15);
/// Longer than twice [`REPEAT`], so that only the frozen broker leaves because of its lease.
const TTL: Duration = Duration::from_secs(25);
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Brokers register this often.
const REPEAT: Duration = Duration::from_secs(10);
/// The time allowed for one commit on a busy machine.
const COMMIT_MAX: Duration = Duration::from_secs(1);
/// The metric that counts the registrations which a replica has accepted on 9876.
const REGISTRATIONS: &str =
    r#"signpost_remoting_requests_total{request="REGISTER_BROKER",code="0"}"#;

/// Elections are slow, because a new leader would give the frozen broker its full ttl again.
fn settings() -> Settings {
    Settings::ttl(TTL).option("election-timeout", "2s..3s")
}

#[tokio::test]
async fn dead_brokers_leave_and_live_ones_stay() {
    let settings = settings().scan_every(SCAN_INTERVAL);
    let Some(mut cluster) = start_cluster(settings).await else { return };
    let servers = cluster.name_servers();
    let wire = Proxy::start(&servers[2..]).await;
    let through_wire = list(&[servers[0], servers[1], wire.address]);
    let mut killed = Broker::prepare(&mut cluster, Version::Five, "killed", 0);
    let mut frozen = Broker::prepare(&mut cluster, Version::Four, "frozen", 0);
    let steady = Broker::prepare(&mut cluster, Version::Five, "steady", 0);
    // While the wire is cut, its next registration waits for this timeout. The default, 24 s, is nearly the whole ttl.
    let mut steady =
        steady.with_name_servers(through_wire).with("registerBrokerTimeoutMills", 6_000);
    // A 5.x broker's first registration goes only to the name servers that it has reached so far. If that were only the
    // replica that is killed below, the others might not know of its connection yet.
    killed.run().await;
    for id in cluster.ids() {
        let count = || cluster.metric(id, REGISTRATIONS);
        until_seen("each replica accepts a registration", count, |count| *count > 0).await;
    }
    tokio::join!(frozen.run(), steady.run());
    for broker in [&killed, &frozen, &steady] {
        shown(&servers, &broker.name, &of([broker]), PATIENCE).await;
    }
    cluster.note_committed().await;
    let steady_stays = Watch::start(&servers, "steady", &of([&steady]));

    // A killed broker must also leave while one replica is down.
    let down = cluster.follower().await;
    cluster.kill(down);
    let up: Vec<_> = cluster.up().into_iter().map(|id| cluster.remoting(id)).collect();
    killed.kill();
    shown(&up, "killed", &Brokers::new(), GONE_WITHIN).await;
    cluster.start_replica(down).await;

    let at = Instant::now();
    frozen.process().pause().await;
    // Meanwhile followers end and return, and a replica is out of a live broker's reach.
    wire.cut();
    followers_come_and_go(&cluster).await;
    let left = (TTL + 2 * SCAN_INTERVAL + COMMIT_MAX).saturating_sub(at.elapsed());
    shown(&servers, "frozen", &Brokers::new(), left).await;
    let lasted = at.elapsed();
    // The broker's last registration was at most ten seconds before it was frozen.
    assert!(lasted >= TTL - REPEAT - COMMIT_MAX, "a lease ended early, after {lasted:?}");
    frozen.process().resume();
    shown(&servers, "frozen", &of([&frozen]), REPEAT + 2 * COMMIT_MAX).await;

    wire.restore();
    let (leader, _) = cluster.leader().await;
    cluster.restart(leader).await;
    cluster.converged().await;
    cluster.leader().await;
    steady_stays.stop().await;
}

/// One follower is killed and comes back, the other is stopped and comes back. The leader stays, because a new one
/// would give every lease its full ttl again.
async fn followers_come_and_go(cluster: &Cluster) {
    let (_, followers) = cluster.roles().await;
    cluster.kill(followers[0]);
    cluster.start_replica(followers[0]).await;
    cluster.converged().await;
    cluster.restart(followers[1]).await;
    cluster.converged().await;
}

/// Stock brokers, 4.9.7 and 5.5.1, reach the replicas through one load balancer. They stay in the routes while they
/// live, though the load balancer closes all their connections. They leave when they are killed, stopped or frozen,
/// also while a replica is down. The same for scripted brokers, and quicker: `tests/cluster/when_brokers_leave.rs`.
#[tokio::test]
async fn behind_a_load_balancer_brokers_leave_when_they_are_gone_and_only_then() {
    let Some(mut cluster) = start_cluster(settings()).await else { return };
    let proxy = Proxy::start(&cluster.name_servers()).await;
    let mut prepare = |version, name: &str| {
        Broker::prepare(&mut cluster, version, name, 0).with_name_servers(proxy.address.to_string())
    };
    let mut killed = prepare(Version::Five, "killed");
    let mut killed_later = prepare(Version::Four, "killed-later");
    let mut stopped = prepare(Version::Five, "stopped");
    let mut frozen = prepare(Version::Four, "frozen");
    tokio::join!(killed.run(), killed_later.run(), stopped.run(), frozen.run());
    for broker in [&killed, &killed_later, &stopped, &frozen] {
        cluster.until_routed(&broker.name, true).await;
    }
    let froze = Instant::now();
    frozen.process().pause().await;
    proxy.close_all().await;
    cluster.stay_routed(SPAN, &["killed", "killed-later", "stopped"]).await;

    let at = Instant::now();
    killed.kill();
    cluster.until_gone(&killed.name, at, GONE_WITHIN).await;

    cluster.kill(cluster.follower().await);
    let at = Instant::now();
    killed_later.kill();
    cluster.until_gone(&killed_later.name, at, GONE_WITHIN).await;
    cluster.until_gone(&frozen.name, froze, TTL + GONE_WITHIN).await;

    let registration = async || {
        let listed = listed(&cluster.client()).await;
        listed.into_iter().find(|broker| broker.name == "stopped")
    };
    assert!(registration().await.is_some(), "it lives");
    stopped.stop().await;
    // Its port refuses now, too, but the grace has not passed.
    assert_eq!(registration().await, None, "it has unregistered before its end");
}
