//! Reads from a broker with one queue, on RocketMQ's wire.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use signpost_client::{Options, RouteWatch};
use signpost_remoting::message::StoredMessage;
use signpost_remoting::pull::{PullHeader, PullResponse, sys_flag};
use signpost_remoting::{
    Client, ClientOptions, Connection, ExtFields, Handler, RemotingCommand, Reply, request,
    response,
};
use signpost_testkit::requests::serve_at;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use super::StartAt;
use super::queue::{Queue, QueueReader, TIMEOUT};
use super::shown::ShownMessage;

/// The offset of the oldest message.
const FIRST: i64 = 5;

/// A fake broker. It holds the tag of each of its messages.
struct Broker(Mutex<Vec<&'static str>>);

/// A message of queue 2 as the broker has it, with one property.
pub(super) fn message(offset: i64, tag: &str, body: impl Into<Bytes>) -> StoredMessage {
    StoredMessage {
        queue_id: 2,
        queue_offset: offset,
        physical_offset: offset * 100,
        store_timestamp_ms: 2,
        store_host: ([127, 0, 0, 1], 10_911).into(),
        body: body.into(),
        topic: "t".to_owned(),
        properties: format!("TAGS\u{1}{tag}"),
        ..StoredMessage::default()
    }
}

/// Answers with two messages at most, so that it takes several pulls.
fn pull(tags: &[&str], header: &PullHeader) -> RemotingCommand {
    assert_eq!((header.consumer_group.as_str(), header.queue_id), ("TOOLS_CONSUMER", 2));
    assert!(header.has(sys_flag::SUBSCRIPTION) && header.queue_offset >= FIRST);
    let (mut body, mut next_begin_offset) = (BytesMut::new(), header.queue_offset);
    for (offset, tag) in (FIRST..).zip(tags).filter(|(at, _)| *at >= header.queue_offset).take(2) {
        message(offset, tag, "body").encode_into(&mut body).expect("a sound message");
        next_begin_offset += 1;
    }
    let code = if body.is_empty() { response::PULL_NOT_FOUND } else { response::SUCCESS };
    let place = PullResponse { next_begin_offset, ..PullResponse::default() };
    RemotingCommand::response(code).with_ext(place.to_ext()).with_body(body)
}

impl Handler for Broker {
    fn request(&self, _: &Connection, request: RemotingCommand) -> Reply {
        let (tags, ext) = (self.0.lock(), &request.ext);
        let offset =
            |at| RemotingCommand::response(0).with_ext(ExtFields::new().with("offset", at));
        Reply::Now(match request.code {
            request::GET_MIN_OFFSET => offset(FIRST),
            request::GET_MAX_OFFSET => offset(FIRST + tags.len() as i64),
            request::SEARCH_OFFSET_BY_TIMESTAMP if ext.get("queueId") == Some("2") => offset(FIRST),
            request::PULL_MESSAGE => pull(&tags, &PullHeader::from_ext(ext).expect("sound")),
            code => RemotingCommand::not_supported(code),
        })
    }
}

/// A broker with a message for each tag, and its queue.
async fn stage(tags: &[&'static str]) -> (Arc<Broker>, Queue, DropGuard) {
    let broker = Arc::new(Broker(Mutex::new(tags.to_vec())));
    let (address, stop) = serve_at("127.0.0.1:0", broker.clone()).await;
    let queue = Queue { topic: "t".into(), broker: "b".into(), address: Some(address), id: 2 };
    (broker, queue, stop)
}

fn reader(from: StartAt, tags: Option<&str>) -> (QueueReader, mpsc::Receiver<ShownMessage>) {
    let brokers = Client::new(ClientOptions::default());
    let (messages, arriving) = mpsc::channel(100);
    (QueueReader { brokers, from, tags: tags.map(str::to_owned), messages }, arriving)
}

fn watch(names: &signpost_client::Client) -> RouteWatch {
    names.watch(["t"], Default::default()).expect("a valid topic")
}

async fn offsets(queue: &Queue, from: StartAt, tags: Option<&str>) -> Vec<i64> {
    let (reader, mut arriving) = reader(from, tags);
    reader.read(vec![queue.clone()]).await.expect("read to its end");
    std::iter::from_fn(|| arriving.try_recv().ok()).map(|message| message.queue_offset).collect()
}

#[tokio::test]
async fn a_queue_is_read_from_its_oldest_message_to_its_end() {
    let (_broker, queue, _stop) = stage(&["A", "B", "A", "C", "B\u{3000}"]).await;
    assert_eq!(offsets(&queue, StartAt::Earliest, None).await, [5, 6, 7, 8, 9]);
    assert_eq!(offsets(&queue, StartAt::Earliest, Some("")).await, [5, 6, 7, 8, 9]);
    let some = offsets(&queue, StartAt::Earliest, Some("A || C")).await;
    assert_eq!(some, [5, 7, 8], "others of the same hash are left out");
    assert_eq!(offsets(&queue, StartAt::Earliest, Some("B\u{3000}")).await, [9]);
    assert_eq!(offsets(&queue, StartAt::Latest, None).await, [0_i64; 0]);
}

#[tokio::test]
async fn a_broker_that_refuses_is_named() {
    let (_broker, queue, _stop) = stage(&[]).await;
    let place = signpost_mq::StartFrom::Time(std::time::UNIX_EPOCH);
    let failure = reader(StartAt::Earliest, None).0.offset(&Queue { id: 3, ..queue }, place).await;
    let failure = failure.expect_err("refused").to_string();
    assert!(failure.contains("queue 3 of broker b") && failure.contains("answered 3"), "{failure}");
}

#[tokio::test]
async fn what_arrives_is_shown_once_over_a_broker_s_restart() {
    let (broker, queue, stop) = stage(&["A"]).await;
    let address = queue.address.clone().expect("a master");
    let (reader, mut arriving) = reader(StartAt::Earliest, None);
    // No replica answers, so the queues stay as they are.
    let nobody = signpost_client::Client::new(["127.0.0.1:1"], Options::default()).expect("valid");
    let following = tokio::spawn(reader.follow(watch(&nobody), "t".to_owned(), vec![queue]));
    let mut next = async || {
        let message = timeout(PATIENCE, arriving.recv()).await.expect("in time");
        message.expect("it goes on").queue_offset
    };
    assert_eq!(next().await, 5);
    broker.0.lock().push("B");
    assert_eq!(next().await, 6);

    drop(stop);
    until("its port closes", async || TcpStream::connect(&address).await.err().ok_or("open")).await;
    broker.0.lock().extend(["C", "D"]);
    let (_, _stop) = serve_at(&address, broker.clone()).await;
    assert_eq!([next().await, next().await], [7, 8]);
    following.abort();
}

/// The broker's clock says 1970, and its search by time finds the message before.
#[tokio::test]
async fn a_queue_that_is_found_later_is_followed_although_its_broker_s_clock_is_behind() {
    let (_broker, queue, _stop) = stage(&["old", "new"]).await;
    let names = signpost_testkit::name_cluster::FakeCluster::new(1);
    names.put_route("t", &[("b", &queue.address.expect("a master"))]);
    let (reader, mut arriving) = reader(StartAt::Latest, None);
    tokio::spawn(reader.follow(
        watch(&names.client(Options::default())),
        "t".to_owned(),
        Vec::new(),
    ));
    let shown = timeout(PATIENCE, arriving.recv()).await.expect("in time");
    assert_eq!(shown.expect("it goes on").queue_offset, FIRST + 1);
}

#[tokio::test]
async fn a_queue_that_becomes_shorter_is_not_reported_as_read() {
    let (broker, queue, _stop) = stage(&["A"; 200]).await;
    let (reader, mut arriving) = reader(StartAt::Earliest, None);
    let reading = tokio::spawn(reader.read(vec![queue]));
    // The reader cannot be at the end, because the channel has no room for all messages.
    arriving.recv().await.expect("the first message");
    broker.0.lock().clear();
    while arriving.recv().await.is_some() {}
    let failure = reading.await.expect("no panic").expect_err("messages are missing").to_string();
    assert!(failure.contains("ended at offset 205, but now has nothing"), "{failure}");
}

/// The message that arrives meanwhile is the second one, because the broker's search by time finds the one before.
#[tokio::test]
async fn a_master_that_does_not_answer_is_left_and_what_arrives_meanwhile_is_shown() {
    let (_broker, queue, _stop) = stage(&["old", "new"]).await;
    let (frozen, address) = signpost_testkit::listen().await;
    let names = signpost_testkit::name_cluster::FakeCluster::new(1);
    names.put_route("t", &[("b", &address)]);
    let (reader, mut arriving) = reader(StartAt::Latest, None);
    let at_frozen = vec![Queue { address: Some(address), ..queue.clone() }];
    let watch = watch(&names.client(Options::default()));
    tokio::spawn(reader.follow(watch, "t".to_owned(), at_frozen));
    let _unanswered = frozen.accept().await.expect("it is asked");
    names.put_route("t", &[("b", &queue.address.expect("a master"))]);
    let shown = timeout(TIMEOUT / 2, arriving.recv()).await.expect("before the request's timeout");
    assert_eq!(shown.expect("it goes on").queue_offset, FIRST + 1);
}

#[test]
fn the_queues_of_a_route_are_bounded() {
    let mut route = signpost_testkit::name_cluster::route(&[("a", "a:1")]);
    route.queue_datas[0].read_queue_nums = 100_000;
    assert_eq!(super::queue::readable("t", &route).len(), 65_535);
}
