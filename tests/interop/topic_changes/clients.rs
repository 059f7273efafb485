//! Producers, and whoever asks a broker for its own table, over RocketMQ's protocol.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_remoting::send::SendHeader;
use signpost_remoting::{Client, InvokeError, RemotingCommand, request, response};
use signpost_testkit::requests::{self, send_header};
use signpost_testkit::wait::PATIENCE;

use super::share::Queues;
use crate::support::calls::{ask, refusal};

/// How long a call may take while there is trouble: a frozen broker costs each caller so much.
const TROUBLED_TIMEOUT: Duration = Duration::from_secs(1);
/// What a message that makes its topic asks for, as Java's producers do.
pub(crate) const MADE: Queues = Queues { read: 4, write: 4, perm: 6 };

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The name cluster has done it, and the broker will when it can.
    Later(String),
    /// It surely was not.
    Failed(String),
    /// It may have been done, or may still be.
    Unknown(String),
}

impl Outcome {
    pub(crate) fn is_done(&self) -> bool {
        *self == Self::Done
    }
}

/// A client, and how long its calls may take.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) client: &'a Client,
    pub(crate) timeout: Duration,
}

impl<'a> Caller<'a> {
    /// In calm times every call must succeed, however slow the disk is.
    pub(crate) fn new(client: &'a Client, is_calm: bool) -> Self {
        Self { client, timeout: if is_calm { PATIENCE } else { TROUBLED_TIMEOUT } }
    }
}

/// A call that is answered 0, or not.
pub(crate) async fn call(caller: Caller<'_>, to: &str, asked: RemotingCommand) -> Outcome {
    match caller.client.invoke(to, asked, caller.timeout).await {
        Ok(answer) if answer.code == response::SUCCESS => Outcome::Done,
        Ok(answer) => Outcome::Failed(refusal(&answer)),
        Err(InvokeError::NotSent(cause)) => Outcome::Failed(cause.to_string()),
        Err(InvokeError::Unknown(cause)) => Outcome::Unknown(cause.to_string()),
    }
}

/// Sends one message, whose body is its number.
pub(crate) async fn send(
    caller: Caller<'_>,
    broker: SocketAddr,
    topic: &str,
    queue: u32,
    number: u64,
) -> Outcome {
    let default_topic_queue_nums = MADE.write.cast_signed();
    let header = SendHeader { default_topic_queue_nums, ..send_header(topic, queue.cast_signed()) };
    call(caller, &broker.to_string(), requests::send(&header, number.to_string())).await
}

/// The broker's own word on a topic; none if it has no such topic.
pub(crate) async fn queues(
    client: &Client,
    broker: SocketAddr,
    topic: &str,
) -> Result<Option<Queues>, String> {
    let asked = requests::command(request::GET_TOPIC_CONFIG, &[("topic", topic), ("lo", "true")]);
    let answer = ask(client, broker, asked).await?;
    match answer.code {
        response::TOPIC_NOT_EXIST => Ok(None),
        response::SUCCESS => serde_json::from_slice(&answer.body).map_err(|why| why.to_string()),
        _ => Err(refusal(&answer)),
    }
}
