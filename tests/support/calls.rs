//! Calls over RocketMQ's protocol, as clients and tools make them.

use std::fmt::Display;
use std::time::Duration;

use serde_json::Value;
use signpost_remoting::body::json;
use signpost_remoting::message::StoredMessage;
use signpost_remoting::pull::PullResponse;
use signpost_remoting::{Client, ClientOptions, ExtFields, RemotingCommand, request, response};
use signpost_testkit::requests;

/// How long a stock client waits for a name server.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A client with connections of its own.
pub(crate) fn client() -> Client {
    Client::new(ClientOptions::default())
}

/// Asks, and waits for any answer.
pub(crate) async fn ask(
    client: &Client,
    to: impl Display,
    asked: RemotingCommand,
) -> Result<RemotingCommand, String> {
    let answer = client.invoke(&to.to_string(), asked, TIMEOUT).await;
    answer.map_err(|error| format!("{to}: {error}"))
}

/// Asks once. Any other answer than success is an error.
pub(crate) async fn done(
    client: &Client,
    to: impl Display,
    asked: RemotingCommand,
) -> Result<RemotingCommand, String> {
    success(ask(client, to, asked).await?)
}

/// Like [`done`], for a request without fields whose answer is JSON.
pub(crate) async fn fetch(client: &Client, to: impl Display, code: i32) -> Result<Value, String> {
    let answer = done(client, to, RemotingCommand::request(code)).await?;
    json::parse(&answer.body).map_err(|error| error.to_string())
}

pub(crate) fn success(answer: RemotingCommand) -> Result<RemotingCommand, String> {
    if answer.code == response::SUCCESS { Ok(answer) } else { Err(refusal(&answer)) }
}

pub(crate) fn refusal(answer: &RemotingCommand) -> String {
    format!("code {}: {}", answer.code, answer.remark.as_deref().unwrap_or_default())
}

/// Creates or changes a topic at one broker, as `mqadmin updateTopic -b` does.
pub(crate) fn update_topic(topic: &str, read: u32, write: u32, perm: u32) -> RemotingCommand {
    let (read, perm) = (read.to_string(), perm.to_string());
    let ext = ExtFields::from_iter(requests::topic_fields(topic, &read, &perm));
    let ext = ext.with("writeQueueNums", write).with("topicSysFlag", 0);
    RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC).with_ext(ext)
}

/// A request about the offset of a group in the first queue of a topic. A query ignores `at`.
pub(crate) fn offset_request(code: i32, group: &str, topic: &str, at: &str) -> RemotingCommand {
    let fields =
        [("consumerGroup", group), ("topic", topic), ("queueId", "0"), ("commitOffset", at)];
    requests::command(code, &fields)
}

/// All messages that a consumer reads in a queue, from its beginning on.
pub(crate) async fn messages(
    client: &Client,
    broker: impl Display + Copy,
    topic: &str,
    queue_id: i32,
) -> Result<Vec<StoredMessage>, String> {
    let (mut messages, mut next) = (Vec::new(), 0);
    loop {
        let pull = requests::pull("TOOLS_CONSUMER", (topic, queue_id), next, 1000, 0);
        let answer = ask(client, broker, pull).await?;
        let place = PullResponse::from_ext(&answer.ext).map_err(|error| error.to_string());
        match answer.code {
            response::SUCCESS => {
                let found = StoredMessage::decode_all(answer.body);
                messages.extend(found.map_err(|error| error.to_string())?);
            }
            response::PULL_NOT_FOUND => return Ok(messages),
            // The queue ends before the requested offset. If it begins after it, the next arm reads on from there.
            response::PULL_OFFSET_MOVED if place.clone()?.next_begin_offset <= next => {
                return Ok(messages);
            }
            response::PULL_OFFSET_MOVED | response::PULL_RETRY_IMMEDIATELY => {}
            _ => return Err(refusal(&answer)),
        }
        next = place?.next_begin_offset;
    }
}
