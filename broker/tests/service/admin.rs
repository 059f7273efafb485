//! What operators and `mqadmin` ask of a broker, and its metrics.

use signpost_local::http;
use signpost_remoting::response;
use signpost_testkit::assert_contains;

use crate::support::{Peer, SOON, Stage, Tables, topic_fields as topic};

#[tokio::test]
async fn topics_are_made_changed_shown_and_deleted_and_the_name_cluster_knows() {
    let stage = Stage::start(&[]).await;
    let (producer, operator) = (stage.producer(), stage.client("c"));
    stage.names.until_registered(1).await;
    assert_eq!(operator.call(17, &topic("Made", "3", "6")).await.code, 0);
    assert_eq!(
        operator.show(351, &[("topic", "Made"), ("lo", "true")]).await,
        r#"{"attributes":{},"order":false,"perm":6,"readQueueNums":3,"topicFilterType":"SINGLE_TAG","topicName":"Made","topicSysFlag":0,"writeQueueNums":3}"#
    );
    assert_eq!(producer.send("Made", 2, "x").await.code, 0);
    assert_eq!(operator.call(17, &topic("Made", "3", "4")).await.code, 0);
    assert_eq!(producer.send("Made", 2, "x").await.code, response::NO_PERMISSION);
    for wrong in [
        topic("Made", "65536", "6"),
        topic("Made", "-1", "6"),
        topic("Made", "3", "9"),
        topic("a b", "3", "6"),
        topic("TBW102", "3", "6"),
        topic("SCHEDULE_TOPIC_XXXX", "3", "6"),
    ] {
        assert_eq!(operator.call(17, &wrong).await.code, 1, "{wrong:?}");
    }
    assert_eq!(operator.call(215, &[("topic", "broker-a")]).await.code, 1);
    operator.subscribe(&[("Made", "*")]).await;
    assert_eq!(operator.pull("Made", 2, 0).await.bodies(), ["x"]);
    assert_eq!(operator.call(215, &[("topic", "Made")]).await.code, 0);
    assert_eq!(operator.call(351, &[("topic", "Made")]).await.code, 17);
    assert_eq!(operator.pull("Made", 2, 0).await.code, 17);
    assert_eq!(operator.call(215, &[("topic", "Made")]).await.code, 0, "it is gone");
    let is_told = |tables: &Tables| {
        let told: Vec<_> = tables.patches.iter().filter_map(|one| one.topics.get("Made")).collect();
        told.last() == Some(&&None) && told.len() >= 2
    };
    stage.names.until("told of it all", is_told).await;
    // A topic that is created again is empty.
    assert_eq!(operator.call(17, &topic("Made", "3", "6")).await.code, 0);
    assert_eq!(operator.pull("Made", 2, 0).await.remark, "NO_MESSAGE_IN_QUEUE");
}

#[tokio::test]
async fn queues_groups_and_progress_are_shown_as_mqadmin_reads_them() {
    let stage = Stage::with_messages("T", 1, &["x"; 3]).await;
    let (producer, consumer) = (stage.producer(), stage.member("g", "c1", &["T"]).await);
    let last = consumer.pull("T", 1, 0).await.messages[2].store_timestamp_ms;
    let stats = consumer.show(202, &[("topic", "T")]).await;
    let queue = format!(
        r#"{{"brokerName":"broker-a","queueId":1,"topic":"T"}}:{{"lastUpdateTimestamp":{last},"maxOffset":3,"minOffset":0}}"#
    );
    assert!(
        stats.starts_with(r#"{"offsetTable":{{"brokerName":"broker-a","queueId":0"#),
        "{stats}"
    );
    assert!(stats.contains(&queue) && stats.matches("queueId").count() == 4, "{stats}");
    assert_eq!(consumer.call(202, &[("topic", "Nowhere")]).await.code, 17);

    assert_eq!(consumer.commit("T", "1", "2").await, 0);
    let progress = consumer.show(208, &[("consumerGroup", "g")]).await;
    let head = r#"{"brokerName":"broker-a","queueId":1,"topic":"T"}:{"brokerOffset":3,"consumerOffset":2,"lastTimestamp":"#;
    assert_contains(&progress, &[head]);
    let nobody = consumer.show(208, &[("consumerGroup", "other")]).await;
    assert_eq!(nobody, r#"{"consumeTps":0.0,"offsetTable":{}}"#);
    let listed = consumer.show(208, &[("consumerGroup", "other"), ("topicList", "U;T;")]).await;
    assert_contains(&listed, &[r#""topic":"T""#]);

    let connections = consumer.show(203, &[("consumerGroup", "g")]).await;
    let parts = [
        r#""clientId":"c1","language":"JAVA","version":409}"#,
        r#""consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING""#,
        r#""subscriptionTable":{"T":{"#,
    ];
    assert_contains(&connections, &parts);
    let offline = consumer.call(203, &[("consumerGroup", "other")]).await;
    assert_eq!(offline.code, 206);
    assert_eq!(offline.remark.as_deref(), Some("the consumer group[other] not online"));
    assert_eq!(consumer.call(204, &[("producerGroup", "p")]).await.code, 1);
    let beat =
        r#"{"clientID":"p1","producerDataSet":[{"groupName":"p"},{"groupName":"my.go-service"}]}"#;
    assert_eq!(producer.post(34, beat).await.code, 0);
    assert_contains(&consumer.show(204, &[("producerGroup", "p")]).await, &[r#""clientId":"p1""#]);
    let who = consumer.show(300, &[("topic", "T")]).await;
    assert_eq!(who, r#"{"groupList":["g"]}"#);

    let changed = r#"{"groupName":"g","retryMaxTimes":3}"#;
    assert_eq!(consumer.post(200, changed).await.code, 0);
    let all = consumer.show(201, &[]).await;
    assert_contains(&all, &[r#""groupName":"g""#, r#""retryMaxTimes":3"#]);
    assert_contains(&consumer.show(352, &[("group", "g")]).await, &[r#""retryMaxTimes":3"#]);
    let other = Peer::new(&stage.broker, "h", "c2");
    assert_eq!(other.commit("T", "1", "1").await, 0);
    assert_eq!(consumer.call(207, &[("groupName", "h")]).await.code, 0);
    for field in ["cleanOffset", "removeOffset"] {
        assert_eq!(consumer.commit("T", "1", "2").await, 0);
        assert_eq!(consumer.call(207, &[("groupName", "g"), (field, "true")]).await.code, 0);
        // A 5.x proxy asks so before a group exists.
        assert_contains(&consumer.show(352, &[("group", "g")]).await, &[r#""retryMaxTimes":16"#]);
        assert!(!consumer.show(201, &[]).await.contains(r#""groupName":"g""#));
        assert_eq!(consumer.show(208, &[("consumerGroup", "g")]).await, nobody, "{field}");
    }
    assert_eq!(consumer.call(352, &[("group", "no name")]).await.code, 26);
    assert_eq!(other.progress("T", "1").await, "1", "nobody has asked to remove this offset");

    let shown = consumer.show(28, &[]).await;
    let table: serde_json::Value = serde_json::from_str(&shown).unwrap();
    let keys = "brokerVersionDesc putTps getTransferedTps getTransferredTps \
                sendThreadPoolQueueSize sendThreadPoolQueueHeadWaitTimeMills \
                pullThreadPoolQueueSize pullThreadPoolQueueHeadWaitTimeMills \
                pageCacheLockTimeMills earliestMessageTimeStamp commitLogDiskRatio brokerActive \
                msgPutTotalYesterdayMorning msgGetTotalTodayNow";
    for key in keys.split(' ') {
        assert!(table["table"][key].is_string(), "{key} in {shown}");
    }
    assert_eq!(table["table"]["msgPutTotalTodayNow"], "3");
}

#[tokio::test]
async fn metrics_have_rocketmq_s_names() {
    let stage = Stage::start(&["--metrics-listen=127.0.0.1:0", "--lease-ttl=60s"]).await;
    stage.producer().store("T", 0, &["a", "bcd"]).await;
    let consumer = stage.consumer(&["T"]).await;
    assert_eq!(consumer.pull("T", 0, 0).await.messages.len(), 2);
    assert_eq!(consumer.commit("T", "0", "1").await, 0);
    let scrape = || http::get(stage.broker.metrics_addr().unwrap(), "/metrics", SOON);
    let answer = scrape().await.unwrap();
    let said = answer.text();
    let labels = r#"cluster="DefaultCluster",node_type="broker",node_id="broker-a""#;
    for (name, further_labels, value) in [
        ("messages_in_total", r#",topic="T",is_system="false""#, 2),
        ("throughput_in_total", r#",topic="T",is_system="false""#, 4),
        ("messages_out_total", r#",topic="T",consumer_group="g",is_retry="false""#, 2),
        ("consumer_lag_messages", r#",topic="T",consumer_group="g""#, 1),
        ("consumer_connections", r#",consumer_group="g""#, 1),
        ("processor_watermark", r#",processor="held_pull""#, 0),
        ("processor_watermark", r#",processor="pull""#, 0),
        ("broker_permission", "", 6),
        ("broker_registered", "", 1),
        ("storage_refusing", "", 0),
        ("consumer_group_number", "", 1),
    ] {
        assert_contains(&said, &[&format!("rocketmq_{name}{{{labels}{further_labels}}} {value}")]);
    }
    assert!(said.contains("rocketmq_storage_size{") && answer.status == 200, "{said}");
    // This comes after the check of the reads under way, because the broker reads a delayed message in the background.
    stage.producer().store_delayed("T", 0, "18", "counted when it is delivered").await;
    let said = scrape().await.unwrap().text();
    for rest in [r#""T",is_system="false"} 2"#, r#""SCHEDULE_TOPIC_XXXX",is_system="true"} 1"#] {
        assert_contains(&said, &[&format!("rocketmq_messages_in_total{{{labels},topic={rest}")]);
    }
    // Counters are removed with their group (207), and with their topic (215).
    for (code, name, left) in [(207, ("groupName", "g"), 2), (215, ("topic", "T"), 0)] {
        assert_eq!(consumer.call(code, &[name]).await.code, 0);
        let counter = format!(r#"_total{{{labels},topic="T""#);
        assert_eq!(scrape().await.unwrap().text().matches(&counter).count(), left);
    }
    assert!(stage.broker.shutdown().await.is_clean());
}
