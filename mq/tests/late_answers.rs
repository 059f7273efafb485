//! Clients of scripted name servers and brokers. Most of those answer late, wrongly, or never.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use signpost_mq::{
    Allocation, Client, Consumer, ConsumerBuilder, Delivery, Options, PullConsumer, StartFrom,
};
use signpost_remoting::message::StoredMessage;
use signpost_remoting::pull::PullResponse;
use signpost_remoting::send::SendHeader;
use signpost_remoting::{RemotingCommand, Reply, request, response};
use signpost_testkit::logs::listen_at;
use signpost_testkit::name_cluster::{FakeCluster, route};
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::{PATIENCE, until, until_true};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// An answer to a pull or to a request for an offset, about a queue whose last message has offset 0.
fn answer(code: i32, offset: i64) -> RemotingCommand {
    let pull = PullResponse { next_begin_offset: offset, max_offset: 1, ..Default::default() };
    RemotingCommand::response(code).with_ext(pull.to_ext().with("offset", offset))
}

/// A success that also answers the requests for the members and for the lock. Its body is no valid record.
fn success(offset: i64) -> RemotingCommand {
    let body =
        r#"{"consumerIdList":["c"],"lockOKMQSet":[{"brokerName":"a","queueId":0,"topic":"t"}]}"#;
    answer(response::SUCCESS, offset).with_body(body)
}

fn message(queue_offset: i64, store_timestamp_ms: i64) -> RemotingCommand {
    let (mut record, topic) = (BytesMut::new(), "t".into());
    let message = StoredMessage { topic, queue_offset, store_timestamp_ms, ..Default::default() };
    message.encode_into(&mut record).unwrap();
    answer(response::SUCCESS, queue_offset + 1).with_body(record)
}

/// The answer of a broker whose first queue has one message.
fn with_one_message(asked: &RemotingCommand) -> Reply {
    match asked.ext.get("queueOffset") {
        Some("0") if asked.ext.get("queueId") == Some("0") => Reply::Now(message(0, 0)),
        Some(_) => Reply::Nothing,
        None => Reply::Now(success(0)),
    }
}

fn after(event: &CancellationToken, answer: RemotingCommand) -> Reply {
    Reply::later(event.clone().cancelled_owned().map(|()| answer))
}

/// Moves the clock on. It does not stay paused, because the brokers have real sockets.
async fn skip_seconds(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

/// Topic `t` has one queue on each of these brokers.
fn client_of(brokers: &[(&str, &str)]) -> Client {
    let (names, mut route) = (FakeCluster::new(1), route(brokers));
    route.queue_datas.iter_mut().for_each(|queues| queues.read_queue_nums = 1);
    names.state().tables.put_route("t", Some(route));
    let names = names.client(Default::default()).with_timeout(PATIENCE);
    Client::of_cluster(names, Default::default(), None)
}

fn member_at(address: &str) -> ConsumerBuilder {
    client_of(&[("a", address)]).consumer("g").subscribe("t", "*").client_id("c")
}

async fn next(consumer: &mut Consumer) -> Delivery {
    timeout(PATIENCE, consumer.recv()).await.unwrap()
}

async fn consumer_at(address: &str) -> PullConsumer {
    let mq = client_of(&[("a", address)]);
    let mut consumer = mq.consumer("g").start_pull().await.unwrap();
    consumer.assign(mq.queues("t").await.unwrap().pop()).await.unwrap();
    consumer
}

#[tokio::test]
async fn a_consumer_starts_while_most_name_servers_are_frozen_or_refuse() {
    let no_topic = || Reply::Now(RemotingCommand::response(response::TOPIC_NOT_EXIST));
    let (live, _port) = answer_with(move |_, _| no_topic()).await;
    let (frozen, _port) = answer_with(|_, _| Reply::Nothing).await;
    let refusal = || sleep(Duration::from_millis(50)).map(|()| answer(response::SYSTEM_ERROR, 0));
    let (broken, _port) = answer_with(move |_, _| Reply::later(refusal())).await;
    let options = Options { timeout: Duration::from_secs(3), ..Options::default() };
    let mq = Client::connect(&format!("{frozen};{frozen};{live};{broken}"), options).await.unwrap();
    mq.consumer("g").subscribe("t", "*").start().await.expect("one server is enough");
}

#[tokio::test]
async fn an_outage_of_the_name_servers_is_warned_of() {
    let (log, _listening) = listen_at(tracing::Level::INFO);
    let (code, answered) = tokio::sync::watch::channel(response::TOPIC_NOT_EXIST);
    let (names, _port) = answer_with(move |_, _| Reply::Now(answer(*answered.borrow(), 0))).await;
    let mq = Client::connect(&names, Options::default()).await.unwrap();
    let _consumer = mq.consumer("g").subscribe("t", "*").start().await.unwrap();
    code.send_replace(response::SYSTEM_ERROR);
    until_true("a warning", || log.lines("routes cannot be read").len() == 1).await;
    code.send_replace(response::TOPIC_NOT_EXIST);
    until_true("its end", || log.lines("routes are read again").len() == 1).await;
}

#[tokio::test]
async fn an_ordered_consumer_says_that_it_waits_for_a_lock_if_that_takes_long() {
    let (log, _listening) = listen_at(tracing::Level::WARN);
    let no_lock = r#"{"consumerIdList":["c"],"lockOKMQSet":[]}"#;
    let (address, _port) = answer_with(move |_, _| Reply::Now(success(0).with_body(no_lock))).await;
    let _consumer = member_at(&address).ordered().start().await.unwrap();
    assert_eq!(log.lines("lock"), [""; 0], "a handover takes a moment");
    until_true("a warning", || log.lines("its lock").len() == 1).await;
}

/// Broker `b` is dead, and a proxy in front of it closes each connection.
#[tokio::test]
async fn a_member_pauses_after_each_failure_although_its_connection_has_ended() {
    let (tell, mut codes) = tokio::sync::mpsc::unbounded_channel();
    let (proxy, _port) = answer_with(move |connection, asked| {
        connection.close();
        tell.send(asked.code).ok();
        Reply::Nothing
    })
    .await;
    let (live, _port) = answer_with(|_, _| Reply::Now(success(0))).await;
    let (mq, began) = (client_of(&[("a", &live), ("b", &proxy)]), Instant::now());
    let _consumer = mq.consumer("g").subscribe("t", "*").client_id("c").start().await.unwrap();
    for _ in 0..4 {
        while timeout(PATIENCE, codes.recv()).await.unwrap() != Some(request::HEART_BEAT) {}
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}

/// A consumer whose allocation panics as soon as it sees the route, and its broker's port.
async fn about_to_panic() -> (Consumer, DropGuard) {
    let (broker, port) = answer_with(|_, _| Reply::Now(success(0))).await;
    let names = FakeCluster::new(1);
    let mq = Client::of_cluster(names.client(Default::default()), Default::default(), None);
    let allocation = Allocation::Custom(Arc::new(|_, _, _| panic!("as planned")));
    let consumer = mq.consumer("g").subscribe("t", "*").client_id("c").allocation(allocation);
    let consumer = consumer.start().await.unwrap();
    names.put_route("t", &[("a", &broker)]);
    (consumer, port)
}

#[tokio::test]
#[should_panic(expected = "as planned")]
async fn a_panic_of_a_custom_allocation_reaches_the_program_that_waits_for_messages() {
    let (mut consumer, _port) = about_to_panic().await;
    next(&mut consumer).await.ack();
}

#[tokio::test]
#[should_panic(expected = "as planned")]
async fn a_panic_of_a_custom_allocation_reaches_the_program_that_runs_handlers() {
    let (consumer, _port) = about_to_panic().await;
    let running = consumer.run(1, std::future::pending::<()>(), |_| async { Ok::<_, String>(()) });
    timeout(PATIENCE, running).await.unwrap().unwrap();
}

#[tokio::test]
async fn no_broker_is_asked_to_delete_a_topic_while_one_of_its_masters_is_away() {
    let route = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"master.invalid:1"}},
        {"brokerName":"b","brokerAddrs":{"1":"slave.invalid:1"}}]}"#;
    let (names, _port) = answer_with(move |_, _| Reply::Now(answer(0, 0).with_body(route))).await;
    let mq = Client::connect(&names, Options::default()).await.unwrap();
    assert!(mq.delete_topic("t").await.unwrap_err().to_string().contains("broker b has no master"));
}

/// The queue has one message. The broker resets the offset to 0 while it holds the commit's check.
#[tokio::test]
async fn a_commit_does_not_undo_a_rewind_that_happens_during_its_check() {
    let [checking, rewound] = [(); 2].map(|()| CancellationToken::new());
    let (store, stored) = std::sync::mpsc::channel();
    let (address, _port) = answer_with(move |_, asked| match asked.code {
        request::QUERY_CONSUMER_OFFSET => Reply::Now(answer(response::SUCCESS, 0)),
        request::SEARCH_OFFSET_BY_TIMESTAMP if !checking.is_cancelled() => {
            checking.cancel();
            after(&rewound, answer(response::SUCCESS, 1))
        }
        request::PULL_MESSAGE if asked.ext.get("queueOffset") == Some("1") => {
            after(&checking, answer(response::PULL_OFFSET_MOVED, 0))
        }
        request::PULL_MESSAGE if checking.is_cancelled() => {
            rewound.cancel();
            Reply::Nothing
        }
        request::UPDATE_CONSUMER_OFFSET => {
            store.send(asked.ext).unwrap();
            Reply::Now(RemotingCommand::response(response::SUCCESS))
        }
        _ => Reply::Now(message(0, 0)),
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    assert_eq!(consumer.poll(1, PATIENCE).await.len(), 1);
    consumer.commit().await.unwrap();
    assert_eq!(stored.try_recv().unwrap().get("commitOffset"), Some("0"));
}

/// The topic is created again, and gets a message, while the consumer waits at offset 1.
#[tokio::test]
async fn replaced_messages_are_noticed_in_a_queue_whose_messages_have_all_expired() {
    let created = CancellationToken::new();
    let (is_waiting, (store, stored)) = (created.clone(), std::sync::mpsc::channel());
    let (address, _port) = answer_with(move |_, asked| {
        store.send(asked.ext.get("commitOffset").map(|to| (asked.code, to.to_owned()))).ok();
        let first = i64::from(!created.is_cancelled());
        let ext = answer(response::SUCCESS, first).ext.with("minOffset", first);
        if asked.ext.get("queueOffset") == Some("1") {
            created.cancel();
            return Reply::Nothing;
        }
        let has_expired = asked.code == request::PULL_MESSAGE && first == 1;
        let code = if has_expired { response::PULL_OFFSET_MOVED } else { response::SUCCESS };
        Reply::Now(RemotingCommand::response(code).with_ext(ext))
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    timeout(PATIENCE, is_waiting.cancelled()).await.unwrap();
    consumer.commit().await.unwrap();
    let rewind = (request::UPDATE_CONSUMER_OFFSET, "0".to_owned());
    assert!(stored.try_iter().flatten().any(|one| one == rewind));
}

/// The topic is created again, and gets two messages, while the broker holds the pull at offset 1.
#[tokio::test]
async fn the_messages_of_a_topic_that_was_created_again_come_in_order() {
    let created = CancellationToken::new();
    let event = created.clone();
    let (address, _port) = answer_with(move |_, asked| match asked.ext.get("queueOffset") {
        Some("0") => Reply::Now(message(0, event.is_cancelled().into())),
        Some("1") => after(&event, message(1, 1)),
        _ => with_one_message(&asked),
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    assert_eq!(consumer.poll(1, PATIENCE).await.len(), 1);
    skip_seconds(2).await;
    created.cancel();
    assert_eq!(consumer.poll(1, PATIENCE).await[0].offset(), 0);
}

/// The commit's check reads the last message again, and that pull is told that the offset was reset to 7.
#[tokio::test]
async fn a_reset_is_obeyed_if_a_check_of_the_marks_is_told_of_it() {
    let reset = answer(response::PULL_OFFSET_MOVED, 7);
    let (checking, (store, stored)) = (CancellationToken::new(), std::sync::mpsc::channel());
    let (address, _port) = answer_with(move |_, asked| {
        match (asked.code, asked.ext.get("queueOffset")) {
            (request::SEARCH_OFFSET_BY_TIMESTAMP, _) => checking.cancel(),
            (request::UPDATE_CONSUMER_OFFSET, _) => store.send(asked.ext.clone()).unwrap(),
            (_, Some("0")) if checking.is_cancelled() => return Reply::Now(reset.clone()),
            _ => {}
        }
        with_one_message(&asked)
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    assert_eq!(consumer.poll(1, PATIENCE).await.len(), 1);
    consumer.commit().await.unwrap();
    assert_eq!(stored.try_recv().unwrap().get("commitOffset"), Some("7"));
}

/// The reset comes when the marks are too old to be trusted. The message before the new offset becomes the next mark.
#[tokio::test]
async fn a_reset_is_obeyed_although_the_marks_cannot_be_checked() {
    let reset = |()| answer(response::PULL_OFFSET_MOVED, 7);
    let (tell, mut pulls) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |_, asked| match asked.ext.get("queueOffset") {
        Some("1") => Reply::later(sleep(Duration::from_millis(1_100)).map(reset)),
        Some(at) => tell.send(at.to_owned()).map_or(Reply::Nothing, |()| Reply::Now(message(0, 0))),
        _ if asked.code == request::SEARCH_OFFSET_BY_TIMESTAMP => Reply::Nothing,
        _ => Reply::Now(answer(response::SUCCESS, 0)),
    })
    .await;
    let _consumer = consumer_at(&address).await;
    for offset in ["0", "6", "7"] {
        assert_eq!(timeout(PATIENCE, pulls.recv()).await, Ok(Some(offset.to_owned())));
    }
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

#[tokio::test]
async fn a_message_that_is_not_taken_back_comes_again_or_is_copied_to_the_dead_letters() {
    let (tell, mut sent) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |_, asked| match asked.code {
        request::CONSUMER_SEND_MSG_BACK => Reply::Now(answer(response::SYSTEM_ERROR, 0)),
        request::SEND_MESSAGE_V2 if tell.send(asked.clone()).is_ok() => Reply::Now(success(0)),
        _ => with_one_message(&asked),
    })
    .await;
    let mut consumer = member_at(&address).start().await.unwrap();
    next(&mut consumer).await.retry();
    until_true("it is refused", || consumer.queues()[0].problem.is_some()).await;
    skip_seconds(5).await;
    next(&mut consumer).await.dead_letter();
    let copy = timeout(PATIENCE, sent.recv()).await.unwrap().unwrap();
    let properties = SendHeader::decode(copy.code, &copy.ext).unwrap().properties;
    assert!(properties.contains("RETRY_TOPIC\u{1}t\u{2}"), "{properties:?}");
    // A broadcasting consumer retries a message itself, and gives it up without its broker.
    let builder = member_at(&address).broadcast(None).retry_pause(Duration::ZERO);
    let mut consumer = builder.start().await.unwrap();
    next(&mut consumer).await.retry();
    next(&mut consumer).await.dead_letter();
    until_true("it is passed", || consumer.queues()[0].progress == Some(1)).await;
    assert!(sent.is_empty() && consumer.queues()[0].problem.is_none());
}

/// The pull of the message before the offset takes twice the timeout, as behind other answers on a slow link.
#[tokio::test]
async fn a_request_waits_for_as_long_as_answers_keep_arriving() {
    let (tell, mut pulls) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) =
        answer_with(move |connection, asked| match asked.ext.get("queueOffset") {
            Some("0") => {
                let connection = connection.clone();
                Reply::later(async move {
                    for _ in 0..20 {
                        connection
                            .try_notify(RemotingCommand::request(-1).with_body(vec![0; 64 << 10]));
                        sleep(Duration::from_millis(50)).await;
                    }
                    message(0, 0)
                })
            }
            Some(at) => tell.send(at.to_owned()).map_or(Reply::Nothing, |()| Reply::Nothing),
            None => Reply::Now(answer(response::SUCCESS, 1)),
        })
        .await;
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", &address)]);
    let names = names.client(Default::default()).with_timeout(Duration::from_millis(500));
    let mq = Client::of_cluster(names, Default::default(), None);
    let builder = || mq.consumer("g").subscribe("t", "*").broadcast(None);
    let _consumer = until("it starts", || builder().start_from(StartFrom::Last).start()).await;
    assert_eq!(timeout(PATIENCE, pulls.recv()).await, Ok(Some("1".to_owned())));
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

#[tokio::test]
async fn producers_and_consumers_sign_their_requests_to_brokers() {
    let key = Arc::new(signpost_mq::SigningKey::new("access", "secret"));
    let (tell, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |_, asked| {
        tell.send(asked).map_or(Reply::Nothing, |()| Reply::Now(success(0)))
    })
    .await;
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", &address)]);
    let names = names.client(Default::default()).with_timeout(PATIENCE);
    let mq = Client::of_cluster(names, Default::default(), Some(key.clone()));
    let _consumer = mq.consumer("g").subscribe("t", "*").client_id("c").start().await.unwrap();
    let producer = mq.producer().unwrap();
    producer.send_oneway(&signpost_mq::Message::new("t", "body")).await.unwrap();
    let mut awaited = vec![request::HEART_BEAT, request::SEND_MESSAGE_V2];
    while !awaited.is_empty() {
        let asked = timeout(PATIENCE, requests.recv()).await.unwrap().unwrap();
        assert!(key.has_signed(&asked), "{asked:?}");
        awaited.retain(|code| *code != asked.code);
    }
}
