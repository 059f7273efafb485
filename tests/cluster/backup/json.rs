//! `export` and `import`.

use std::fs;

use serde_json::{Value, json};

use super::{PATIENT, busy};
use crate::support::cluster::{Cluster, Settings};

async fn export(cluster: &Cluster) -> Value {
    let file = cluster.path("export.json");
    let line = format!("backup export {} --overwrite {PATIENT}", file.display());
    cluster.as_admin(1, &line).await.ok();
    serde_json::from_slice(&fs::read(file).expect("written")).expect("JSON")
}

#[tokio::test]
async fn an_edited_export_is_imported_into_another_cluster_with_one_replica_down() {
    let (cluster, broker) = Cluster::with_broker(Settings::single()).await;
    cluster.signpost("topic create orders --read-queues 4 --write-queues 3 --order").await.ok();
    cluster.put("größe/1 %", "two\nlines").await;
    let mut document = export(&cluster).await;
    let queues = json!({ "readQueueNums": 4, "writeQueueNums": 3, "perm": 6, "topicSysFlag": 0, "order": true });
    let kv = json!({ "test": { "größe/1 %": "two\nlines" } });
    let topics = json!({ "orders": { "broker-a": queues } });
    assert_eq!(document, json!({ "format": 1, "kv": kv, "topics": topics }));
    drop((broker, cluster));

    let mut cluster = Cluster::start(busy(Settings::default())).await;
    cluster.kill(3);
    let mut broker = cluster.registered_broker("broker-b").await;
    let import = async |document: &Value| {
        let file = cluster.path("edited.json");
        fs::write(&file, document.to_string()).expect("written");
        cluster.signpost(&format!("backup import {} {PATIENT}", file.display())).await
    };
    import(&document).await.exits(1, &["no registered master: [\"broker-a\"]"]);
    assert_eq!(export(&cluster).await, json!({ "format": 1, "kv": {}, "topics": {} }));

    document["topics"]["orders"] = json!({ "broker-b": queues });
    let mut wrong = document.clone();
    wrong["topics"]["a blank"] = json!({ "broker-b": {} });
    import(&wrong).await.exits(1, &["topic \"a blank\"", "1 of 3"]);
    import(&document).await.ok();
    assert_eq!(export(&cluster).await, document);

    broker.pause().await;
    document["topics"] = json!({ "later": { "broker-b": queues } });
    import(&document).await.exits(0, &["topic \"later\" is not yet on broker-b"]);
}
