//! A message from end to end: a broker registers once, producers find it through any replica, and
//! acknowledged messages are on disk, even if the name cluster's leader dies meanwhile.

use std::time::Duration;

use signpost_broker::store::read_all;

use crate::support::brokers::listed;
use crate::support::calls::client;
use crate::support::cluster::{Cluster, Settings};
use crate::support::group::send;

const TTL: Duration = Duration::from_secs(5);

#[tokio::test]
async fn no_message_is_lost_when_the_name_leader_dies() {
    let (cluster, mut broker) = Cluster::with_broker(Settings::ttl(TTL)).await;
    let epoch = listed(&cluster.client()).await[0].epoch;

    let line = "produce orders --count 1500 --rate 500 --send-timeout 10s -o json";
    let (leader, _) = cluster.leader().await;
    let (ended, ()) = tokio::join!(cluster.signpost(line), async {
        // Once the topic has a route, the producer is sending. The leader is killed then.
        cluster.same_everywhere("/v1/routes/orders", |seen| seen.status == 200).await;
        cluster.kill(leader);
    });
    let report = ended.json();
    assert_eq!(report["sent"], 1500, "{report}");
    assert_eq!((&report["failed"], &report["unknown"]), (&0.into(), &0.into()), "{report}");

    cluster.start_replica(leader).await;
    assert_eq!(listed(&cluster.client()).await[0].epoch, epoch, "it registered once");
    broker.says(": registered ").await;
    let log = broker.log();
    assert_eq!(log.lines().filter(|line| line.contains(": registered ")).count(), 1, "{log}");
    broker.assert_clean_log(&[]);
    drop(broker);
    let dir = cluster.path("broker-a");
    let log_id = signpost_broker::log_id(&dir).expect("its identity");
    let stored = read_all(&dir, log_id).expect("a sound log").len();
    assert!(stored >= 1500, "{stored} are stored");
}

#[tokio::test]
async fn a_refused_one_way_message_is_logged() {
    let (cluster, mut broker) = Cluster::with_broker(Settings::ttl(TTL)).await;
    let (client, address) = (client(), listed(&cluster.client()).await.remove(0).address);
    let timer = send("orders", "TIMER_DELAY_SEC\u{1}1\u{2}", "lost");
    client.notify(&address, timer, TTL).await.expect("it is sent");
    broker.says("does not have timer messages").await;
}
