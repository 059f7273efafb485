//! Consumer groups: who is in them, who is told, how far they are, which queues they hold.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use signpost_remoting::RemotingCommand;
use signpost_remoting::body::consumers::ConsumerIds;
use signpost_testkit::requests::command;

use crate::support::{Peer, Stage, Tables, assert_code, soon, text, topic_fields};

async fn ids(consumer: &Peer) -> Vec<String> {
    let answer = consumer.show(38, &[("consumerGroup", &consumer.group)]).await;
    ConsumerIds::from_json(answer.as_bytes()).unwrap().consumer_id_list
}

#[tokio::test]
async fn a_stop_that_cannot_write_the_offsets_is_not_clean() {
    let stage = Stage::with_messages("T", 0, &["x"]).await;
    std::fs::create_dir(stage.config.data_dir.join("consumerOffset.json.new")).unwrap();
    assert_ne!(stage.consumer(&["T"]).await.commit("T", "0", "1").await, 0);
    let exit = stage.broker.shutdown().await;
    assert!(!exit.is_clean() && exit.to_string().contains("offsets could not"), "{exit}");
}

#[tokio::test]
async fn members_are_told_when_others_come_leave_and_break_off() {
    let stage = Stage::start(&["--groups-max=1"]).await;
    let one = stage.client("c1");
    let nobody = one.call(38, &[("consumerGroup", "g")]).await;
    assert_eq!(nobody.code, 1);
    assert_eq!(nobody.remark.as_deref(), Some("no consumer for this group, g"));
    one.subscribe(&[("T", "*")]).await;
    assert_eq!(ids(&one).await, ["c1"]);
    one.until_pushed(1).await;

    let two = stage.member("g", "c2", &["T"]).await;
    assert_eq!(ids(&one).await, ["c1", "c2"]);
    one.until_pushed(2).await;
    two.until_pushed(1).await;
    one.subscribe(&[("T", "*")]).await;
    assert_eq!((one.pushed(), two.pushed()), (2, 1), "nothing has changed");
    one.subscribe(&[("T", "*"), ("U", "*")]).await;
    one.until_pushed(3).await;

    assert_code(&two.call(35, &[("clientID", "c2"), ("consumerGroup", "g")]).await, 0);
    one.until_pushed(4).await;
    assert_eq!(ids(&one).await, ["c1"]);
    let three = stage.member("g", "c3", &["T", "U"]).await;
    one.until_pushed(5).await;
    drop(three);
    one.until_pushed(6).await;
    assert_eq!(ids(&one).await, ["c1"]);
    let quiet = r#"{"groupName":"g","notifyConsumerIdsChangedEnable":false}"#;
    assert_eq!(one.post(200, quiet).await.code, 0);
    let beat = r#"{"clientID":"c2","consumerDataSet":[{"groupName":"h"},{"groupName":"g"}]}"#;
    assert_ne!(two.post(34, beat).await.code, 0, "there is no room for h");
    assert_eq!(ids(&one).await, ["c1", "c2"], "its other group is joined");
    assert_eq!(one.pushed(), 6, "the group wants no notices");
    // The group's retry topic has been made, and the name cluster knows it.
    let retry =
        |tables: &Tables| tables.patches.iter().any(|patch| patch.topics.contains_key("%RETRY%g"));
    stage.names.until("retry topic", retry).await;
}

#[tokio::test]
async fn offsets_are_kept_and_an_answered_one_survives_a_crash() {
    let stage = Stage::with_messages("T", 1, &["0", "1", "2"]).await;
    let consumer = stage.client("c");
    let query = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "1")];
    // A new group reads a young queue from its beginning, unless it sets `setZeroIfNotFound=false`.
    let young = consumer.call(14, &query).await;
    assert_eq!((young.code, young.ext.get("offset")), (0, Some("0")));
    let strict = [&query[..], &[("setZeroIfNotFound", "false")]].concat();
    assert_eq!(consumer.call(14, &strict).await.code, 22);
    assert_eq!(consumer.commit("T", "1", "1").await, 0);
    assert_eq!(consumer.commit("T", "1", "2").await, 0);
    assert_eq!(consumer.progress("T", "1").await, "2");
    assert_eq!(consumer.commit("T", "1", "-1").await, 1);
    assert_eq!(consumer.call(15, &[("consumerGroup", "g")]).await.code, 1);
    assert_eq!(consumer.commit("Nowhere", "1", "1").await, 17);

    let stage = stage.crash().await;
    let consumer = stage.client("c");
    assert_eq!(consumer.progress("T", "1").await, "2");
    // A one-way commit is on disk after an orderly stop.
    let commit = command(15, &[&query[..], &[("commitOffset", "3")]].concat());
    let connection = signpost_remoting::Client::new(Default::default());
    let address = stage.broker.addr().to_string();
    connection.notify(&address, commit, Duration::from_secs(5)).await.unwrap();
    soon("it has arrived", async || consumer.progress("T", "1").await == "3").await;
    let stage = stage.restart(&[]).await;
    assert_eq!(stage.client("c").progress("T", "1").await, "3");
}

#[tokio::test]
async fn a_new_group_does_not_skip_a_queue_whose_first_message_is_damaged() {
    let damage = |data: &Path| {
        let segment = data.join(format!("commitlog/{:020}", 0));
        let mut log = std::fs::read(&segment).unwrap();
        let body = log.windows(7).position(|bytes| bytes == b"damaged").unwrap();
        log[body] ^= 1;
        std::fs::write(segment, log).unwrap();
    };
    let stage = Stage::with_messages("T", 0, &["damaged", "whole"]).await;
    assert_eq!(stage.restart_after(damage, &[]).await.client("c").progress("T", "0").await, "0");
}

#[tokio::test]
async fn a_start_lowers_offsets_and_resets_to_the_end_of_their_queue() {
    // A power cut with `--flush async` may leave such a table.
    let table = r#"{"offsetTable":{"T@g":{"0":2}},"resets":{"T@g":{"0":2}}}"#;
    let write = |data: &Path| std::fs::write(data.join("consumerOffset.json"), table).unwrap();
    let stage = Stage::with_messages("T", 0, &["old"]).await.restart_after(write, &[]).await;
    stage.producer().store("T", 0, &["new"]).await;
    let stage = stage.crash().await;
    let consumer = stage.consumer(&["T"]).await;
    assert_eq!(consumer.progress("T", "0").await, "1");
    let told = consumer.pull("T", 0, 1).await;
    assert_eq!((&*told.remark, told.next), ("OFFSET_RESET", 1));
    assert_eq!(consumer.pull("T", 0, 1).await.bodies(), ["new"]);
}

/// A 4.9 consumer goes on reporting its former progress for 10 s after it was told.
#[tokio::test]
async fn a_reset_is_not_undone_by_a_consumer_that_has_not_pulled_again() {
    let stage = Stage::with_messages("T", 0, &["0", "1", "2"]).await;
    let consumer = stage.consumer(&["T"]).await;
    let reset = [("topic", "T"), ("group", "g"), ("isForce", "true"), ("timestamp", "0")];
    assert_code(&consumer.call(222, &reset).await, 0);
    assert_eq!(consumer.pull("T", 0, 3).await.remark, "OFFSET_RESET");
    assert_eq!(consumer.commit("T", "0", "3").await, 0);
    assert_eq!(consumer.progress("T", "0").await, "0");
    // A program that chooses another offset is heard at once.
    assert_eq!(consumer.pull("T", 0, 2).await.bodies(), ["2"]);
    assert_eq!(consumer.commit("T", "0", "2").await, 0);
    assert_eq!(consumer.progress("T", "0").await, "2");
}

#[tokio::test]
async fn ordered_consumers_share_queues_by_locks() {
    let stage = Stage::with_messages("T", 0, &["x"]).await;
    let [one, two] = ["c1", "c2"].map(|id| stage.client(id));
    let locked = |answer: &RemotingCommand| text(answer).matches("queueId").count();
    let expected = r#"{"lockOKMQSet":[{"brokerName":"broker-a","queueId":0,"topic":"T"},{"brokerName":"broker-a","queueId":1,"topic":"T"}]}"#;
    assert_eq!(text(&one.lock(41, "T", &[0, 1]).await), expected);
    assert_eq!(locked(&two.lock(41, "T", &[1, 2, 99]).await), 1, "one is taken, one is none");
    assert_eq!(one.lock(42, "T", &[1]).await.code, 0);
    assert_eq!(locked(&two.lock(41, "T", &[1]).await), 1);
}

#[tokio::test]
async fn a_consumer_finishes_its_messages_of_a_queue_that_was_just_removed() {
    let stage = Stage::with_messages("T", 1, &["x"]).await;
    let consumer = stage.client("c");
    assert_code(&consumer.call(17, &topic_fields("T", "1", "6")).await, 0);
    // Queue 2 has never had a message.
    assert_eq!(
        [consumer.commit("T", "1", "1").await, consumer.commit("T", "2", "0").await],
        [0, 1]
    );
    assert_eq!(consumer.progress("T", "1").await, "1");
    assert_eq!(text(&consumer.lock(41, "T", &[1, 2]).await).matches("queueId").count(), 1);
}

#[tokio::test]
async fn invented_queues_and_long_ids_do_not_fill_the_table_of_locks() {
    let stage = Stage::with_messages("T", 0, &["x"]).await;
    let client = stage.client("c");
    let none = r#"{"lockOKMQSet":[]}"#;
    assert_eq!(text(&client.lock(41, "T", &[-1, i32::MIN]).await), none);
    let elsewhere = r#"{"clientId":"c","consumerGroup":"g","mqSet":[{"brokerName":"other","queueId":0,"topic":"T"}]}"#;
    assert_eq!(text(&client.post(41, elsewhere).await), none);
    assert_eq!(stage.client(&"c".repeat(1025)).lock(41, "T", &[0]).await.code, 1);
    // Heartbeats are bounded too.
    for (id, group, other) in [(1025, 1, 0), (1, 256, 0), (1, 1, 1 << 20)] {
        let [id, group, other] = [id, group, other].map(|bytes| "x".repeat(bytes));
        let beat = json!({"clientID": id, "producerDataSet": [{"groupName": group}], "x": other});
        assert_code(&client.post(34, beat.to_string()).await, 1);
    }
}

#[tokio::test]
async fn a_filter_that_nobody_evaluates_is_refused_when_it_is_asked_for() {
    let stage = Stage::start(&[]).await;
    let consumer = stage.client("c");
    for (kind, code) in [("TAG", 0), ("SQL92", 1)] {
        let body = format!(
            r#"{{"clientId":"c","group":"g","subscriptionData":{{"topic":"T","subString":"a > 1","expressionType":"{kind}"}}}}"#
        );
        assert_code(&consumer.post(46, body).await, code);
    }
}
