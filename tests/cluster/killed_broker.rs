//! A broker on 9876 whose process ends is gone from all replicas about a second later, long before its
//! lease has ended: whichever replicas it was connected to, and whatever has become of the others.

use std::time::Duration;

use crate::support::cluster::{Cluster, Settings};
use crate::support::proxy::Proxy;
use crate::support::scripted::ScriptedBroker;

/// More than die in one test.
const ALIVE: usize = 9;
/// Long enough for the leader to ask about a connection that was closed.
const QUIET: Duration = Duration::from_secs(2);

#[tokio::test]
async fn whatever_replicas_it_was_connected_to_and_while_one_is_down() {
    let cluster = Cluster::start(Settings::default()).await;
    let (leader, [stays, dies]) = cluster.roles().await;
    let (to_leader, to_follower) = (cluster.remoting(leader), cluster.remoting(stays));
    let (to_both, to_all) = ([to_leader, to_follower], cluster.name_servers());
    // Others live on: when most of all brokers are missing, nobody's lease is ended.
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
    // One that was restarted since never had a connection of it.
    let after = ScriptedBroker::routed(&cluster, "registered-after", &to_both).await;
    cluster.start_replica(dies).await;
    after.kill_until_gone(&cluster).await;
    for number in 0..ALIVE {
        cluster.until_routed(&format!("alive-{number}"), true).await;
    }
}

#[tokio::test]
async fn when_a_replica_was_replaced_by_one_that_it_does_not_know() {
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
async fn when_one_of_its_connections_was_closed_twice() {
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
