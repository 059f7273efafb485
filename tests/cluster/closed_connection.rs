//! A broker on 9876 stays in the routes while it lives, whichever of its connections are closed. When its process ends, it is
//! gone from all replicas about a second later, long before its lease has ended.

use std::time::Duration;

use futures_util::future::join_all;
use signpost_local::proxy::Proxy;

use crate::support::cluster::{Cluster, Settings};
use crate::support::scripted::ScriptedBroker;

/// More than twice the grace period in which a broker may reconnect.
const TWO_GRACES: Duration = Duration::from_millis(2_500);
/// Several times the grace period in which a broker may reconnect.
const SPAN: Duration = Duration::from_secs(5);
/// How many brokers stay alive. They outnumber the brokers that the test kills.
const ALIVE: usize = 9;
/// Long enough for the leader to ask about a connection that was closed.
const QUIET: Duration = Duration::from_secs(2);

#[tokio::test]
async fn who_closes_one_connection_stays_and_who_closes_all_goes() {
    let mut cluster = Cluster::start(Settings::default()).await;
    let (leader, followers) = cluster.roles().await;
    let (at, to_leader) = (cluster.port(), [cluster.remoting(leader)]);
    // The replicas cannot resolve this host name, so they dial the host that the broker's connections come from.
    let broker = ScriptedBroker::start_at("stock", at, "stock.test", &to_leader).await;
    let to_others = followers.map(|id| broker.connection_to(cluster.remoting(id)));
    // Each replica has seen it renew the same epoch.
    for _ in 0..2 {
        for connection in to_others.iter().chain([&broker]) {
            connection.register(0).await;
        }
    }
    cluster.until_routed("stock", true).await;
    for connection in to_others {
        connection.kill();
        cluster.stay_routed(TWO_GRACES, &["stock"]).await;
    }
    broker.kill();
    cluster.until_routed("stock", false).await;
}

/// A load balancer that restarts closes every connection of every broker. The brokers are alive, and reconnect for
/// their next registration, 30 s later. None of them may be removed meanwhile.
#[tokio::test]
async fn a_load_balancer_that_closes_every_connection_takes_nobody_away() {
    let cluster = Cluster::start(Settings::default()).await;
    let proxies = join_all(cluster.name_servers().chunks(1).map(Proxy::start)).await;
    let name_servers: Vec<_> = proxies.iter().map(|proxy| proxy.address).collect();
    let names = ["one", "two", "three"];
    let mut brokers = Vec::new();
    for name in names {
        brokers.push(ScriptedBroker::routed(&cluster, name, &name_servers).await);
    }
    for proxy in &proxies {
        proxy.close_all().await;
    }
    cluster.stay_routed(SPAN, &names).await;
    // One broker dies before it has reconnected, so no connection of its own is left to show its death.
    brokers.pop().expect("there are three").kill_until_gone(&cluster).await;
    cluster.until_routed("one", true).await;
}

#[tokio::test]
async fn a_killed_broker_goes_whatever_replicas_it_was_connected_to_and_while_one_is_down() {
    let cluster = Cluster::start(Settings::default()).await;
    let (leader, [stays, dies]) = cluster.roles().await;
    let (to_leader, to_follower) = (cluster.remoting(leader), cluster.remoting(stays));
    let (to_both, to_all) = ([to_leader, to_follower], cluster.name_servers());
    // Other brokers stay alive, because no lease is ended while most brokers are missing.
    let mut alive = Vec::new();
    for number in 0..ALIVE {
        alive.push(ScriptedBroker::routed(&cluster, &format!("alive-{number}"), &to_both).await);
    }
    for (name, known) in [("leader", to_leader), ("follower", to_follower)] {
        ScriptedBroker::routed(&cluster, name, &[known]).await.kill_until_gone(&cluster).await;
    }
    let before = ScriptedBroker::routed(&cluster, "registered-before", &to_all).await;
    cluster.kill(dies);
    before.kill_until_gone(&cluster).await;
    for (name, known) in [("leader-alone", to_leader), ("follower-alone", to_follower)] {
        ScriptedBroker::routed(&cluster, name, &[known]).await.kill_until_gone(&cluster).await;
    }
    // The restarted replica has never had a connection from this broker.
    let after = ScriptedBroker::routed(&cluster, "registered-after", &to_both).await;
    cluster.start_replica(dies).await;
    after.kill_until_gone(&cluster).await;
    for number in 0..ALIVE {
        cluster.until_routed(&format!("alive-{number}"), true).await;
    }
}

#[tokio::test]
async fn a_killed_broker_goes_when_a_replica_was_replaced_by_one_that_it_does_not_know() {
    let mut cluster = Cluster::start(Settings::default().allow_removals()).await;
    let (leader, [_, lost]) = cluster.roles().await;
    let broker = ScriptedBroker::routed(&cluster, "broker", &cluster.name_servers()).await;
    cluster.kill(lost);
    cluster.command(leader, &format!("remove {lost}")).await.unwrap();
    cluster.add(leader, 4).await;
    cluster.command(leader, "promote 4").await.unwrap();
    cluster.ready(4).await;
    broker.kill_until_gone(&cluster).await;
}

#[tokio::test]
async fn a_killed_broker_goes_when_one_of_its_connections_was_closed_twice() {
    let cluster = Cluster::start(Settings::default()).await;
    let mut name_servers = cluster.name_servers();
    let proxy = Proxy::start(&name_servers[2..]).await;
    name_servers[2] = proxy.address;
    let broker = ScriptedBroker::start("broker", &name_servers).await;
    broker.register(0).await;
    proxy.close_all().await;
    // The new connection begins an epoch, which the others have not renewed when it is closed, too.
    broker.register(0).await;
    proxy.close_all().await;
    cluster.until_routed("broker", true).await;
    cluster.stay_routed(QUIET, &["broker"]).await;
    broker.kill_until_gone(&cluster).await;
}
