//! Requests of RocketMQ's protocol, as clients make them, and a server that answers them by a function.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use signpost_remoting::pull::{PullHeader, sys_flag};
use signpost_remoting::send::SendHeader;
use signpost_remoting::{
    Connection, FrameCodec, Handler, RemotingCommand, Reply, ServerLimits, request, serve,
};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Answers requests on a port of this machine. Returns its address, and a guard that closes the port when it is dropped.
pub async fn answer_with(
    answer: impl Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static,
) -> (String, DropGuard) {
    serve_at("127.0.0.1:0", Arc::new(answer)).await
}

/// Like `answer_with`, for any address and handler.
pub async fn serve_at(address: &str, handler: Arc<dyn Handler>) -> (String, DropGuard) {
    let port = TcpListener::bind(address).await.expect("a port");
    let (address, stop) = (port.local_addr().expect("it is bound"), CancellationToken::new());
    tokio::spawn(serve(port, handler, ServerLimits::default(), stop.clone()));
    (address.to_string(), stop.drop_guard())
}

/// The frames of these commands.
pub fn frames<'a>(commands: impl IntoIterator<Item = &'a RemotingCommand>) -> BytesMut {
    let mut bytes = BytesMut::new();
    for command in commands {
        FrameCodec::default().encode_into(command, &mut bytes).expect("it fits into a frame");
    }
    bytes
}

pub fn command(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    RemotingCommand::request(code).with_ext(fields.iter().copied().collect())
}

/// The same request, marked so that it gets no answer.
pub fn oneway(mut request: RemotingCommand) -> RemotingCommand {
    request.mark_oneway();
    request
}

/// Asks a name server for the route of a topic.
pub fn route(topic: &str) -> RemotingCommand {
    command(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)])
}

/// The header of one message without properties. A topic that it creates has four queues.
pub fn send_header(topic: &str, queue_id: i32) -> SendHeader {
    SendHeader {
        producer_group: "PG".to_owned(),
        topic: topic.to_owned(),
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 4,
        queue_id,
        born_timestamp_ms: 1_700_000_000_000,
        ..SendHeader::default()
    }
}

/// Sends a message to a broker.
pub fn send(header: &SendHeader, body: impl Into<Bytes>) -> RemotingCommand {
    let code = request::SEND_MESSAGE_V2;
    RemotingCommand::request(code).with_ext(header.encode(code)).with_body(body)
}

/// Pulls at most this many messages of any tag. The broker may hold the pull for `hold_ms`, until there is one.
pub fn pull(
    group: &str,
    (topic, queue_id): (&str, i32),
    queue_offset: i64,
    max_msg_nums: i32,
    hold_ms: i64,
) -> RemotingCommand {
    let header = PullHeader {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id,
        queue_offset,
        max_msg_nums,
        sys_flag: sys_flag::SUBSCRIPTION | if hold_ms > 0 { sys_flag::SUSPEND } else { 0 },
        suspend_timeout_ms: hold_ms,
        subscription: Some("*".to_owned()),
        ..PullHeader::default()
    };
    RemotingCommand::request(request::PULL_MESSAGE).with_ext(header.to_ext())
}

/// The fields of a request that creates a topic.
pub fn topic_fields<'a>(name: &'a str, queues: &'a str, perm: &'a str) -> [(&'a str, &'a str); 7] {
    [
        ("topic", name),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", queues),
        ("writeQueueNums", queues),
        ("perm", perm),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
    ]
}
