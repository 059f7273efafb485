//! Leaders are killed one after the other, replicas restart in turn, the quorum is lost for a
//! while, all under load: no send fails after the client's own retries, no live broker leaves a
//! route, a stopped one does, and all replicas agree to the byte.

use std::time::Duration;

use serde_json::Value;
use signpost_remoting::{Client, request};
use signpost_testkit::wait::{PATIENCE, until_seen, until_true};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::routes::{Watch, of, shown};
use crate::support::calls::{client, fetch};
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::broker::Broker;
use crate::support::stock::clients::{Clients, PairOptions};
use crate::support::stock::{Version, list, start_cluster};

const TTL: Duration = Duration::from_secs(25);
const TOPIC: &str = "orders";
/// The time between two kills of a leader.
const KILL_INTERVAL: Duration = Duration::from_secs(10);
const QUORUM_LOST: Duration = Duration::from_secs(8);
/// Messages a second, of each producer.
const RATE: usize = 100;
const SENDERS: usize = 4;

#[tokio::test]
async fn no_send_fails_and_no_live_broker_leaves() {
    let settings = Settings::ttl(TTL).scan_every(Duration::from_secs(1));
    let Some(mut cluster) = start_cluster(settings).await else { return };
    let servers = cluster.name_servers();
    // The slave and the older clients are given no name servers, only the URL of an address server.
    let address_server = format!("http://{}", cluster.http(1));
    let slave = Broker::prepare(&mut cluster, Version::Five, "broker-5", 1);
    let mut slave = slave.with_name_servers(address_server.clone());
    let mut five = Broker::prepare(&mut cluster, Version::Five, "broker-5", 0);
    let mut four = Broker::prepare(&mut cluster, Version::Four, "broker-4", 0);
    tokio::join!(slave.run(), five.run(), four.run());

    let client = client();
    for broker in [&five, &four] {
        broker.create_topic(TOPIC, 4).await;
    }
    topic_changes_reach(&cluster, &client, [&five, &four]).await;
    let start = async |version, servers: &str, name| {
        let options = PairOptions::new(servers, TOPIC, name);
        Clients::start_pair(version, options, &cluster.directory(name)).await
    };
    let own = list(&servers);
    let new = start(Version::Five, &own, "new");
    let old = start(Version::Four, &address_server, "old");
    let (mut new, mut old) = tokio::join!(new, old);
    let all = of([&five, &slave, &four]);
    shown(&servers, TOPIC, &all, PATIENCE).await;
    cluster.note_committed().await;

    let watch = Watch::start(&servers, TOPIC, &all);
    for clients in [&mut new, &mut old] {
        clients.start_load(RATE, SENDERS).await;
    }
    // A client that has no route yet tries one name server only. Its first send would fail if that
    // server died at that moment, as it would with a stock name server.
    until_true("both send", || [&new, &old].iter().all(|of| of.heard().sent.len() >= RATE)).await;
    leaders_die(&cluster).await;
    for id in cluster.ids() {
        cluster.restart(id).await;
        cluster.converged().await;
        cluster.leader().await;
    }
    quorum_is_lost(&cluster, &watch).await;
    cluster.converged().await;
    tokio::join!(new.order(&["halt"]), old.order(&["halt"]));
    // Each new leader has given every lease its whole ttl. Only now can one end for want of renewals.
    sleep(TTL + Duration::from_secs(2)).await;
    watch.stop().await;
    for (version, clients) in [("5.5.1", &new), ("4.9.7", &old)] {
        let heard = clients.heard();
        eprintln!("{version}: {} sent", heard.sent.len());
        assert!(heard.failed.is_empty(), "{version}: {:#?}", heard.failed);
        assert!(heard.sent.len() > 1_000, "there was a load: {}", heard.sent.len());
    }
    // Their consumers are of different groups: each receives what both have sent.
    new.receive_all_of(&[&new, &old]).await;
    old.receive_all_of(&[&new, &old]).await;

    four.stop().await;
    shown(&servers, TOPIC, &of([&five, &slave]), PATIENCE).await;
}

/// A topic that is created and deleted through the name cluster is created and deleted on stock brokers, too.
async fn topic_changes_reach(cluster: &Cluster, client: &Client, brokers: [&Broker; 2]) {
    for broker in brokers {
        cluster.until_routed(&broker.name, true).await;
    }
    let create = "create by-signpost --brokers broker-5,broker-4";
    for (line, is_there) in [(create, true), ("delete by-signpost", false)] {
        cluster.signpost(&format!("topic {line}")).await.ok();
        for broker in brokers {
            let table = || fetch(client, broker.address, request::GET_ALL_TOPIC_CONFIG);
            let is_done = |table: &Value| table.to_string().contains("by-signpost") == is_there;
            until_seen(&format!("{} has done `topic {line}`", broker.name), table, is_done).await;
        }
    }
}

async fn leaders_die(cluster: &Cluster) {
    let mut ticks = interval(KILL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let kills = if std::env::var_os("SIGNPOST_INTEROP_LONG").is_some() { 12 } else { 3 };
    for _ in 0..kills {
        ticks.tick().await;
        let leader = cluster.kill_leader().await;
        // Two go on for a while before the third returns.
        cluster.leader().await;
        survivors_agree(cluster).await;
        cluster.start_replica(leader).await;
    }
}

/// Kills two replicas. The last one must go on answering.
async fn quorum_is_lost(cluster: &Cluster, watch: &Watch) {
    let (leader, [other, left]) = cluster.roles().await;
    cluster.kill(leader);
    cluster.kill(other);
    let answered = || watch.answers_of(cluster.remoting(left));
    let before = answered();
    sleep(QUORUM_LOST).await;
    let more = answered() - before;
    assert!(more >= 16, "the last replica answered {more} times");
    survivors_agree(cluster).await;
    cluster.start_all().await;
}

/// Waits until the running replicas answer with the same bytes.
async fn survivors_agree(cluster: &Cluster) {
    let path = format!("/v1/routes/{TOPIC}?consistency=local");
    cluster.same_everywhere(&path, |seen| seen.status == 200).await;
}
