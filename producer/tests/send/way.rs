//! The path of a message: what arrives, what is retried elsewhere, and how each outcome is reported.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use signpost_producer::{
    Cause, Compression, Message, Producer, ProducerConfig, SendError, SendStatus,
};
use signpost_remoting::message::properties;
use signpost_testkit::name_cluster::FakeCluster;
use signpost_testkit::wait::{PATIENCE, until_true};

use crate::broker::Mode;
use crate::{config, message, stage, stage_with};

#[tokio::test]
async fn a_message_arrives_as_it_was_sent() {
    let stage = stage(1, config()).await;
    let message = message("hello").with_tag("TagA").with_key("k1").with_property("mine", "1");
    let sent = stage.producer.send(&Message { flag: 9, ..message }).await.unwrap();
    assert_eq!((sent.status, sent.attempts, sent.queue_offset), (SendStatus::Ok, 1, 0));
    assert_eq!(sent.queue.broker_name, "b0");
    let stored = &stage.brokers[0].stored()[0];
    assert_eq!((stored.code, stored.body.as_slice(), stored.oneway), (310, &b"hello"[..], false));
    let header = &stored.header;
    assert_eq!((header.topic.as_str(), header.default_topic.as_str()), ("t", "TBW102"));
    assert_eq!((header.default_topic_queue_nums, header.flag, header.sys_flag), (4, 9, 0));
    assert_eq!(header.queue_id, i32::try_from(sent.queue.queue_id).unwrap());
    assert_eq!(header.broker_name.as_deref(), Some("b0"));
    let property = |name| properties::get(&header.properties, name);
    assert_eq!(property("UNIQ_KEY"), Some(sent.message_id.as_str()));
    assert_eq!((property("TAGS"), property("KEYS")), (Some("TagA"), Some("k1")));
    assert_eq!((property("WAIT"), property("mine")), (Some("true"), Some("1")));
    assert_eq!(sent.message_id.len(), 32);
}

#[tokio::test]
async fn sends_go_round_over_all_queues_and_ids_are_unique() {
    let stage = stage(3, config()).await;
    let mut ids = BTreeSet::new();
    let mut queues = BTreeSet::new();
    for n in 0..12 {
        let sent = stage.send(n).await.unwrap();
        queues.insert(sent.queue);
        ids.insert(sent.message_id);
    }
    assert_eq!((queues.len(), ids.len()), (12, 12));
    let at_once = join_all((0..200).map(|n| stage.send(n))).await;
    ids.extend(at_once.into_iter().map(|sent| sent.unwrap().message_id));
    assert_eq!(ids.len(), 212);
}

#[tokio::test]
async fn another_broker_is_tried_after_each_failure_that_calls_for_it() {
    let retried = [1, 2, 14, 16, 17, 204, 205, 215, 1500];
    for mode in retried.map(Mode::Answers).into_iter().chain([Mode::Hung, Mode::Mute]) {
        let stage = stage_with(&[mode, Mode::Up], config()).await;
        for n in 0..8 {
            let sent = stage.send(n).await;
            let sent = sent.unwrap_or_else(|error| panic!("{mode:?}: {error}"));
            assert_eq!(sent.queue.broker_name, "b1", "{mode:?}");
            assert!(sent.attempts <= 2, "{mode:?}: the failed broker is not tried again");
        }
        assert!(stage.brokers[0].seen() > 0, "{mode:?}");
    }
}

#[tokio::test]
async fn an_outcome_that_is_not_known_says_so_even_when_a_later_attempt_surely_failed() {
    for (first, second) in [(Mode::Hung, Mode::Answers(14)), (Mode::Mute, Mode::Answers(13))] {
        // The brokers are tried in either order. A send is unknown exactly if it has tried `b0`, which may have stored it.
        let stage = stage_with(&[first, second], config()).await;
        let mut unknown = 0;
        for sent in join_all((0..8).map(|n| stage.send(n))).await {
            let error = sent.unwrap_err();
            let touched = error.attempts().iter().any(|a| a.queue.broker_name == "b0");
            assert_eq!(!error.is_definite(), touched, "{error:?}");
            unknown += usize::from(touched);
        }
        assert!(unknown > 0);
    }
    for mode in [Mode::Answers(1), Mode::Answers(4711), Mode::Bare] {
        let stage = stage_with(&[mode], config()).await;
        let error = stage.send("x").await.unwrap_err();
        std::assert_matches!(error, SendError::Unknown { .. }, "{mode:?}: {error}");
        if mode == Mode::Bare {
            assert_eq!(stage.brokers[0].stored().len(), 1, "it was stored: not sent again");
        }
    }
}

#[tokio::test]
async fn without_retries_of_unknown_outcomes_the_first_attempt_has_all_the_time() {
    let (send_timeout, attempt_timeout) = (PATIENCE, Duration::from_millis(100));
    let config = ProducerConfig { retry_unknown: false, send_timeout, attempt_timeout, ..config() };
    let stage = stage_with(&[Mode::Slow], config).await;
    let answer = async {
        until_true("it is stored", || !stage.brokers[0].stored().is_empty()).await;
        tokio::time::sleep(2 * attempt_timeout).await;
        stage.brokers[0].set(Mode::Up);
    };
    tokio::join!(stage.send("x"), answer).0.expect("sent");
}

#[tokio::test]
async fn without_retries_of_unknown_outcomes_nothing_is_stored_twice() {
    let config = ProducerConfig { retry_unknown: false, ..config() };
    let stage = stage_with(&[Mode::Mute, Mode::Up], config).await;
    let mut unknown = 0;
    for n in 0..8 {
        match stage.send(n).await {
            Ok(sent) => assert_eq!(sent.queue.broker_name, "b1"),
            Err(SendError::Unknown { .. }) => unknown += 1,
            Err(failed) => panic!("{failed}"),
        }
    }
    assert!(unknown > 0);
    let stored = |n: usize| stage.brokers[n].stored();
    let bodies: Vec<_> = stored(0).into_iter().chain(stored(1)).map(|s| s.body).collect();
    assert_eq!((bodies.len(), bodies.iter().collect::<BTreeSet<_>>().len()), (8, 8));
}

#[tokio::test]
async fn statuses_of_stored_messages_are_told() {
    for (code, status) in [
        (10, SendStatus::FlushDiskTimeout),
        (11, SendStatus::SlaveNotAvailable),
        (12, SendStatus::FlushSlaveTimeout),
    ] {
        let stage = stage_with(&[Mode::StoresAndAnswers(code); 2], config()).await;
        let sent = stage.send("x").await.unwrap();
        assert_eq!((sent.status, sent.attempts), (status, 1));
    }
}

#[tokio::test]
async fn a_send_ends_at_its_deadline_if_all_brokers_hang() {
    let short =
        ProducerConfig { send_timeout: Duration::from_millis(500), retries: 100, ..config() };
    let stage = stage_with(&[Mode::Hung, Mode::Hung], short).await;
    let started = Instant::now();
    let error = stage.send("x").await.unwrap_err();
    assert!(!error.is_definite() && error.attempts().len() == 1, "{error:?}");
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    let error = stage.producer.send_batch(&[message("a"), message("b")]).await.unwrap_err();
    assert!(!error.is_definite(), "{error}");
    let pending = stage.producer.send_async(&message("a")).await.unwrap();
    assert!(!pending.await.unwrap_err().is_definite());
}

#[tokio::test]
async fn oneway_asks_for_no_answer() {
    let stage = stage(1, config()).await;
    stage.producer.send_oneway(&message("x")).await.unwrap();
    until_true("it is stored", || !stage.brokers[0].stored().is_empty()).await;
    assert!(stage.brokers[0].stored()[0].oneway);
}

#[tokio::test]
async fn refuses_what_cannot_work() {
    let names = FakeCluster::new(1);
    let client = names.client(signpost_client::Options::default());
    let started = |config| Producer::start(&client, config).map(|_| ()).map_err(|e| e.field);
    let base = ProducerConfig::default;
    for group in ["", "a b", "DEFAULT_PRODUCER", &"x".repeat(121)] {
        assert_eq!(started(ProducerConfig { group: group.into(), ..base() }), Err("group"));
    }
    let (zero, timeouts) = (Duration::ZERO, "send_timeout, attempt_timeout");
    let compression = base().compression.map(|how| Compression { level: 10, ..how });
    for (field, config) in [
        ("max_in_flight", ProducerConfig { max_in_flight: 0, ..base() }),
        ("max_in_flight_bytes", ProducerConfig { max_in_flight_bytes: 0, ..base() }),
        ("default_topic", ProducerConfig { default_topic: String::new(), ..base() }),
        ("default_topic", ProducerConfig { default_topic: "a b".into(), ..base() }),
        ("default_topic_queue_nums", ProducerConfig { default_topic_queue_nums: 0, ..base() }),
        (timeouts, ProducerConfig { send_timeout: zero, ..base() }),
        (timeouts, ProducerConfig { attempt_timeout: zero, ..base() }),
        ("heartbeat_interval", ProducerConfig { heartbeat_interval: zero, ..base() }),
        ("compression", ProducerConfig { compression, ..base() }),
    ] {
        assert_eq!(started(config), Err(field));
    }
    let producer = Producer::start(&client, base()).unwrap();
    let error = producer.send(&Message::new("bad topic", "x")).await.unwrap_err();
    assert!(matches!(error.cause(), Cause::Invalid(_)) && error.is_definite());
    assert!(names.state().log.is_empty(), "nothing was asked for it");
}
