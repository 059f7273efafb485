//! Reads one queue of a broker.

use std::fmt::Display;
use std::time::Duration;

use signpost_client::types::Route;
use signpost_remoting::body::heartbeat::{SUBSCRIBE_ALL, TAG};
use signpost_remoting::message::{StoredMessage, properties};
use signpost_remoting::pull::{PullHeader, PullResponse, sys_flag};
use signpost_remoting::{Client, ExtFields, RemotingCommand, request, response};
use tokio::sync::mpsc;

use super::StartAt;
use super::shown::ShownMessage;
use crate::failure::Failure;

/// The group that RocketMQ's own tools read with: brokers know it and keep nothing for it.
pub(super) const GROUP: &str = "TOOLS_CONSUMER";
/// Messages of one pull.
const MAX_MESSAGES: i32 = 32;
/// How long a broker may hold a pull while there is nothing.
pub(super) const HOLD: Duration = Duration::from_secs(15);
/// Beyond that: stock brokers look at held pulls every 5 s.
const TIMEOUT: Duration = Duration::from_secs(30);

/// RocketMQ's `PermName.PERM_READ`.
const PERM_READ: u32 = 4;

/// A queue, and where its master is.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    pub(super) topic: String,
    pub(super) broker: String,
    pub(super) address: String,
    pub(super) id: u32,
}

impl Queue {
    fn failed(&self, why: impl Display) -> Failure {
        let Self { id, broker, address, .. } = self;
        Failure::failed(format!("queue {id} of broker {broker} at {address}: {why}"))
    }

    fn refused(&self, answer: RemotingCommand) -> Failure {
        self.failed(format!("answered {} {}", answer.code, answer.remark.unwrap_or_default()))
    }

    fn unreadable(&self, problem: impl Display) -> Failure {
        self.failed(format!("an answer that cannot be read: {problem}"))
    }
}

/// The readable queues of brokers that have a master.
pub(super) fn readable(topic: &str, route: &Route) -> Vec<Queue> {
    let mut queues = Vec::new();
    for data in route.queue_datas.iter().filter(|data| data.perm & PERM_READ != 0) {
        let mut brokers = route.broker_datas.iter();
        let broker = brokers.find(|broker| broker.broker_name == data.broker_name);
        let Some(address) = broker.and_then(|broker| broker.master()) else { continue };
        queues.extend((0..data.read_queue_nums).map(|id| Queue {
            topic: topic.to_owned(),
            broker: data.broker_name.clone(),
            address: address.to_owned(),
            id,
        }));
    }
    queues
}

/// A place in a queue.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    First,
    End,
    /// The first message that was stored at this time, in ms since 1970, or later.
    Time(i64),
}

pub(super) struct QueueReader {
    pub(super) brokers: Client,
    pub(super) from: StartAt,
    pub(super) tags: Option<String>,
}

/// What a pull has brought.
pub(super) struct Pulled {
    /// All that was there, in order.
    pub(super) found: Vec<StoredMessage>,
    /// Where to go on; it may lie before the offset that was asked for.
    pub(super) next: i64,
}

impl QueueReader {
    /// Reads a queue into `messages`, to its end as it is now.
    pub(super) async fn read(
        &self,
        queue: Queue,
        messages: mpsc::Sender<ShownMessage>,
    ) -> Result<(), Failure> {
        let end = self.offset(&queue, Place::End).await?;
        let mut offset = match self.from {
            StartAt::Earliest => self.offset(&queue, Place::First).await?,
            StartAt::Latest => end,
        };
        while offset < end {
            let Pulled { found, next } = self.pull(&queue, offset, Duration::ZERO).await?;
            if found.is_empty() && next <= offset {
                return Ok(());
            }
            for message in found.iter().filter(|message| self.is_wanted(message)) {
                let shown = ShownMessage::of(message, &queue.broker);
                if message.queue_offset >= end || messages.send(shown).await.is_err() {
                    return Ok(());
                }
            }
            offset = next;
        }
        Ok(())
    }

    /// Brokers filter by the tags' hashes: others with the same hash are left out here.
    pub(super) fn is_wanted(&self, message: &StoredMessage) -> bool {
        let Some(tags) = &self.tags else { return true };
        let own = message.property(properties::TAGS);
        tags.split("||").map(str::trim).any(|tag| tag == SUBSCRIBE_ALL || Some(tag) == own)
    }

    /// What is at an offset. While there is nothing, the broker may hold the pull so long.
    pub(super) async fn pull(
        &self,
        queue: &Queue,
        offset: i64,
        hold: Duration,
    ) -> Result<Pulled, Failure> {
        let suspend = if hold.is_zero() { 0 } else { sys_flag::SUSPEND };
        let header = PullHeader {
            consumer_group: GROUP.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.id.cast_signed(),
            queue_offset: offset,
            max_msg_nums: MAX_MESSAGES,
            sys_flag: sys_flag::SUBSCRIPTION | suspend,
            suspend_timeout_ms: i64::try_from(hold.as_millis()).unwrap_or(i64::MAX),
            subscription: Some(self.tags.clone().unwrap_or_else(|| SUBSCRIBE_ALL.to_owned())),
            expression_type: Some(TAG.to_owned()),
            broker_name: Some(queue.broker.clone()),
            ..PullHeader::default()
        };
        let command = RemotingCommand::request(request::PULL_MESSAGE).with_ext(header.to_ext());
        let answer = self.brokers.invoke(&queue.address, command, TIMEOUT).await;
        let answer = answer.map_err(|error| queue.failed(error.cause()))?;
        let found = match answer.code {
            response::SUCCESS => {
                StoredMessage::decode_all(answer.body).map_err(|error| queue.unreadable(error))?
            }
            response::PULL_NOT_FOUND
            | response::PULL_RETRY_IMMEDIATELY
            | response::PULL_OFFSET_MOVED => Vec::new(),
            _ => return Err(queue.refused(answer)),
        };
        let place = PullResponse::from_ext(&answer.ext).map_err(|error| queue.unreadable(error))?;
        Ok(Pulled { found, next: place.next_begin_offset })
    }

    /// The offset of a place in the queue. For a time it may be that of the message before.
    pub(super) async fn offset(&self, queue: &Queue, place: Place) -> Result<i64, Failure> {
        let Queue { topic, broker, address, id } = queue;
        let ext = ExtFields::new().with("topic", topic).with("queueId", id).with("bname", broker);
        let (code, ext) = match place {
            Place::First => (request::GET_MIN_OFFSET, ext),
            Place::End => (request::GET_MAX_OFFSET, ext),
            Place::Time(ms) => (request::SEARCH_OFFSET_BY_TIMESTAMP, ext.with("timestamp", ms)),
        };
        let command = RemotingCommand::request(code).with_ext(ext);
        let answer = self.brokers.invoke(address, command, TIMEOUT).await;
        let answer = answer.map_err(|error| queue.failed(error.cause()))?;
        if answer.code != response::SUCCESS {
            return Err(queue.refused(answer));
        }
        let offset = answer.ext.get("offset").and_then(|text| text.parse().ok());
        offset.ok_or_else(|| queue.unreadable("no offset in it"))
    }
}
