//! An operator drains a broker, and finds out afterwards what has happened, also with a replica down and after
//! restarts of everybody.

use std::time::Duration;

use signpost_testkit::wait::until_seen;

use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_secs(120);

/// How many messages of `orders` this broker has.
async fn stored(cluster: &Cluster, broker: &str) -> usize {
    let messages = cluster.signpost("consume orders -o json").await.ok();
    messages.matches(&format!(r#""broker":"{broker}""#)).count()
}

#[tokio::test]
async fn a_drained_broker_gets_no_messages_whoever_restarts_and_then_gets_them_again() {
    let mut cluster = Cluster::upgraded(Settings::ttl(TTL)).await;
    let mut a = cluster.registered_broker("broker-a").await;
    let _b = cluster.registered_broker("broker-b").await;
    cluster.signpost("topic create orders --read-queues 2 --write-queues 2").await.ok();
    cluster.produce_once("orders --count 8 --concurrency 1").await;
    assert_eq!(stored(&cluster, "broker-a").await, 4);

    cluster.signpost("broker drain broker-a --for 2h --reason new-disk").await.ok();
    let last = cluster.signpost("drain broker-b --for 2h --reason too").await;
    last.exits(1, &["last writable queues of orders"]);

    a.kill();
    cluster.kill_all();
    cluster.start_all().await;
    let _a = cluster.registered_broker("broker-a").await;
    cluster.kill_leader().await;
    cluster.leader().await;
    cluster.produce_once("orders --count 8 --concurrency 1").await;
    assert_eq!(stored(&cluster, "broker-a").await, 4, "they can be read, and there are no more");
    assert_eq!(stored(&cluster, "broker-b").await, 12);
    cluster.signpost("drain").await.says(&["broker-a", "new-disk", "from 127.0.0.1"]);
    cluster.signpost("explain orders").await.says(&["send to broker-b;", "broker-a is drained"]);

    cluster.signpost("drain broker-a --for 1s --reason nearly-done").await.ok();
    let history = async || cluster.signpost("history --broker broker-a").await.result();
    until_seen("it ends", history, |said| said.contains("drain-ended: its time is over")).await;
    cluster.produce_once("orders --count 8 --concurrency 1").await;
    assert_eq!(stored(&cluster, "broker-a").await, 8);
}

#[tokio::test]
async fn every_replica_tells_the_same_history_after_snapshots_and_restarts() {
    let mut cluster = Cluster::upgraded(Settings::ttl(TTL)).await;
    let mut following = cluster.spawn("history", "history --follow");
    following.says("upgrade-finished").await;
    let _a = cluster.registered_broker("broker-a").await;
    cluster.signpost("topic create orders").await.ok();
    cluster.signpost("topic delete orders").await.ok();
    let explained = cluster.signpost("explain orders").await;
    explained.exits(1, &["has no route", "it was deleted", "anonymous caller from 127.0.0.1"]);

    cluster.converged().await;
    cluster.admin(1).snapshot().await.expect("saved");
    cluster.kill_all();
    following.says("trying again").await;
    cluster.start_all().await;
    following.says("the name cluster answers again").await;
    cluster.signpost("topic create payments").await.ok();
    following.says("topic payments put").await;
    let mut told = Vec::new();
    for id in cluster.ids() {
        let line = format!("history --kind topic -o json --namesrv {}", cluster.http(id));
        told.push(cluster.signpost(&line).await.ok());
    }
    assert!(told.iter().all(|one| *one == told[0]), "{told:#?}");
    assert_eq!(told[0].lines().count(), 3, "{}", told[0]);
    assert!(!told[0].contains(r#""timeMs":null"#), "{}", told[0]);

    cluster.add(1, 4).await;
    following.says("members-changed: voters 1, 2, 3; learners 4").await;
    following.stop().await;
    assert_eq!(following.log().matches("topic orders deleted").count(), 1, "{}", following.log());
}
