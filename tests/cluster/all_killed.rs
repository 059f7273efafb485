//! All replicas killed at once and started again serve the same route bytes and
//! `Signpost-Modified` before any broker has registered or renewed (promise 4).

use std::collections::BTreeMap;

use signpost_testkit::wait::until_seen;

use crate::support::brokers::{listed, register};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;

#[tokio::test]
async fn routes_outlive_kill_9_of_all_replicas() {
    // A snapshot before the first kill, and a log behind it.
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
        for id in cluster.ids() {
            for (path, expected) in &before {
                // It may say that it cannot answer yet; anything else must be the truth.
                let ask = || http::get(cluster.http(id), path);
                let answered = until_seen("it answers", ask, |seen| seen.status != 503).await;
                assert_eq!(answered.content(), *expected, "replica {id}: {path}");
            }
        }
        for (path, expected) in &before {
            let path = path.trim_end_matches("?consistency=local");
            let seen = cluster.same_everywhere(path, |seen| seen.status != 503).await;
            assert_eq!(seen.content(), *expected, "{path}");
        }
        assert_eq!(listed(&client).await.len(), 5);
    }
}
