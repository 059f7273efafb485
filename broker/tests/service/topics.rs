//! The broker's topics agree with those of the name cluster, so that consumers can find every acknowledged message.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::json;
use signpost_remoting::pull::sys_flag;
use signpost_remoting::response::{self, SERVICE_NOT_AVAILABLE, TOPIC_NOT_EXIST};
use signpost_remoting::send::SendHeader;
use signpost_testkit::assert_contains;
use signpost_testkit::name_cluster::Mode;
use signpost_testkit::requests::{command, frames, send};
use signpost_testkit::wait::{until_seen, until_true};

use crate::support::{Names, Stage, Tables, assert_code, header, soon, topic_fields};

/// The pending changes of a name cluster that has deleted the topic `T` at index 5.
const DELETE_T: &str = r#"{"values":{"T":"{\"broker-a\":{\"delete\":5,\"away\":true}}"}}"#;

/// The fields of a change that stands at this index of the name cluster's log.
fn at<'a>(index: &'a str, fields: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [fields, &[("signpostIndex", index), ("signpostCluster", "c")]].concat()
}

/// A topic's route, with this many queues at the broker.
fn route(queues: i32, perm: u32) -> String {
    let at =
        |name, n| json!({"brokerName":name, "perm":perm, "readQueueNums":n, "writeQueueNums":n});
    json!({"queueDatas": [at("broker-b", 2), at("broker-a", queues)]}).to_string()
}

#[tokio::test]
async fn a_deleted_topic_stays_deleted_and_one_made_anew_begins_empty() {
    let stage = Stage::with_messages("T", 0, &["old"]).await;
    for name in ["T", "not.legal", &"too-long".repeat(20)] {
        assert_eq!(stage.client("c").call(215, &at("5", &[("topic", name)])).await.code, 0);
    }
    let stage = stage.restart(&[]).await;
    stage.names.until_registered(2).await;
    assert!(!stage.names.tables().registrations[1].topics.contains_key("T"));

    // A message creates the topic again. The name cluster has the topic before the sender is answered.
    stage.producer().store("T", 0, &["new"]).await;
    assert!(stage.names.tables().topics().contains_key("T"));
    assert_eq!(stage.consumer(&["T"]).await.pull("T", 0, 0).await.bodies(), ["new"]);
}

#[tokio::test]
async fn pulls_during_a_deletion_leave_no_progress_for_the_next_topic() {
    let stage = Stage::start(&["--reads-at-once=1"]).await;
    stage.producer().store("T", 0, &["old"]).await;
    let (consumer, operator) = (stage.consumer(&["T"]).await, stage.producer());
    let mut pull = consumer.pull_header("T", 0, 0);
    (pull.sys_flag, pull.commit_offset) = (sys_flag::COMMIT_OFFSET | sys_flag::SUSPEND, 1);
    let keep_pulling = async || while consumer.pull_as(&pull).await.code != TOPIC_NOT_EXIST {};
    let delete = operator.call(215, &[("topic", "T")]);
    assert_eq!(tokio::join!(join_all((0..500).map(|_| keep_pulling())), delete).1.code, 0);
    operator.store("T", 0, &["new"]).await;
    assert_eq!(consumer.progress("T", "0").await, "0");
}

#[tokio::test]
async fn changes_are_finished_though_their_caller_leaves_and_the_broker_stops() {
    let stage = Stage::with_messages("T", 0, &["old"]).await;
    let topic = |name| (21, format!(r#""topicName":"{name}""#));
    let group = |name| (201, format!(r#""groupName":"{name}""#));
    let member = stage.member("h", "c", &["T"]).await;
    let offset = member.first("T", 0, 0).await.physical_offset.to_string();
    let given_back = [("offset", &*offset), ("group", "h"), ("delayLevel", "-1")];
    for (change, (table, entry), exists) in [
        (command(36, &given_back), topic("%DLQ%h"), true),
        (command(17, &topic_fields("U", "1", "6")), topic("U"), true),
        (command(200, &[]).with_body(r#"{"groupName":"g"}"#), group("g"), true),
        (command(207, &[("groupName", "g")]), group("g"), false),
        (command(215, &[("topic", "U")]), topic("U"), false),
        (command(215, &[("topic", "T")]), topic("T"), false),
    ] {
        let (tool, mut frames) = (stage.client("c"), frames(&[change]));
        // An empty frame ends the connection before the first step of the change.
        frames.extend([0; 4]);
        std::net::TcpStream::connect(stage.broker.addr()).unwrap().write_all(&frames).unwrap();
        soon("it has begun", async || tool.show(table, &[]).await.contains(&entry) == exists).await;
    }
    // A stop must move these changes into the tables, because the first release reads no such files.
    let are_empty = |data: &Path| {
        for name in ["topics.changes", "subscriptionGroup.changes", "deletedTopics.changes"] {
            assert_eq!(std::fs::read_to_string(data.join(name)).unwrap(), "");
        }
    };
    until_created_anew(&stage.restart_after(are_empty, &[]).await).await;
}

#[tokio::test]
async fn a_start_finishes_the_deletions_of_topics_that_have_only_left_the_table() {
    let stage = Stage::with_messages("T", 0, &["before"]).await;
    let (operator, note) = (stage.client("c"), stage.config.data_dir.join("deletingTopic"));
    assert_eq!(operator.call(17, &topic_fields("Revived", "1", "6")).await.code, 0);
    let obstacle = stage.config.data_dir.join("consumerOffset.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    for topic in ["T", "Revived"] {
        assert_ne!(operator.call(215, &[("topic", topic)]).await.code, 0);
    }
    std::fs::remove_dir(obstacle).unwrap();
    operator.store("Revived", 0, &["kept"]).await;
    assert_eq!(operator.call(215, &[("topic", "Other")]).await.code, 0);
    let stage = stage.restart(&[]).await;
    until_created_anew(&stage).await;
    assert_eq!(stage.consumer(&["Revived"]).await.pull("Revived", 0, 0).await.bodies(), ["kept"]);
    assert!(!note.exists());
}

/// Some attributes can be given only to a new topic, so the topic must not exist without them.
#[tokio::test]
async fn a_creation_whose_attributes_could_not_be_stored_can_be_repeated() {
    let stage = Stage::start(&[]).await;
    let attributes = [("attributes", "+queue.type=SimpleCQ")];
    let fields = [&topic_fields("T", "1", "6")[..], &attributes].concat();
    let obstacle = stage.config.data_dir.join("topicAttributes.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    assert_ne!(stage.client("c").call(17, &fields).await.code, 0);
    std::fs::remove_dir(obstacle).unwrap();
    assert_code(&stage.client("c").call(17, &fields).await, 0);
}

#[tokio::test]
async fn a_message_type_that_is_missing_here_does_not_hold_up_a_change_of_the_name_cluster() {
    let put = |name| json!({"broker-a": {"put": {"index": 5, "queues": {}, "messageType": name}}});
    let values = json!({"T": put("TRANSACTION").to_string(), "U": put("FIFO").to_string()});
    let names = Names::start().await;
    names.tables().pending_topics = Some(json!({"values": values}).to_string());
    let stage = Stage::start_knowing(names, &[], &[]).await;
    let are_made = |tables: &Tables| ["T", "U"].iter().all(|of| tables.topics().contains_key(*of));
    stage.names.until("both are made", are_made).await;
    for (topic, attributes) in [("T", r#""attributes":{}"#), ("U", r#""message.type":"FIFO""#)] {
        assert_contains(&stage.client("c").show(351, &[("topic", topic)]).await, &[attributes]);
    }
}

#[tokio::test]
async fn a_change_that_arrives_late_changes_nothing() {
    let stage = Stage::start(&[]).await;
    let consumer = stage.consumer(&["T"]).await;
    let deleted = at("5", &[("topic", "T")]);
    assert_eq!(consumer.call(215, &deleted).await.code, 0);
    assert_eq!(consumer.call(17, &at("7", &topic_fields("T", "4", "6"))).await.code, 0);
    stage.producer().store("T", 3, &["kept"]).await;
    assert_eq!(consumer.call(215, &deleted).await.code, 0);
    assert_eq!(consumer.call(17, &at("6", &topic_fields("T", "2", "6"))).await.code, 0);
    let too_long = [("topic", "T"), ("signpostIndex", "9"), ("signpostCluster", &"c".repeat(128))];
    assert_eq!(consumer.call(215, &too_long).await.code, response::SYSTEM_ERROR);
    assert_eq!(consumer.pull("T", 3, 0).await.bodies(), ["kept"]);
    // A tool's change has no position in the name cluster's log, so it is carried out whenever it comes.
    assert_eq!(consumer.call(215, &[("topic", "T")]).await.code, 0);
    assert_eq!(consumer.pull("T", 3, 0).await.code, TOPIC_NOT_EXIST);
}

#[tokio::test]
async fn without_automatic_creation_only_operators_create_topics() {
    let stage = Stage::start(&["--auto-create-topics=false"]).await;
    stage.names.until_registered(1).await;
    let registered = stage.names.tables().registrations[0].topics.clone();
    assert!(!registered.contains_key("TBW102"), "nobody is routed here for new topics");
    let producer = stage.producer();
    for default in ["TBW102", "DefaultCluster", "broker-a", ""] {
        let topic = format!("made-by-{default}");
        let header = SendHeader { default_topic: default.to_owned(), ..header(&topic, 0) };
        let answer = producer.ask(send(&header, "x")).await;
        assert_eq!(answer.code, TOPIC_NOT_EXIST, "{default}: {answer:?}");
    }
    // What consumer groups need is created all the same.
    producer.store("%RETRY%g", 0, &["x"]).await;
    let operator = stage.client("c");
    assert_eq!(operator.call(17, &topic_fields("New", "2", "6")).await.code, 0);
    producer.store("New", 1, &["x"]).await;
    // A topic that was created in the name cluster is served with the queues that it has there.
    stage.names.set_route("Wide", &route(12, 6));
    producer.store("Wide", 11, &["x"]).await;
    assert_eq!(producer.send("Wide", 12, "x").await.code, 1);
}

#[tokio::test]
async fn queues_beyond_the_known_ones_are_asked_for_before_a_message_is_refused() {
    let stage = Stage::start_knowing(Names::start().await, &["T"], &[]).await;
    let producer = stage.producer();
    stage.names.until_registered(1).await;
    // The name cluster has four queues, too.
    assert_eq!(producer.send("T", 4, "too early").await.code, 1);
    for queues in [8, 12, 16] {
        stage.names.set_route("T", &route(queues, 6));
        let sends = (0..queues).rev().map(|queue| producer.send("T", queue, "x"));
        let answers = join_all(sends).await;
        let refused: Vec<_> = answers.iter().filter(|answer| answer.code != 0).collect();
        assert!(refused.is_empty(), "{queues}: {refused:?}");
    }
}

/// Routes show a drained broker's queues as read-only, but only for a while.
#[tokio::test]
async fn a_route_that_is_read_only_does_not_take_the_write_permission_for_good() {
    let stage = Stage::start_knowing(Names::start().await, &["T"], &[]).await;
    stage.names.until_registered(1).await;
    stage.names.set_route("T", &route(8, 4));
    stage.producer().store("T", 7, &["x"]).await;
    for (perm, code) in [(4, response::NO_PERMISSION), (6, 0)] {
        stage.names.set_route("New", &route(8, perm));
        assert_eq!(stage.producer().send("New", 7, "x").await.code, code);
    }
}

/// While the name cluster has not heard of an operator's change, it answers with the topic as it was.
#[tokio::test]
async fn a_send_to_a_former_queue_does_not_undo_an_operator_s_change() {
    let stage = Stage::start(&[]).await;
    let operator = stage.client("c");
    assert_eq!(operator.call(17, &topic_fields("T", "8", "6")).await.code, 0);
    stage.producer().store("T", 7, &["x"]).await;
    let queues = |tables: &Tables| tables.topics().get("T").map(|topic| topic.write_queue_nums);
    stage.names.until("eight queues are registered", |tables| queues(tables) == Some(8)).await;
    // Once the name cluster has heard of the change, its own later ones count again.
    stage.names.set_route("T", &route(12, 6));
    stage.producer().store("T", 11, &["x"]).await;
    stage.names.until("twelve queues are registered", |tables| queues(tables) == Some(12)).await;
    stage.names.tables().put_route("T", None);
    stage.names.tables().is_read_only = true;
    assert_eq!(operator.call(17, &topic_fields("T", "4", "6")).await.code, 0);
    assert_eq!(stage.producer().send("T", 7, "x").await.code, response::SYSTEM_ERROR);
    // The next process has not registered yet.
    let stage = stage.crash().await;
    assert_eq!(stage.producer().send("T", 7, "x").await.code, response::SYSTEM_ERROR);
    stage.producer().store("T", 3, &["x"]).await;
    stage.names.tables().is_read_only = false;
    stage.names.until("four queues are registered", |tables| queues(tables) == Some(4)).await;
    assert_eq!(stage.producer().send("T", 7, "x").await.code, response::SYSTEM_ERROR);
}

/// While the name cluster has not heard of a deletion, it answers with the topic.
#[tokio::test]
async fn a_send_does_not_bring_back_a_topic_that_an_operator_has_deleted() {
    for (creates, code) in [(false, TOPIC_NOT_EXIST), (true, SERVICE_NOT_AVAILABLE)] {
        let stage = Stage::start(&[&format!("--auto-create-topics={creates}")]).await;
        let operator = stage.client("c");
        assert_eq!(operator.call(17, &topic_fields("T", "2", "6")).await.code, 0);
        stage.producer().store("T", 1, &["x"]).await;
        stage.names.tables().is_read_only = true;
        assert_eq!(operator.call(215, &[("topic", "T")]).await.code, 0);
        assert_eq!(stage.producer().send("T", 1, "x").await.code, code);
        // The registration of the former process still has the topic.
        let stage = stage.crash().await;
        assert_eq!(stage.producer().send("T", 1, "x").await.code, code);
    }
}

#[tokio::test]
async fn a_message_for_a_new_topic_waits_until_the_name_cluster_has_it() {
    let stage = Stage::start(&[]).await;
    let producer = stage.producer();
    stage.names.until_registered(1).await;
    // The name cluster's route never lists this broker for the topic.
    stage.names.set_route("T", r#"{"queueDatas":[]}"#);
    let refused = producer.send("T", 0, "x").await;
    assert_code(&refused, SERVICE_NOT_AVAILABLE);
    assert_contains(&refused.remark.unwrap(), &["nobody would find the message"]);
    stage.names.tables().put_route("T", None);
    producer.store("T", 0, &["x"]).await;
}

/// The name cluster ignores a topic while it waits for its deletion here, and may so miss that it was created anew.
#[tokio::test]
async fn a_new_topic_that_the_name_cluster_has_missed_is_reported_again() {
    let stage = Stage::start(&[]).await;
    stage.names.until_registered(1).await;
    stage.names.tables().ignored_patches = 1;
    let operator = stage.client("c");
    assert_eq!(operator.call(17, &topic_fields("T", "4", "6")).await.code, 0);
    stage.names.until("it has the topic", |tables| tables.topics().contains_key("T")).await;
    // Without the deletion, the name cluster would ignore a topic that it takes for a repeat.
    let is_put =
        |tables: &Tables| Vec::from_iter(tables.patches.iter().map(|of| of.topics["T"].is_some()));
    assert_eq!(is_put(&stage.names.tables()), [true, false, true]);
    stage.names.tables().ignored_patches = 1;
    let _consumer = stage.consumer(&["T"]).await;
    stage.names.until("it has the retry topic", |of| of.topics().contains_key("%RETRY%g")).await;
}

/// The broker's registration brings the topic back into the routes, if replicas cannot call the broker.
#[tokio::test]
async fn a_topic_that_was_deleted_while_the_broker_was_away_takes_no_message() {
    let names = Names::start().await;
    names.tables().pending_topics = Some(DELETE_T.to_owned());
    let stage = Stage::start_knowing(names, &["T", "U"], &["--auto-create-topics=false"]).await;
    let producer = stage.producer();
    assert_eq!(producer.send("T", 0, "would be deleted").await.code, TOPIC_NOT_EXIST);
    producer.store("U", 0, &["stays"]).await;
    let is_gone = |tables: &Tables| !tables.topics().contains_key("T");
    stage.names.until("the topic has left the routes", is_gone).await;
    assert_eq!(producer.send("T", 0, "by an old route").await.code, TOPIC_NOT_EXIST);
}

#[tokio::test]
async fn a_registered_broker_takes_no_message_before_it_knows_which_topics_were_deleted() {
    let names = Names::start().await;
    names.tables().pending_topics = Some(DELETE_T.to_owned());
    names.tables().fails_key_reads = true;
    names.tables().lease_ttl_ms = Some(60_000);
    let stage = Stage::start_knowing(names, &["T", "U"], &["--auto-create-topics=false"]).await;
    let has_asked = || {
        let log = stage.names.fake.state().log.clone();
        let mut since_registration = log.iter().skip_while(|seen| seen.method != Method::PUT);
        since_registration.any(|seen| seen.path.starts_with("/v1/kv/"))
    };
    until_true("it has asked for changes", has_asked).await;
    let producer = stage.producer();
    assert_code(&producer.send("T", 0, "would be deleted").await, SERVICE_NOT_AVAILABLE);
    stage.names.tables().fails_key_reads = false;
    assert_eq!(producer.send("T", 0, "is deleted").await.code, TOPIC_NOT_EXIST);
    producer.store("U", 0, &["stays"]).await;
}

#[tokio::test]
async fn a_broker_learns_from_distant_replicas_which_topics_were_deleted() {
    let names = Names::start().await;
    names.tables().pending_topics = Some(DELETE_T.to_owned());
    names.tables().key_read_delay = Duration::from_millis(600);
    let stage = Stage::start_knowing(names, &["T"], &["--auto-create-topics=false"]).await;
    let send = || async { Ok::<_, ()>(stage.producer().send("T", 0, "x").await.code) };
    until_seen("the topic is deleted", send, |code| *code == TOPIC_NOT_EXIST).await;
}

#[tokio::test]
async fn a_broker_whose_lease_comes_back_must_still_learn_which_topics_were_deleted() {
    let names = Names::start().await;
    names.tables().fails_key_reads = true;
    names.tables().lease_ttl_ms = Some(400);
    let stage = Stage::start_knowing(names, &["T"], &[]).await;
    stage.names.until_registered(1).await;
    let producer = stage.producer();
    let send = || async { Ok::<_, ()>(producer.send("T", 0, "x").await.code) };
    for (mode, code) in [(Mode::Dead, 0), (Mode::Up, SERVICE_NOT_AVAILABLE)] {
        stage.names.fake.set_mode(0, mode);
        until_seen("it serves only without a lease", send, |seen| *seen == code).await;
    }
}

/// A broker that keeps failing to delete the topic `T`, until the directory at the returned path is removed.
async fn failing_to_delete() -> (Stage, PathBuf) {
    let stage = Stage::start_knowing(Names::start().await, &["T", "U"], &[]).await;
    stage.producer().store("T", 0, &["before"]).await;
    // The table of deletions is written under this name first. That is the last step of a deletion.
    let obstacle = stage.config.data_dir.join("deletedTopics.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    stage.names.tables().pending_topics = Some(DELETE_T.to_owned());
    let is_gone = |tables: &Tables| !tables.topics().contains_key("T");
    stage.names.until("the deletion has begun", is_gone).await;
    assert_code(&stage.producer().send("T", 0, "would be deleted").await, SERVICE_NOT_AVAILABLE);
    (stage, obstacle)
}

/// Waits until `T` accepts a message, and checks that the topic holds no other.
async fn until_created_anew(stage: &Stage) {
    let producer = stage.producer();
    let send = || async { Ok::<_, ()>(producer.send("T", 0, "new").await) };
    until_seen("the topic is created anew", send, |answer| answer.code == 0).await;
    assert_eq!(stage.consumer(&["T"]).await.pull("T", 0, 0).await.bodies(), ["new"]);
}

/// The broker repeats the deletion until it succeeds. So does its next process, as long as the deletion is pending.
#[tokio::test]
async fn a_topic_whose_deletion_has_failed_or_is_pending_takes_no_message() {
    let (stage, obstacle) = failing_to_delete().await;
    stage.producer().store("U", 0, &["other topics are served"]).await;
    std::fs::remove_dir(obstacle).unwrap();
    // `V` was deleted and created anew. It stays away until the name cluster has seen the deletion.
    let anew = r#"{"V":"{\"broker-a\":{\"delete\":6,\"put\":{\"index\":7,\"queues\":{}}}}","T""#;
    stage.names.tables().pending_topics = Some(DELETE_T.replace(r#"{"T""#, anew));
    until_polled_twice(&stage).await;
    let (client, fields) = (stage.producer(), topic_fields("T", "4", "6"));
    assert_code(&client.call(351, &[("topic", "V")]).await, TOPIC_NOT_EXIST);
    let send = |topic| client.send(topic, 0, "early");
    let (to_t, to_v, created) = tokio::join!(send("T"), send("V"), client.call(17, &fields));
    assert_eq!([to_t.code, to_v.code, created.code], [SERVICE_NOT_AVAILABLE; 3]);
    stage.names.tables().pending_topics = None;
    until_created_anew(&stage).await;
}

#[tokio::test]
async fn retries_and_dead_letters_wait_for_a_pending_deletion_of_their_topic() {
    for (topic, level) in [("%RETRY%g", "0"), ("%DLQ%g", "-1")] {
        let stage = Stage::with_messages("T", 0, &["poison"]).await;
        stage.names.tables().pending_topics = Some(DELETE_T.replace('T', topic));
        until_polled_twice(&stage).await;
        let consumer = stage.consumer(&["T"]).await;
        let offset = consumer.first("T", 0, 0).await.physical_offset.to_string();
        let fields = [("offset", &*offset), ("group", "g"), ("delayLevel", level)];
        assert_eq!(consumer.call(36, &fields).await.code, SERVICE_NOT_AVAILABLE);
        assert_eq!(consumer.call(351, &[("topic", topic)]).await.code, TOPIC_NOT_EXIST);
        // The next process cannot find out what is pending.
        stage.names.tables().fails_key_reads = true;
        let stage = stage.restart(&[]).await;
        stage.names.until_registered(2).await;
        let consumer = stage.client("c");
        let send_back = || async { Ok::<_, ()>(consumer.call(36, &fields).await.code) };
        until_seen("it is refused", send_back, |code| *code == SERVICE_NOT_AVAILABLE).await;
    }
}

/// The name cluster calls the broker first, and lists the deletion as pending only afterwards.
#[tokio::test]
async fn a_failed_deletion_that_is_not_listed_yet_blocks_the_topic_until_a_later_change() {
    let stage = Stage::start_knowing(Names::start().await, &["T"], &[]).await;
    let operator = stage.client("c");
    let earlier = at("3", &topic_fields("T", "4", "6"));
    assert_eq!(operator.call(17, &earlier).await.code, 0);
    std::fs::create_dir(stage.config.data_dir.join("deletedTopics.json.new")).unwrap();
    assert_ne!(operator.call(215, &at("5", &[("topic", "T")])).await.code, 0);
    // A late request for an earlier deletion does not end this one.
    assert_eq!(operator.call(215, &at("2", &[("topic", "T")])).await.code, 0);
    until_polled_twice(&stage).await;
    assert_code(&stage.producer().send("T", 0, "would be deleted").await, SERVICE_NOT_AVAILABLE);
    assert_code(&operator.call(17, &topic_fields("T", "4", "6")).await, SERVICE_NOT_AVAILABLE);
    // Nor does an earlier creation, although it brings the topic back.
    assert_eq!(operator.call(17, &at("4", &topic_fields("T", "4", "6"))).await.code, 0);
    assert_code(&stage.producer().send("T", 0, "would be deleted").await, SERVICE_NOT_AVAILABLE);
    assert_eq!(operator.call(17, &at("7", &topic_fields("T", "4", "6"))).await.code, 0);
    stage.producer().store("T", 0, &["new"]).await;
}

#[tokio::test]
async fn a_topic_that_could_not_be_created_is_never_reported() {
    let stage = Stage::start(&["--topics-max", "16"]).await;
    let operator = stage.client("c");
    for number in 0..16 {
        operator.call(17, &topic_fields(&format!("T{number}"), "1", "6")).await;
    }
    assert_ne!(operator.call(17, &topic_fields("Refused", "1", "6")).await.code, 0);
    assert_ne!(operator.send("Refused", 0, "x").await.code, 0);
    until_polled_twice(&stage).await;
    let tables = stage.names.tables();
    assert!(tables.patches.iter().all(|patch| !patch.topics.contains_key("Refused")));
}

#[tokio::test]
async fn requests_and_pending_changes_have_the_limits_of_the_name_cluster() {
    let stage = Stage::start(&[]).await;
    let operator = stage.client("c");
    for queues in ["65535", "0"] {
        assert_eq!(operator.call(17, &topic_fields("U", queues, "6")).await.code, 0, "{queues}");
    }
    assert_ne!(operator.send("U", -1, "x").await.code, 0, "no queue could be read");
    for flag in ["-1", "-2147483648"] {
        let fields = [&topic_fields("V", "1", "6")[..], &[("topicSysFlag", flag)]].concat();
        assert_eq!(operator.call(17, &fields).await.code, response::SYSTEM_ERROR, "{flag}");
    }
    // Port 9876 accepts more queues and RocketMQ's priority bit, and a registration over HTTP does not.
    stage.names.set_route("W", &route(70_000, 14));
    operator.store("W", 0, &["x"]).await;
    stage.names.until("the topic is registered", |tables| tables.topics().contains_key("W")).await;
    let registered = stage.names.tables().topics()["W"].clone();
    assert_eq!((registered.perm, registered.write_queue_nums), (6, 65_535));
    let put = r#"put\":{\"index\":5,\"queues\":{\"readQueueNums\":65536}}"#;
    stage.names.tables().pending_topics = Some(DELETE_T.replace(r#"delete\":5"#, put));
    until_polled_twice(&stage).await;
    assert_eq!(operator.call(351, &[("topic", "T")]).await.code, TOPIC_NOT_EXIST);
}

/// Waits until one whole round of asking for pending changes has passed.
async fn until_polled_twice(stage: &Stage) {
    let key_reads = || stage.names.fake.count(&Method::GET, "/v1/kv/");
    let before = key_reads();
    until_true("it has asked twice more", || key_reads() >= before + 2).await;
}

#[tokio::test]
async fn a_failed_deletion_that_is_no_longer_pending_does_not_block_the_topic() {
    let (stage, _obstacle) = failing_to_delete().await;
    stage.names.tables().pending_topics = None;
    until_created_anew(&stage).await;
}
