//! Sends over TCP: stored as they should be, refused as they should be, there after a crash.

use std::collections::BTreeSet;

use signpost_broker::Broker;
use signpost_remoting::message::properties;
use signpost_remoting::send::{SendHeader, SendResponse};
use signpost_remoting::{HeaderKind, RemotingCommand, response};
use signpost_testkit::assert_contains;
use signpost_testkit::requests::{frames, oneway, send};

use crate::support::{Stage, batch_of, command, header, header_with, soon};

#[tokio::test]
async fn a_batch_may_come_with_the_code_of_a_single_message() {
    let stage = Stage::start(&[]).await;
    let header = SendHeader { batch: true, ..header("T", 0) };
    for code in [10, 310] {
        let request = command(code, &header, batch_of(&[("one", ""), ("two", "")]));
        assert_eq!(stage.producer().ask(request).await.code, 0);
    }
    let pulled = stage.consumer(&["T"]).await.pull("T", 0, 0).await;
    assert_eq!(pulled.bodies(), ["one", "two", "one", "two"]);
    let compressed =
        command(10, &SendHeader { sys_flag: 1, ..header }, &b"x\x9c\x03\0\0\0\0\x01"[..]);
    let remark = stage.producer().ask(compressed).await.remark.unwrap();
    assert!(remark.contains("compressed as a whole"), "{remark}");
}

#[tokio::test]
async fn all_three_codes_are_stored_as_they_were_sent() {
    let stage = Stage::start(&[]).await;
    let producer = stage.producer();
    let (mut answers, single) = (Vec::new(), header_with("T", 2, "CLUSTER", "is replaced"));
    for (code, kind) in [(10, HeaderKind::Json), (310, HeaderKind::Json), (310, HeaderKind::Binary)]
    {
        let command = RemotingCommand { header: kind, ..command(code, &single, "hello") };
        let answer = producer.ask(command).await;
        assert_eq!((answer.code, answer.header, &answer.remark), (0, kind, &None), "{answer:?}");
        answers.push(SendResponse::from_ext(&answer.ext).unwrap());
    }
    let batch = batch_of(&[("one", "TAGS\u{1}A"), ("two", "")]);
    let answer = producer.ask(command(320, &header("T", 2), batch)).await;
    let batched = SendResponse::from_ext(&answer.ext).unwrap();
    assert_eq!((batched.queue_id, batched.queue_offset), (2, 3));
    let address = stage.broker.addr();

    let all = stage.stop().await;
    assert_eq!(all.len(), 5);
    for (offset, (message, answer)) in all.iter().zip(&answers).enumerate() {
        assert_eq!((message.queue_offset, answer.queue_offset), (offset as i64, offset as i64));
        assert_eq!((message.body.as_ref(), message.flag), (&b"hello"[..], 5));
        assert_eq!((message.born_timestamp_ms, message.store_host), (1_700_000_000_000, address));
        assert_eq!(answer.message_id, message.offset_id());
        assert_eq!(answer.transaction_id.as_deref(), Some("ID1"));
        let text: Vec<_> = properties::iter(&message.properties).collect();
        let ours =
            [("CLUSTER", "DefaultCluster"), ("MSG_REGION", "DefaultRegion"), ("TRACE_ON", "true")];
        assert_eq!(text, [&[("UNIQ_KEY", "ID1"), ("TAGS", "TagA")], &ours[..]].concat());
    }
    let ids = format!("{},{}", all[3].offset_id(), all[4].offset_id());
    assert_eq!(batched.message_id, ids);
    assert_eq!((all[3].property("TAGS"), all[4].property("TAGS")), (Some("A"), None));
    assert_eq!((&all[4].body[..], all[4].queue_offset), (&b"two"[..], 4));
}

#[tokio::test]
async fn a_one_way_send_is_stored_though_its_sender_hangs_up_at_once() {
    use tokio::io::AsyncWriteExt as _;
    let stage = Stage::start(&[]).await;
    let request = oneway(command(10, &header("New", 0), "first"));
    let mut stream = tokio::net::TcpStream::connect(stage.broker.addr()).await.unwrap();
    stream.write_all(&frames(&[request])).await.unwrap();
    drop(stream);
    // The send waits until its topic is in the routes. A stop before that would take it out of them.
    stage.names.until("topic created", |tables| tables.topics().contains_key("New")).await;
    stage.consumer(&["New"]).await.first("New", 0, 0).await;
    let bodies: Vec<_> = stage.stop().await.into_iter().map(|message| message.body).collect();
    assert_eq!(bodies, ["first"]);
}

#[tokio::test]
async fn refusals() {
    let stage = Stage::start(&[]).await;
    let read_only = r#"{"queueDatas":[{"brokerName":"broker-a","perm":4,"readQueueNums":4,"writeQueueNums":4}]}"#;
    stage.names.set_route("ReadOnly", read_only);
    let producer = stage.producer();
    let with = |key, value: &str| header_with("T", 0, key, value);
    let no_default = SendHeader { default_topic: String::new(), ..header("Unknown", 0) };
    let wrapped = SendHeader { sys_flag: 0xC0, ..header("T", 0) };
    let prepared = SendHeader { sys_flag: 0x4, ..header("T", 0) };
    let batch = |topic, text| command(320, &header(topic, 0), batch_of(&[("x", text)]));
    for (what, sent, code) in [
        ("prepared", send(&prepared, "x"), response::NO_PERMISSION),
        ("batch of retries", batch("%RETRY%g", ""), response::MESSAGE_ILLEGAL),
        ("delayed batch", batch("T", "DELAY\u{1}1\u{2}"), response::MESSAGE_ILLEGAL),
        ("wrapped", send(&wrapped, "x"), response::MESSAGE_ILLEGAL),
        ("queue", send(&header("T", 4), "x"), response::SYSTEM_ERROR),
        ("name", send(&header("a b", 0), "x"), response::SYSTEM_ERROR),
        ("long name", send(&header(&"t".repeat(128), 0), "x"), response::SYSTEM_ERROR),
        ("forbidden", command(10, &header("SELF_TEST_TOPIC", 0), "x"), response::NO_PERMISSION),
        ("marks", command(10, &header("SYS_COMMIT_MARK", 0), "x"), response::NO_PERMISSION),
        ("unknown", send(&no_default, "x"), response::TOPIC_NOT_EXIST),
        ("read only", send(&header("ReadOnly", 0), "x"), response::NO_PERMISSION),
        ("size", send(&header("T", 0), vec![0; 20_000]), response::MESSAGE_ILLEGAL),
        ("properties", send(&with("K", &"v".repeat(32_700)), "x"), response::MESSAGE_ILLEGAL),
        ("timer", send(&with("TIMER_DELAY_SEC", "3"), "x"), response::MESSAGE_ILLEGAL),
        ("transaction", send(&with("TRAN_MSG", "true"), "x"), response::NO_PERMISSION),
        ("request", send(&with("REPLY_TO_CLIENT", "c"), "x"), response::MESSAGE_ILLEGAL),
        ("reply", command(325, &header("T", 0), "x"), response::REQUEST_CODE_NOT_SUPPORTED),
        ("batch", command(320, &header("T", 0), "junk"), response::MESSAGE_ILLEGAL),
        ("empty batch", command(320, &header("T", 0), ""), response::MESSAGE_ILLEGAL),
        ("no header", RemotingCommand::request(310), response::SYSTEM_ERROR),
        ("pop", RemotingCommand::request(200_050), response::REQUEST_CODE_NOT_SUPPORTED),
        ("nonsense", RemotingCommand::request(-9), response::REQUEST_CODE_NOT_SUPPORTED),
    ] {
        let answer = producer.ask(sent).await;
        assert_eq!(answer.code, code, "{what}: {answer:?}");
        assert!(answer.remark.is_some(), "{what}");
    }
    assert!(stage.stop().await.is_empty());
}

#[tokio::test]
async fn a_sender_that_leaves_the_queue_to_the_broker_reaches_all_of_them() {
    let stage = Stage::start(&[]).await;
    let producer = stage.producer();
    let mut queues = BTreeSet::new();
    for _ in 0..4 {
        let answer = producer.send("T", -1, "x").await;
        queues.insert(SendResponse::from_ext(&answer.ext).unwrap().queue_id);
    }
    assert_eq!(queues, BTreeSet::from([0, 1, 2, 3]));
}

#[tokio::test]
async fn a_directory_in_use_is_refused_with_the_reason() {
    let stage = Stage::start(&[]).await;
    let error = Broker::start(stage.config.clone()).await.err().unwrap().to_string();
    assert!(error.contains("in use by another broker process"), "{error}");
}

/// A delay that the broker cannot honour is refused, not ignored.
#[tokio::test]
async fn a_delay_that_is_no_number_is_refused_on_all_ways_in() {
    let stage = Stage::start(&[]).await;
    let producer = stage.producer();
    for asked in ["4x-flags\u{1}0", "3 ", "3.0", "30s", " ", "x", "99999999999"] {
        let text = format!("DELAY\u{1}{asked}\u{2}");
        for (code, topic, body) in [
            (10, "T", "x".into()),
            (310, "T", "x".into()),
            (310, "%RETRY%g", "x".into()),
            (320, "T", batch_of(&[("x", &text)])),
        ] {
            let mut header = header(topic, 0);
            if code != 320 {
                header.properties.push_str(&text);
            }
            let answer = producer.ask(command(code, &header, body)).await;
            let case = format!("{code} {topic} {asked:?}: {answer:?}");
            assert_eq!(answer.code, response::MESSAGE_ILLEGAL, "{case}");
            assert!(answer.remark.unwrap().contains("no delay level"), "{case}");
        }
    }
    assert!(stage.stop().await.is_empty());
}

#[tokio::test]
async fn of_the_requests_for_a_broker_of_another_name_only_sends_are_served() {
    let stage = Stage::with_messages("T", 0, &["kept"]).await;
    let client = stage.consumer(&["T"]).await;
    let header = SendHeader { broker_name: Some("broker-b".to_owned()), ..header("U", 0) };
    for code in [10, 310] {
        assert_eq!(client.ask(command(code, &header, "x")).await.code, 0);
    }
    let fields = |name| [("topic", "T"), ("queueId", "0"), ("consumerGroup", "g"), ("bname", name)];
    let others = async {
        for name in ["broker-a", ""] {
            assert_eq!(client.call(14, &fields(name)).await.code, 0);
        }
        for code in [11, 15, 17, 30, 36, 215] {
            let answer = client.call(code, &fields("broker-b")).await;
            assert_eq!(answer.code, response::SERVICE_NOT_AVAILABLE, "{code}");
        }
    };
    let misdirected = fields("broker-b");
    tokio::select! {
        biased;
        answer = client.call(14, &misdirected) => panic!("it must stay unanswered: {answer:?}"),
        () = others => {}
    }
    assert_eq!(client.pull("T", 0, 0).await.bodies(), ["kept"]);
}

/// The open segment could still be written, but the next start would not find it.
#[tokio::test]
async fn a_broker_whose_log_was_removed_or_replaced_stops() {
    const SEGMENT: &str = "commitlog/00000000000000000000";
    for is_replaced in [false, true] {
        let mut stage = Stage::with_messages("T", 0, &["lost"]).await;
        let [segment, copy] = [SEGMENT, "copy"].map(|name| stage.config.data_dir.join(name));
        std::fs::copy(&segment, &copy).unwrap();
        let (from, to) = if is_replaced { (copy, segment) } else { (segment, copy) };
        std::fs::rename(from, to).unwrap();
        let producer = stage.producer();
        soon("a send fails", async || producer.try_ask(send(&header("T", 0), "x")).await.is_err())
            .await;
        assert_contains(&stage.broker.ended().await.to_string(), &[SEGMENT, "was removed"]);
    }
}
