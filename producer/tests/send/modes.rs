//! Async, batch, ordered, delayed and compressed sends.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use signpost_producer::{
    ByKey, Cause, Codec, Compression, Message, MessageQueue, ProducerConfig, TopicQueues,
    decompress,
};
use signpost_remoting::message::{batch, properties};
use signpost_testkit::wait::{PATIENCE, until_true};
use tokio::time::timeout;

use crate::broker::Mode;
use crate::{config, message, stage, stage_with};

#[tokio::test]
async fn an_async_send_goes_on_whether_or_not_it_is_awaited() {
    let stage = stage(1, config()).await;
    let pending = stage.producer.send_async(&message("awaited")).await.unwrap();
    assert_eq!(pending.await.unwrap().queue_offset, 0);
    drop(stage.producer.send_async(&message("dropped")).await.unwrap());
    until_true("both are stored", || stage.brokers[0].stored().len() == 2).await;
    let error = stage.producer.send_async(&Message::new("bad topic", "x")).await.unwrap_err();
    std::assert_matches!(error.cause(), Cause::Invalid(_), "told before it begins: {error}");
}

#[tokio::test]
async fn async_sends_are_bounded_by_count_and_by_bytes() {
    for (max_in_flight, max_in_flight_bytes) in [(2, 1 << 20), (100, 10)] {
        let bounds = ProducerConfig { max_in_flight, max_in_flight_bytes, ..config() };
        let stage = stage_with(&[Mode::Slow], bounds).await;
        stage.producer.queues("t").await.unwrap();
        let first = stage.producer.send_async(&message("12345")).await.unwrap();
        let second = stage.producer.send_async(&message("12345")).await.unwrap();
        let one_more = message("1");
        let mut third = pin!(stage.producer.send_async(&one_more));
        timeout(Duration::from_millis(100), &mut third).await.expect_err("there is no room");
        stage.brokers[0].set(Mode::Up);
        for pending in [first, second, third.await.expect("there is room again")] {
            pending.await.expect("sent");
        }
        stage.send("12345678901").await.expect("the largest still goes, alone");
    }
}

/// Otherwise an overloaded producer would report every outcome as unknown, and blame healthy brokers.
#[tokio::test]
async fn a_send_that_would_get_its_turn_just_before_its_deadline_surely_fails() {
    let stage = stage_with(&[Mode::Hung], ProducerConfig { max_in_flight: 1, ..config() }).await;
    let begun = std::time::Instant::now();
    let _first = stage.producer.send_async(&message("first")).await.unwrap();
    tokio::time::sleep(Duration::from_millis(20)).await;
    let has_stalled = begun.elapsed() > Duration::from_millis(200);
    assert!(stage.send("second").await.unwrap_err().is_definite() || has_stalled);
}

#[tokio::test]
async fn closing_waits_for_what_is_under_way_and_refuses_the_rest() {
    let stage = stage_with(&[Mode::Slow], config()).await;
    stage.producer.queues("t").await.unwrap();
    let pending = stage.producer.send_async(&message("x")).await.unwrap();
    until_true("it is under way", || stage.brokers[0].seen() == 1).await;
    let release = async { stage.brokers[0].set(Mode::Up) };
    let (sent, (), ()) = tokio::join!(pending, stage.producer.close(), release);
    sent.expect("not cut off");
    let error = stage.send("late").await.unwrap_err();
    assert!(matches!(error.cause(), Cause::Closed) && error.is_definite(), "{error}");
}

#[tokio::test]
async fn closing_does_not_wait_for_ever_for_a_send_that_nobody_polls() {
    let send_timeout = Duration::from_millis(200);
    let stage = stage_with(&[Mode::Slow], ProducerConfig { send_timeout, ..config() }).await;
    let mut send = pin!(stage.send("x"));
    assert!(futures_util::FutureExt::now_or_never(&mut send).is_none());
    timeout(PATIENCE, stage.producer.close()).await.expect("the send's time is up");
}

#[tokio::test]
async fn a_batch_is_one_request_to_one_queue_and_each_message_has_its_own_outcome() {
    let stage = stage(2, config()).await;
    let flagged = Message { flag: 7, ..message("b333") };
    let messages = [message("b1").with_tag("A"), message("b22").with_key("k"), flagged];
    let sent = stage.producer.send_batch(&messages).await.unwrap();
    assert_eq!(sent.iter().map(|sent| sent.queue_offset).collect::<Vec<_>>(), [0, 1, 2]);
    let ids: BTreeSet<_> = sent.iter().map(|sent| &sent.message_id).collect();
    let offset_ids: BTreeSet<_> = sent.iter().map(|sent| &sent.offset_message_id).collect();
    assert_eq!((ids.len(), offset_ids.len()), (3, 3));
    assert!(sent.iter().all(|each| each.queue == sent[0].queue));
    let stored: Vec<_> = stage.brokers.iter().flat_map(|broker| broker.stored()).collect();
    let [stored] = &stored[..] else { panic!("one request: {stored:?}") };
    assert_eq!((stored.code, stored.header.batch, stored.header.sys_flag), (320, true, 0));
    assert_eq!(properties::get(&stored.header.properties, "UNIQ_KEY"), None, "of its own messages");
    let entries = batch::decode(stored.body.clone().into(), 9).unwrap();
    let own = |at: usize, name| properties::get(&entries[at].properties, name);
    assert_eq!(own(2, "UNIQ_KEY"), Some(sent[2].message_id.as_str()));
    assert_eq!((own(0, "TAGS"), own(1, "TAGS"), own(1, "KEYS")), (Some("A"), None, Some("k")));
    assert_eq!((entries[1].flag, entries[2].flag, &entries[2].body[..]), (0, 7, &b"b333"[..]));

    let large: Vec<_> = (0..3).map(|_| message(&"x".repeat(5000))).collect();
    let pending = stage.producer.send_batch_async(&large).await.unwrap();
    assert_eq!(pending.await.unwrap().len(), 3);
    let all = stage.brokers.iter().flat_map(|broker| broker.stored());
    assert!(all.clone().all(|stored| stored.header.sys_flag == 0), "batches are never compressed");
}

#[tokio::test]
async fn what_has_an_order_key_stays_in_one_queue() {
    let stage = stage(3, config()).await;
    let mut queues = BTreeSet::new();
    for key in ["a", "b", "c", "d", "e"] {
        let mut own = BTreeSet::new();
        for n in 0..4 {
            let message = message(&n.to_string()).with_order_key(key);
            own.insert(stage.producer.send(&message).await.unwrap().queue);
            let selected = stage.producer.send_to(&message, &ByKey(key)).await.unwrap();
            own.insert(selected.queue);
            let pending = stage.producer.send_async_to(&message, &ByKey(key)).await.unwrap();
            own.insert(pending.await.unwrap().queue);
        }
        assert_eq!(own.len(), 1, "{key}: {own:?}");
        queues.extend(own);
    }
    assert_eq!(queues.len(), 5, "keys spread");
    let stored = stage.brokers.iter().flat_map(|broker| broker.stored()).next().unwrap();
    assert!(properties::get(&stored.header.properties, "__SHARDINGKEY").is_some());
}

#[tokio::test]
async fn an_ordered_send_is_not_retried_on_another_queue() {
    let stage = stage(2, config()).await;
    let queue = MessageQueue { topic: "t".into(), broker_name: "b0".into(), queue_id: 3 };
    stage.producer.send_to(&message("x"), &queue).await.unwrap();
    stage.brokers[0].set(Mode::Answers(14));
    let error = stage.producer.send_to(&message("x"), &queue).await.unwrap_err();
    assert_eq!(error.attempts().len(), 1, "sync: once, {error:?}");
    stage.brokers[0].set(Mode::Hung);
    let pending = stage.producer.send_async_to(&message("x"), &queue).await.unwrap();
    let error = pending.await.unwrap_err();
    assert_eq!(error.attempts().len(), 3, "async: again, {error:?}");
    assert!(error.attempts().iter().all(|attempt| attempt.queue == queue), "{error:?}");
    assert_eq!(stage.brokers[1].seen(), 0, "never elsewhere");

    let of_other_topic = MessageQueue { topic: "u".into(), ..queue.clone() };
    for absent in [of_other_topic, MessageQueue { queue_id: 4, ..queue }] {
        let error = stage.producer.send_to(&message("x"), &absent).await.unwrap_err();
        std::assert_matches!(error.cause(), Cause::NotSelected { .. }, "{error}");
        assert!(error.is_definite(), "{error}");
    }
    let last = |_: &Message, queues: &TopicQueues| queues.len().checked_sub(1);
    let sent = stage.producer.send_to(&message("x"), &last).await.unwrap();
    assert_eq!((sent.queue.broker_name.as_str(), sent.queue.queue_id), ("b1", 3));
    assert_eq!(stage.producer.send_to(&message("x"), &sent.queue).await.unwrap().queue, sent.queue);
}

#[tokio::test]
async fn bodies_from_four_kib_on_arrive_compressed_unless_that_is_off() {
    let body = "a body that repeats itself; ".repeat(8000);
    for (codec, sys_flag, magic) in [
        (Codec::Zlib, 0x301, &[0x78][..]),
        (Codec::Lz4, 0x101, &[0x04, 0x22, 0x4D, 0x18]),
        (Codec::Zstd, 0x201, &[0x28, 0xB5, 0x2F, 0xFD]),
    ] {
        let compression = Some(Compression { codec, ..Compression::default() });
        let stage = stage(1, ProducerConfig { compression, ..config() }).await;
        for bytes in [4095, 4096, body.len()] {
            stage.send(&body[..bytes]).await.unwrap();
        }
        let stored = stage.brokers[0].stored();
        let flags: Vec<_> = stored.iter().map(|stored| stored.header.sys_flag).collect();
        assert_eq!(flags, [0, sys_flag, sys_flag]);
        assert!(stored[2].body.len() < body.len() / 10 && stored[2].body.starts_with(magic));
        let plain = decompress(sys_flag, &stored[2].body.clone().into(), 1 << 20).unwrap();
        assert_eq!(plain, body.as_bytes());
    }
    let stage = stage(1, ProducerConfig { compression: None, ..config() }).await;
    stage.send(&body).await.unwrap();
    assert_eq!(stage.brokers[0].stored()[0].body, body.as_bytes());
}
