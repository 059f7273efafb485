//! A restored cluster has the tables of its backup, and the brokers and clients of the former cluster find it.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_client::types::{PENDING_TOPICS, Registration, TopicConfig};
use signpost_client::{ReadMode, TopicChange, WatchOptions};
use signpost_raft::store::journal::read_journal;
use signpost_testkit::wait::until;

use super::{PATIENT, busy, lose_disk, on_replica, restore, return_to_backup, save, values};
use crate::support::brokers::{keep_as, register, registration, status};
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;
use crate::support::security::Certificates;

#[tokio::test]
async fn a_backup_under_load_gives_a_fresh_cluster_equal_tables() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("backup");
    let settings = busy(Settings::ttl(Duration::from_mins(10)));
    let cluster = Cluster::start(settings.clone()).await;
    let client = cluster.client().with_timeout(Duration::from_secs(30));
    let topics: Vec<String> = (0..2000).map(|number| format!("topic-{number}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    let epoch = register(&client, "broker-a", &topics, (1, 1)).await.expect("registered").epoch;
    let load = Load::with(client, 4, |client, task, turn| async move {
        let key = format!("{task}-{turn}");
        Some((client.put_kv("test", &key, "v", None).await.ok()?.value.index, key))
    });
    load.until_more(50).await;
    let saved = save(&cluster, 3, &file).await;
    load.until_more(50).await;
    let written: Vec<(u64, String)> = load.stop().await.into_iter().flatten().collect();
    let index = saved["index"].as_u64().expect("an index");
    let journal = read_journal(&cluster.journal(3)).expect("a journal");
    let digest = journal.iter().rfind(|record| record.index <= index).expect("a record").digest;
    drop(cluster);

    // Replica 1 would bootstrap an empty cluster if it could.
    let cluster = Cluster::prepare(settings).await;
    restore(&cluster, 2, &file).await;
    cluster.converged().await;
    for id in cluster.ids() {
        let status = cluster.status(id).await.expect("a status");
        assert_eq!(status.digest, format!("{digest:032x}"));
        assert_ne!(status.cluster.as_deref(), saved["cluster"].as_str());
    }
    let restored = values(&cluster).await;
    assert!(written.iter().any(|(at, _)| *at > index), "the load went on");
    for (at, key) in &written {
        assert_eq!(restored.contains_key(key), *at <= index, "{key} was written at {at}");
    }
    assert!(cluster.put("after", "v").await > index);
    let client = cluster.client();
    let next = until("it registers", || register(&client, "broker-a", &["t"], (2, 1))).await;
    assert!(next.epoch > epoch);
    let remoting = cluster.remoting(2).to_string();
    cluster.same_everywhere("/rocketmq/nsaddr", |seen| seen.text().contains(&remoting)).await;

    cluster.kill(2);
    cluster.put("without the first", "v").await;
    cluster.start_replica(2).await;
    cluster.converged().await;
}

#[tokio::test]
async fn brokers_and_clients_of_the_former_cluster_bring_back_what_the_backup_lacks() {
    let (cluster, _broker) =
        Cluster::with_broker(busy(Settings::ttl(Duration::from_secs(12)))).await;
    // This broker sends no heartbeat during the test, so another call of its client reaches the new cluster first.
    let shared = cluster.client();
    let content = Registration { lease_ttl_ms: Some(3_600_000), ..registration("quiet", &["old"]) };
    let keeper = keep_as(shared.clone(), "quiet", content).await;
    status(&keeper, "it is registered", |status| status.settled).await;
    let add_topic = async |topic: &str| {
        let topics = BTreeMap::from([(topic.to_owned(), Some(TopicConfig::default()))]);
        keeper.change_topics(TopicChange { topics, data_version: None });
        status(&keeper, "it has told the topic", |status| status.settled).await;
    };
    save(&cluster, 1, &cluster.path("backup")).await;
    cluster.signpost("topic create orders --brokers broker-a").await.ok();
    cluster.produce_once("orders --count 3").await;
    add_topic("after-the-backup").await;
    let watch = cluster.client().watch(["after-the-restore"], WatchOptions::default());
    let watch = watch.expect("few topics");
    for turn in 0..30 {
        cluster.put("the former index is far ahead", &turn.to_string()).await;
    }
    until("a read", || shared.topics(ReadMode::Local)).await;

    return_to_backup(&cluster).await;

    until("a read below the former index", || shared.topics(ReadMode::Local)).await;
    assert_eq!(shared.history().borrow().generation, 1);
    add_topic("after-the-restore").await;
    cluster.until_routed("after-the-backup", true).await;
    until("the watch sees a change of the new cluster", || async {
        let routes = watch.routes();
        routes.routes.get("after-the-restore").cloned().flatten().ok_or(routes.index)
    })
    .await;
    cluster.until_routed("orders", true).await;
    cluster.produce_once("orders --count 2").await;
    assert_eq!(cluster.signpost("consume orders -o json").await.ok().lines().count(), 5);
}

#[tokio::test]
async fn a_deletion_that_was_pending_in_the_backup_destroys_no_later_messages() {
    let one = Settings { replicas: 1, ..Settings::ttl(Duration::from_secs(120)) };
    let (mut cluster, mut broker) = Cluster::with_broker(one.leases_alone()).await;
    cluster.signpost("topic create orders").await.ok();
    broker.kill();
    cluster.signpost("topic delete orders").await.says(&["not yet on broker-a"]);
    save(&cluster, 1, &cluster.path("backup")).await;
    let mut broker = cluster.registered_broker("broker-a").await;
    let pending = format!("/v1/kv/{PENDING_TOPICS}/orders");
    cluster.answers(1, &pending, 404).await;
    cluster.produce_once("orders --count 3").await;
    broker.kill();
    let said = return_to_backup(&cluster).await;
    assert!(said.contains("last change of topic \"orders\""), "{said}");
    assert_eq!(cluster.get(1, &pending).await.status, 404);
    let _broker = cluster.registered_broker("broker-a").await;
    assert_eq!(cluster.signpost("consume orders -o json").await.ok().lines().count(), 3);
}

#[tokio::test]
async fn access_control_comes_back_and_keys_that_cannot_be_decrypted_are_named() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("backup");
    let secured = |certificates: &Certificates| {
        busy(Settings::default()).certified(certificates).option("peer-tls", "tls")
    };
    let certificates = Certificates::create().await;
    let cluster = Cluster::upgraded(secured(&certificates)).await;
    cluster.mint("key", &format!("add tools --role admin --mint signing-key {PATIENT}")).await;
    cluster.access(&format!("mode enforced --force {PATIENT}")).await.ok();
    assert_eq!(save(&cluster, 1, &file).await["signingKeys"], 1);
    cluster.kill_all();
    cluster.ids().into_iter().for_each(|id| drop(lose_disk(&cluster, id)));
    let said = restore(&cluster, 3, &file).await;
    assert!(!said.contains("cannot decrypt") && said.contains("the mode enforced"), "{said}");
    let refused = cluster.client().put_kv("test", "key", "v", None).await;
    assert_eq!(refused.expect_err("the mode is enforced").status(), Some(401));
    assert!(cluster.access(&format!("list {PATIENT}")).await.ok().contains("tools"));
    drop(cluster);

    let one = Settings { replicas: 1, ..secured(&Certificates::create().await) };
    let cluster = Cluster::prepare(one).await;
    let restored = on_replica(&cluster, 1, &format!("restore {}", file.display())).await;
    restored.exits(0, &["cannot decrypt", "secrets.key", "of the credential tools"]);
}
