//! Ordered consumers whose locks are refused, late or lost.

use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_mq::{Client, StartFrom};
use signpost_remoting::{Reply, request, response};
use signpost_testkit::logs::listen_at;
use signpost_testkit::name_cluster::FakeCluster;
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::{PATIENCE, until_true};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::script::{
    after, answer, member_at, message, next, skip_seconds, success, with_one_message,
};

#[tokio::test]
async fn an_ordered_consumer_says_that_it_waits_for_a_lock_if_that_takes_long() {
    let (log, _listening) = listen_at(tracing::Level::WARN);
    let no_lock = r#"{"consumerIdList":["c"],"lockOKMQSet":[]}"#;
    let (address, _port) = answer_with(move |_, _| Reply::Now(success(0).with_body(no_lock))).await;
    let _consumer = member_at(&address).ordered().start().await.unwrap();
    assert_eq!(log.lines("lock"), [""; 0], "a handover takes a moment");
    until_true("a warning", || log.lines("its lock").len() == 1).await;
}

#[tokio::test]
async fn an_ordered_consumer_keeps_its_lock_while_it_waits_at_a_damaged_record() {
    let (tell, mut codes) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |_, asked| {
        if asked.ext.contains("queueId") {
            tell.send(asked.code).ok();
        }
        Reply::Now(success(0))
    })
    .await;
    let _consumer = member_at(&address).ordered().commit_interval(PATIENCE).start().await.unwrap();
    // With a new lock it would ask for the offsets again, and forget how long it has to pause.
    let begin = [request::QUERY_CONSUMER_OFFSET, request::GET_MAX_OFFSET];
    for expected in begin.into_iter().chain([request::PULL_MESSAGE; 3]) {
        assert_eq!(timeout(PATIENCE, codes.recv()).await, Ok(Some(expected)));
    }
}

/// The lock is not renewed in time, and another member moves the progress to 7 meanwhile. The broker also refuses
/// the checks of the marks, which must not keep the queue from being read.
#[tokio::test]
async fn an_ordered_consumer_delivers_nothing_while_its_lock_may_have_expired() {
    let (late, back) = (CancellationToken::new(), CancellationToken::new());
    let (is_late, is_back) = (late.clone(), back.clone());
    let (address, _port) = answer_with(move |_, asked| match asked.code {
        request::LOCK_BATCH_MQ if is_late.is_cancelled() => after(&is_back, success(0)),
        request::QUERY_CONSUMER_OFFSET if is_back.is_cancelled() => Reply::Now(success(7)),
        request::SEARCH_OFFSET_BY_TIMESTAMP => Reply::Now(answer(response::NO_PERMISSION, 0)),
        _ if asked.ext.get("queueOffset") == Some("7") => Reply::Now(message(7, 0)),
        _ => with_one_message(&asked),
    })
    .await;
    let mut consumer = member_at(&address).ordered().start().await.unwrap();
    next(&mut consumer).await.release();
    late.cancel();
    skip_seconds(30).await;
    assert!(consumer.recv().now_or_never().is_none() && consumer.queues()[0].progress.is_none());
    back.cancel();
    assert_eq!(next(&mut consumer).await.offset(), 7);
}

#[tokio::test]
async fn an_ordered_broadcast_keeps_its_order_while_its_queue_leaves_the_routes_and_returns() {
    let (address, _port) = answer_with(|_, asked| with_one_message(&asked)).await;
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", &address)]);
    let mq = Client::of_cluster(names.client(Default::default()), Default::default(), None);
    let builder = mq.consumer("g").subscribe("t", "*").ordered().broadcast(None);
    let mut consumer = builder.handover_timeout(Duration::ZERO).start().await.unwrap();
    let _in_work = next(&mut consumer).await;
    for broker in [("b", "away.invalid:1"), ("a", &address)] {
        names.put_route("t", &[broker]);
        assert!(timeout(Duration::from_millis(500), consumer.recv()).await.is_err());
    }
}

/// The embedded broker refuses the lock of a deleted topic's queue, and the group's progress is deleted with the topic.
#[tokio::test]
async fn an_ordered_consumer_reads_a_topic_that_was_created_again_from_its_start() {
    let (has_pulled, is_created) = (CancellationToken::new(), CancellationToken::new());
    let (tell, mut codes) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |connection, asked| {
        match asked.code {
            request::PULL_MESSAGE if has_pulled.is_cancelled() => return Reply::Nothing,
            request::PULL_MESSAGE => {
                has_pulled.cancel();
                connection.close();
                return Reply::Nothing;
            }
            request::LOCK_BATCH_MQ if has_pulled.is_cancelled() && !is_created.is_cancelled() => {
                is_created.cancel();
                return Reply::Now(success(0).with_body(r#"{"lockOKMQSet":[]}"#));
            }
            request::QUERY_CONSUMER_OFFSET => {
                return Reply::Now(answer(response::QUERY_NOT_FOUND, 0));
            }
            code => drop(tell.send(code)),
        }
        Reply::Now(success(0))
    })
    .await;
    let builder = member_at(&address).ordered().start_from(StartFrom::Last);
    let _consumer = builder.start().await.unwrap();
    let asks_for_the_start = async { while codes.recv().await != Some(request::GET_MIN_OFFSET) {} };
    timeout(PATIENCE, asks_for_the_start).await.unwrap();
}
