//! Retries by mode, statuses, and brokers that are avoided for a while.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use signpost_producer::{Cause, Detector, FaultAvoidance, ProducerConfig, SendStatus};
use signpost_remoting::{RemotingCommand, request};
use signpost_testkit::pipes::Wire;
use signpost_testkit::wait::until_true;
use tokio::time::{Instant, sleep};

use crate::broker::Mode;
use crate::{Stage, config, message, stage, stage_with};

#[tokio::test]
async fn an_async_send_is_retried_after_no_answer_and_not_after_an_error() {
    let cases = [(2, Mode::Answers(14), 1), (2, Mode::Mute, 3), (0, Mode::Mute, 1)];
    for (async_retries, mode, attempts) in cases {
        let stage = stage_with(&[mode; 4], ProducerConfig { async_retries, ..config() }).await;
        let error = stage.producer.send_async(&message("x")).await.unwrap().await.unwrap_err();
        assert_eq!(error.attempts().len(), attempts, "{mode:?}: {error:?}");
    }
}

#[tokio::test]
async fn the_code_of_a_refusal_decides_whether_two_other_brokers_are_tried() {
    let chosen = || ProducerConfig { retry_codes: [13].into(), ..config() };
    let by_default = [(config(), 3, 1), (config(), 13, 1), (config(), 29, 1), (config(), 14, 3)];
    let by_choice = [(chosen(), 13, 3), (chosen(), 14, 1)];
    for (config, code, attempts) in by_default.into_iter().chain(by_choice) {
        let stage = stage_with(&[Mode::Answers(code); 4], config).await;
        let error = stage.send("x").await.unwrap_err();
        assert!(error.is_definite(), "{error}");
        std::assert_matches!(error.cause(), Cause::Broker { code: answered, .. } if *answered == code);
        let tried: BTreeSet<_> = error.attempts().iter().map(|a| &a.queue.broker_name).collect();
        assert_eq!((error.attempts().len(), tried.len()), (attempts, attempts), "{error:?}");
    }
}

#[tokio::test]
async fn what_is_stored_less_safely_is_sent_again_only_if_wished() {
    let again = ProducerConfig { retry_not_store_ok: true, ..config() };
    let stage = stage_with(&[Mode::StoresAndAnswers(10), Mode::Up], again).await;
    for _ in 0..4 {
        let sent = stage.send("x").await.unwrap();
        assert_eq!((sent.status, sent.queue.broker_name.as_str()), (SendStatus::Ok, "b1"));
    }
    assert!(!stage.brokers[0].stored().is_empty(), "it was tried there first");
    // A send that `b0` has stored less safely still succeeds when `b1` does no better.
    for second in [Mode::StoresAndAnswers(11), Mode::Answers(13), Mode::Answers(14)] {
        stage.brokers[1].set(second);
        let mut stored = 0;
        for _ in 0..8 {
            stored += usize::from(stage.send("x").await.is_ok());
        }
        assert!(stored > 0, "{second:?}");
    }
}

#[tokio::test]
async fn endless_retries_of_what_is_stored_less_safely_pause() {
    let config = ProducerConfig { retry_not_store_ok: true, retries: u32::MAX, ..config() };
    let stage = stage_with(&[Mode::StoresAndAnswers(11)], config).await;
    assert_ne!(stage.send("x").await.unwrap().status, SendStatus::Ok);
    let copies = stage.brokers[0].stored().len();
    assert!((3..=303).contains(&copies), "{copies} copies in 3 s");
}

#[tokio::test]
async fn an_ordered_message_that_is_stored_less_safely_is_not_stored_again() {
    let again = ProducerConfig { retry_not_store_ok: true, ..config() };
    let stage = stage_with(&[Mode::StoresAndAnswers(10)], again).await;
    let ordered = message("x").with_order_key("key");
    let sent = stage.producer.send_async(&ordered).await.unwrap().await.unwrap();
    assert_ne!(sent.status, SendStatus::Ok);
    assert_eq!(stage.brokers[0].stored().len(), 1);
}

#[tokio::test]
async fn a_one_way_send_is_tried_once() {
    let mut config = config();
    config.brokers.dial = Arc::new(|_| Box::pin(async { Err(std::io::Error::other("refused")) }));
    let stage = stage(1, config).await;
    let error = stage.producer.send_oneway(&message("x")).await.unwrap_err();
    assert!(error.is_definite() && error.attempts().len() == 1, "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_send_that_is_refused_until_the_deadline_is_a_definite_failure_with_the_reason() {
    let mut config = ProducerConfig { retries: 100, ..ProducerConfig::default() };
    // This broker needs no socket, so time can be paused. Its third refusal comes 150 ms before the deadline.
    config.brokers.dial = Arc::new(|address| {
        let (near, far) = tokio::io::duplex(4096);
        let mut wire = Wire::new(far);
        tokio::spawn(async move {
            let unsigned = "org.apache.rocketmq.acl.common.AclException: No accessKey";
            let mut first = vec![unsigned, "topic[T] not made: there are 9 topics, the limit"];
            while let Some(asked) = wire.receive().await {
                let mut remark = "request queueId[3] is illegal";
                if asked.code == request::SEND_MESSAGE_V2 {
                    remark = first.pop().unwrap_or(remark);
                    sleep(Duration::from_millis(950)).await;
                }
                let refusal = RemotingCommand::error(1, remark);
                wire.send(RemotingCommand { opaque: asked.opaque, ..refusal }).await;
            }
        });
        Box::pin(async move { Ok((Box::new(near) as _, address.parse().unwrap())) })
    });
    let error = stage(1, config).await.send("x").await.unwrap_err();
    assert!(error.is_definite() && error.to_string().contains("is illegal"), "{error}");
    assert_eq!(error.attempts().len(), 3);
}

const OUT: Duration = Duration::from_secs(2);

async fn avoiding(detector: Option<Detector>) -> Stage {
    let rules = FaultAvoidance {
        latency_max: vec![Duration::from_secs(1)],
        not_available: vec![OUT],
        failure_latency: Duration::from_secs(1),
        detector,
    };
    let stage = stage(3, ProducerConfig { fault_avoidance: Some(rules), ..config() }).await;
    stage.producer.queues("t").await.unwrap();
    stage
}

/// Sends until broker 0 has been tried; returns when that send began.
async fn until_touched(stage: &Stage) -> Instant {
    let before = stage.brokers[0].seen();
    loop {
        let begun = Instant::now();
        stage.send("x").await.unwrap();
        if stage.brokers[0].seen() > before {
            return begun;
        }
    }
}

/// Checks that broker 0, which has failed, is avoided until `end` and then used again. Returns how many sends went
/// elsewhere meanwhile.
async fn left_alone_until(stage: &Stage, end: Instant) -> usize {
    let seen = stage.brokers[0].seen();
    let mut sends = 0;
    while Instant::now() < end {
        stage.send("x").await.unwrap();
        sends += 1;
        let was_left_alone = stage.brokers[0].seen() == seen;
        // The time is read after the count, because the broker may rightly be used once `end` has passed.
        assert!(was_left_alone || Instant::now() >= end, "it was used after {sends} sends");
        sleep(Duration::from_millis(2)).await;
    }
    until_touched(stage).await;
    assert!(end.elapsed() < Duration::from_secs(5), "used again only {:?} later", end.elapsed());
    sends
}

#[tokio::test]
async fn a_broker_that_failed_is_left_alone_for_a_while_and_used_again_after() {
    for mode in [Mode::Hung, Mode::Mute, Mode::Answers(14)] {
        let stage = avoiding(None).await;
        stage.brokers[0].set(mode);
        let begun = until_touched(&stage).await;
        stage.brokers[0].set(Mode::Up);
        // The earliest time of the failure. A hung broker fails only when the attempt times out.
        let failed = if mode == Mode::Hung { begun + config().attempt_timeout } else { begun };
        let sends = left_alone_until(&stage, failed + OUT).await;
        assert!(sends >= 12, "{mode:?}: three rounds, or this shows nothing: {sends}");
    }
}

#[tokio::test]
async fn when_all_are_left_out_messages_are_sent_all_the_same() {
    let stage = avoiding(None).await;
    stage.set_all(Mode::Answers(14));
    let error = stage.send("x").await.unwrap_err();
    assert_eq!(error.attempts().len(), 3);
    stage.set_all(Mode::Up);
    stage.send("x").await.expect("there is nothing better");
}

#[tokio::test]
async fn a_detector_probes_brokers_that_failed() {
    let detector =
        Detector { interval: Duration::from_millis(20), timeout: Duration::from_millis(200) };
    let stage = avoiding(Some(detector)).await;
    stage.brokers[0].set(Mode::Answers(14));
    until_touched(&stage).await;
    until_true("a probe", || !stage.brokers[0].requests(30).is_empty()).await;
    let probe = &stage.brokers[0].requests(30)[0];
    assert_eq!((probe.ext.get("topic"), probe.ext.get("queueId")), (Some("t"), Some("0")));
    assert!(stage.brokers[1].requests(30).is_empty(), "nothing is held against it");
}
