//! The answers that scripts are made of, and clients of a scripted broker.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use signpost_mq::{Client, Consumer, ConsumerBuilder, Delivery};
use signpost_remoting::message::StoredMessage;
use signpost_remoting::pull::PullResponse;
use signpost_remoting::{RemotingCommand, Reply, response};
use signpost_testkit::name_cluster::{FakeCluster, route};
use signpost_testkit::wait::PATIENCE;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// An answer to a pull or to a request for an offset, about a queue whose last message has offset 0.
pub(crate) fn answer(code: i32, offset: i64) -> RemotingCommand {
    let pull = PullResponse { next_begin_offset: offset, max_offset: 1, ..Default::default() };
    RemotingCommand::response(code).with_ext(pull.to_ext().with("offset", offset))
}

/// A success that also answers the requests for the members and for the lock. Its body is no valid record.
pub(crate) fn success(offset: i64) -> RemotingCommand {
    let body =
        r#"{"consumerIdList":["c"],"lockOKMQSet":[{"brokerName":"a","queueId":0,"topic":"t"}]}"#;
    answer(response::SUCCESS, offset).with_body(body)
}

pub(crate) fn message(queue_offset: i64, store_timestamp_ms: i64) -> RemotingCommand {
    record(StoredMessage { queue_offset, store_timestamp_ms, ..Default::default() })
}

/// The answer to a pull that brings this message, as one of topic `t`.
pub(crate) fn record(message: StoredMessage) -> RemotingCommand {
    let (mut record, next) = (BytesMut::new(), message.queue_offset + 1);
    StoredMessage { topic: "t".into(), ..message }.encode_into(&mut record).unwrap();
    answer(response::SUCCESS, next).with_body(record)
}

/// The answer of a broker whose first queue has one message.
pub(crate) fn with_one_message(asked: &RemotingCommand) -> Reply {
    match asked.ext.get("queueOffset") {
        Some("0") if asked.ext.get("queueId") == Some("0") => Reply::Now(message(0, 0)),
        Some(_) => Reply::Nothing,
        None => Reply::Now(success(0)),
    }
}

pub(crate) fn after(event: &CancellationToken, answer: RemotingCommand) -> Reply {
    Reply::later(event.clone().cancelled_owned().map(|()| answer))
}

/// Moves the clock on. It does not stay paused, because the brokers have real sockets.
pub(crate) async fn skip_seconds(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

/// Topic `t` has one queue on each of these brokers.
pub(crate) fn client_of(brokers: &[(&str, &str)]) -> Client {
    let (names, mut route) = (FakeCluster::new(1), route(brokers));
    route.queue_datas.iter_mut().for_each(|queues| queues.read_queue_nums = 1);
    names.state().tables.put_route("t", Some(route));
    let names = names.client(Default::default()).with_timeout(PATIENCE);
    Client::of_cluster(names, Default::default(), None)
}

pub(crate) fn member_at(address: &str) -> ConsumerBuilder {
    client_of(&[("a", address)]).consumer("g").subscribe("t", "*").client_id("c")
}

pub(crate) async fn next(consumer: &mut Consumer) -> Delivery {
    timeout(PATIENCE, consumer.recv()).await.unwrap()
}
