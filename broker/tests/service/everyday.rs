//! What stock clients and their operators do every day, besides sending and pulling.

use signpost_remoting::pull::sys_flag;
use signpost_remoting::response;
use signpost_testkit::assert_contains;
use signpost_testkit::wait::PATIENCE;

use crate::support::{Stage, soon, text, topic_fields, try_start};

#[tokio::test]
async fn a_group_goes_on_from_where_it_is_set_whether_it_is_there_or_not() {
    let stage = Stage::with_messages("T", 1, &["0", "1", "2"]).await;
    let consumer = stage.client("c");
    let reset = async |more: &[(&str, &str)]| {
        let fields = [("group", "g"), ("topic", "T"), ("timestamp", "0"), ("isForce", "true")];
        consumer.call(222, &[&fields[..], more].concat()).await
    };
    assert_eq!(reset(&[]).await.code, response::SUBSCRIPTION_GROUP_NOT_EXIST);
    consumer.subscribe(&[("T", "*")]).await;
    assert_eq!(consumer.commit("T", "1", "3").await, 0);

    // The consumer learns of the reset from its next pull. Offsets that it commits before that are ignored.
    assert_contains(&text(&reset(&[]).await), &[r#""queueId":1,"topic":"T"}:0"#]);
    assert_eq!(consumer.commit("T", "1", "3").await, 0);
    assert_eq!(consumer.progress("T", "1").await, "0");
    assert_eq!(consumer.pull("T", 0, 0).await.remark, "OFFSET_RESET", "each queue is told");
    let moved = consumer.pull("T", 1, 3).await;
    assert_eq!((moved.code, moved.next), (response::PULL_OFFSET_MOVED, 0), "{moved:?}");
    assert_eq!(consumer.pull("T", 1, 0).await.bodies(), ["0", "1", "2"]);
    assert_eq!(consumer.commit("T", "1", "3").await, 0);
    assert_eq!(consumer.progress("T", "1").await, "3", "now it is taken again");

    // A held pull ends at once. Its consumer may have given it up, so only the next pull is told.
    let while_held = async {
        consumer.until_pulls_are_held(1).await;
        assert_eq!(reset(&[("isForce", "false")]).await.code, 0);
    };
    let held = tokio::time::timeout(PATIENCE, consumer.pull_held("T", 1, 3, 60_000));
    assert_eq!(tokio::join!(held, while_held).0.unwrap().code, response::PULL_NOT_FOUND);
    let moved = consumer.pull("T", 1, 3).await;
    assert_eq!((moved.code, moved.next), (response::PULL_OFFSET_MOVED, 0), "{moved:?}");

    // A reset to the end of the queue works, but a reset without force never moves the offset forward.
    assert!(text(&reset(&[("timestamp", "-1")]).await).contains(r#""queueId":1,"topic":"T"}:3"#));
    let back = reset(&[("queueId", "1"), ("offset", "1")]).await;
    assert_eq!(text(&back).matches("queueId").count(), 1);
    let ahead = reset(&[("timestamp", "-1"), ("isForce", "false")]).await;
    assert!(text(&ahead).contains(r#""queueId":1,"topic":"T"}:1"#));
    assert_eq!(reset(&[("queueId", "1"), ("offset", "4")]).await.code, response::SYSTEM_ERROR);
    assert_eq!(reset(&[("topic", "Nowhere")]).await.code, response::TOPIC_NOT_EXIST);
    // Another group may begin where this one is.
    for (from, topic, code) in [("nobody", "", 22), ("g", "U", 22), ("g", "", 0)] {
        let fields = [("srcGroup", from), ("destGroup", "h"), ("topic", topic)];
        assert_eq!(consumer.call(314, &fields).await.code, code, "{fields:?}");
    }
    let on_disk = std::fs::read_to_string(stage.config.data_dir.join("consumerOffset.json"));
    assert_contains(&on_disk.unwrap(), &["T@h"]);
    let theirs = [("consumerGroup", "h"), ("topic", "T"), ("queueId", "1")];
    assert_eq!(consumer.offset(14, &theirs).await, "1");

    // A pull from the new offset is told too, unless it comes from a consumer that has nothing unfinished.
    let (mut pull, moved) = (consumer.pull_header("T", 1, 1), response::PULL_OFFSET_MOVED);
    let reports = sys_flag::SUSPEND | sys_flag::COMMIT_OFFSET;
    for (flags, progress, code) in [(reports, 0, moved), (0, 1, moved), (reports, 1, 0)] {
        assert_eq!(reset(&[("queueId", "1"), ("offset", "1")]).await.code, 0);
        (pull.sys_flag, pull.commit_offset, pull.suspend_timeout_ms) = (flags, progress, 1_000);
        assert_eq!(consumer.pull_as(&pull).await.code, code, "{pull:?}");
        assert_eq!(consumer.progress("T", "1").await, "1");
    }
}

#[tokio::test]
async fn a_topic_s_attributes_are_judged_kept_and_shown() {
    let stage = Stage::start(&[]).await;
    let operator = stage.client("c");
    let topic =
        |attributes| [&topic_fields("Made", "3", "6")[..], &[("attributes", attributes)]].concat();
    let compacted = operator.call(17, &topic("+cleanup.policy=COMPACTION")).await;
    assert_eq!(compacted.code, response::INVALID_PARAMETER);
    assert_contains(&compacted.remark.unwrap(), &["does not have cleanup.policy=COMPACTION"]);
    assert_eq!(operator.call(351, &[("topic", "Made")]).await.code, 17, "nothing was made");
    assert_eq!(operator.call(17, &topic("+message.type=NORMAL")).await.code, 0);
    assert_eq!(operator.call(17, &topic("+message.type=FIFO")).await.code, 0);
    assert_eq!(operator.call(17, &topic("")).await.code, 0, "a change keeps what it does not name");

    let stage = stage.crash().await;
    let operator = stage.client("c");
    let kept = r#""attributes":{"message.type":"FIFO"}"#;
    assert!(operator.show(351, &[("topic", "Made")]).await.contains(kept));
    assert!(operator.show(21, &[]).await.contains(kept));
    assert_eq!(operator.call(215, &[("topic", "Made")]).await.code, 0);
    soon("a send creates it anew", async || operator.send("Made", 0, "x").await.code == 0).await;
    assert_contains(&operator.show(351, &[("topic", "Made")]).await, &[r#""attributes":{}"#]);
}

#[tokio::test]
async fn dashboards_see_what_passes_who_is_there_and_what_the_broker_was_told() {
    let stage = Stage::with_messages("T", 0, &["a", "bcd"]).await;
    let (producer, consumer) = (stage.producer(), stage.member("g", "c1", &["T"]).await);
    let mut messages = consumer.pull("T", 0, 0).await.messages;
    let bytes = messages.iter().map(|message| message.encoded_bytes()).sum();
    let first = messages.remove(0);
    assert_eq!(consumer.commit("T", "0", "1").await, 0);

    for (name, key, sum) in [
        ("TOPIC_PUT_NUMS", "T", 2),
        ("TOPIC_PUT_SIZE", "T", bytes),
        ("GROUP_GET_SIZE", "T@g", bytes),
        ("GROUP_GET_NUMS", "T@g", 2),
        ("BROKER_PUT_NUMS", "DefaultCluster", 2),
    ] {
        let shown = consumer.show(315, &[("statsName", name), ("statsKey", key)]).await;
        let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
        for window in ["statsMinute", "statsHour", "statsDay"] {
            assert_eq!(shown[window]["sum"], sum, "{name} {window}");
        }
    }
    let nothing = [("statsName", "TOPIC_PUT_NUMS"), ("statsKey", "U")];
    assert_eq!(consumer.call(315, &nothing).await.code, 1);

    let all = consumer.show(317, &[("isOrder", "false")]).await;
    assert_contains(&all, &[r#""consumeStatsList":[{"g":[{"consumeTps":"#, r#""totalDiff":1,"#]);
    let beat = r#"{"clientID":"p1","producerDataSet":[{"groupName":"p"}]}"#;
    assert_eq!(producer.post(34, beat).await.code, 0);
    let shown: serde_json::Value = consumer.show(328, &[]).await.parse().unwrap();
    assert_eq!(shown["data"]["p"][0]["clientId"], "p1");
    let seen_ms = shown["data"]["p"][0]["lastUpdateTimestamp"].as_i64().unwrap();
    assert!(seen_ms.abs_diff(first.store_timestamp_ms) < 60_000, "{shown}");
    let told = consumer.show(26, &[]).await;
    assert!(told.contains("\nbrokerName=broker-a\n") && told.contains("\nmessageDelayLevel=1s 5s"));
    let system = consumer.show(305, &[]).await;
    assert!(system.contains("TBW102") && !system.contains("\"T\""), "{system}");
    assert_eq!(consumer.call(329, &[]).await.code, 0);

    // Questions that only the consumer can answer reach it, with their fields.
    let member = [("consumerGroup", "g"), ("clientId", "c1"), ("jstackEnable", "true")];
    assert_contains(&consumer.show(307, &member).await, &["jstackEnable=true", "307"]);
    let id = first.offset_id();
    let directly = consumer.show(309, &[&member[..], &[("msgId", &id)]].concat()).await;
    assert_contains(&directly, &[&format!("\"bytes\":{}", first.encoded_bytes())]);
    assert_eq!(consumer.call(309, &[&member[..], &[("msgId", "7F")]].concat()).await.code, 1);
    let absent = consumer.call(307, &[("consumerGroup", "g"), ("clientId", "c2")]).await;
    assert_eq!(absent.remark.as_deref(), Some("The Consumer <g> <c2> not online"));
    let status = consumer.show(223, &[("group", "g"), ("topic", "T")]).await;
    let expected = r#"{"consumerTable":{"c1":{"asked":221}},"messageQueueTable":{}}"#;
    assert_eq!(status, expected);
    let absent = [("group", "g"), ("topic", "T"), ("clientAddr", "c2")];
    assert_eq!(consumer.call(223, &absent).await.code, response::SYSTEM_ERROR);
}

#[tokio::test]
async fn the_broker_shares_queues_out_for_consumers_that_ask_it() {
    let stage = Stage::start(&[]).await;
    let route = r#"{"queueDatas":[{"brokerName":"broker-a","perm":6,"readQueueNums":3,"writeQueueNums":3},{"brokerName":"b2","perm":6,"readQueueNums":2,"writeQueueNums":2}]}"#;
    stage.names.set_route("T", route);
    let consumers = [stage.member("g", "c1", &["T"]).await, stage.member("g", "c2", &["T"]).await];
    let share = async |id: &str, strategy: &str, topic: &str| {
        let body = format!(
            r#"{{"topic":"{topic}","consumerGroup":"g","clientId":"{id}","strategyName":"{strategy}","messageModel":"CLUSTERING"}}"#
        );
        consumers[0].post(400, body).await
    };
    let first = text(&share("c1", "AVG", "T").await);
    let second = text(&share("c2", "AVG", "T").await);
    assert_eq!((first.matches("PULL").count(), second.matches("PULL").count()), (3, 2));
    assert!(first.contains("b2") && !second.contains("b2"), "{first} {second}");
    assert_eq!(text(&share("c2", "AVG_BY_CIRCLE", "T").await).matches("PULL").count(), 2);
    assert_eq!(share("c3", "AVG", "T").await.code, response::SYSTEM_ERROR);
    assert_eq!(share("c1", "MINE", "T").await.code, response::INVALID_PARAMETER);
    assert_eq!(share("c1", "AVG", "Nowhere").await.code, response::TOPIC_NOT_EXIST);
    // A stock broker can register any number of queues.
    stage.names.set_route("T", &route.replace(":2", ":100000"));
    assert_eq!(text(&share("c1", "AVG", "T").await).matches("PULL").count(), (65_535 + 3) / 2);
}

#[tokio::test]
async fn a_start_names_a_missing_table_until_it_is_put_back_or_given_up() {
    let stage = Stage::with_messages("T", 0, &["kept"]).await;
    let Stage { names, broker, directory, config, .. } = stage;
    assert!(broker.shutdown().await.is_clean());
    let file = |name| directory.path().join(name);
    for name in ["topics.json", "consumerOffset.json", "delayOffset.json"] {
        std::fs::rename(file(name), file("moved")).unwrap();
        let error = try_start(&config).await.err().expect("a table is missing");
        assert_contains(&error.to_string(), &[&format!("{name} is missing"), "required away"]);
        std::fs::rename(file("moved"), file(name)).unwrap();
    }
    for name in ["delayOffset.json", "required"] {
        std::fs::remove_file(file(name)).unwrap();
    }
    let stage = Stage::start_on(names, directory, &[]).await;
    assert_eq!(stage.consumer(&["T"]).await.pull("T", 0, 0).await.bodies(), ["kept"]);
}
