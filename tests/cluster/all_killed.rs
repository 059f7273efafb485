//! All replicas killed at once and started again serve the same route bytes and
//! `Signpost-Modified` before any broker has registered or renewed (promise 4). One that starts with no peer up
//! serves local reads, and refuses linearizable ones.

use std::collections::BTreeMap;

use itertools::iproduct;
use signpost_testkit::wait::until_seen;

use crate::support::brokers::{listed, register};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;

#[tokio::test]
async fn routes_outlive_kill_9_of_all_replicas() {
    // At the first kill there is a snapshot, and there are log entries after it.
    let settings = Settings::default().option("snapshot-every", 8).option("log-keep", 2);
    let cluster = Cluster::start(settings).await;
    let client = cluster.client();
    let topics: Vec<String> = (0..20).map(|n| format!("topic-{n}")).collect();
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    for n in 0..5 {
        let name = format!("broker-{n}");
        for (seq, topics) in names.chunks(5).enumerate() {
            register(&client, &name, topics, (1, seq as u64)).await.expect("registered");
        }
    }
    client.put_kv("ns", "key", "value", None).await.expect("written");
    let gone = "/v1/routes/topic-0?consistency=local";

    for _ in 0..2 {
        cluster.note_committed().await;
        let mut before = BTreeMap::new();
        for path in names.iter().map(|topic| format!("/v1/routes/{topic}?consistency=local")) {
            let answered = cluster.same_everywhere(&path, |_| true).await;
            before.insert(path, answered.content());
        }
        assert_eq!(before[gone].0, 404, "later registrations replaced it");
        assert_eq!(before.values().filter(|(status, _, _)| *status == 200).count(), 5);

        cluster.kill_all();
        cluster.ids().into_iter().for_each(|id| cluster.launch(id));
        for (id, (path, expected)) in iproduct!(cluster.ids(), &before) {
            // A replica may say that it cannot answer yet. Any other answer must be correct.
            let ask = || http::get(cluster.http(id), path);
            let answered = until_seen("it answers", ask, |seen| seen.status != 503).await;
            assert_eq!(answered.content(), *expected, "replica {id}: {path}");
        }
        for (path, expected) in &before {
            let path = path.trim_end_matches("?consistency=local");
            let seen = cluster.same_everywhere(path, |seen| seen.status != 503).await;
            assert_eq!(seen.content(), *expected, "{path}");
        }
        assert_eq!(listed(&client).await.len(), 5);
    }
}

#[tokio::test]
async fn a_lone_replica_serves_local_reads_and_is_ready_after_a_while() {
    let cluster = Cluster::start(Settings::default()).await;
    register(&cluster.client(), "broker-a", &["topic"], (1, 1)).await.expect("registered");
    let local = "/v1/routes/topic?consistency=local";
    cluster.note_committed().await;
    let before = cluster.same_everywhere(local, |_| true).await.ok();
    let follower = cluster.follower().await;
    for id in cluster.ids() {
        cluster.kill_all();
        cluster.launch(id);
        let alone = cluster.same_everywhere(local, |seen| seen.status != 503).await;
        assert_eq!(alone.content(), before.content(), "replica {id}, alone");
        let ahead = format!("{local}&min_index={}", before.index().expect("an index") + 1000);
        let (refused, ahead) =
            tokio::join!(cluster.get(id, "/v1/routes/topic"), cluster.get(id, &ahead));
        assert_eq!(refused.status, 503, "{}", refused.text());
        assert_eq!(ahead.status, 503, "it has not got that far: {}", ahead.text());
        // A former follower still remembers another replica as its leader, which is the harder case.
        if id == follower {
            cluster.ready(id).await;
            assert_eq!(cluster.get(id, "/readyz?quorum").await.status, 503);
        }
    }
}
