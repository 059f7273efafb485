//! Reads a topic's queues without a group: to their ends, or for as long as somebody takes the messages.
//!
//! Unlike [`signpost_mq::PullConsumer`], it shows records as they are stored, takes any expression of tags, and needs no
//! name service once it knows the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use parking_lot::Mutex;
use signpost_client::RouteWatch;
use signpost_client::types::Route;
use signpost_mq::{MessageQueue, StartFrom};
use signpost_remoting::body::heartbeat::{SUBSCRIBE_ALL, TAG, trim};
use signpost_remoting::broker::OffsetResponseHeader;
use signpost_remoting::message::{QUEUES_MAX, StoredMessage, TOOLS_GROUP, properties, unix_ms};
use signpost_remoting::pull::{PullHeader, PullResponse, sys_flag};
use signpost_remoting::response::{PULLED, SUCCESS};
use signpost_remoting::{Client, ExtFields, RemotingCommand, request};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::StartAt;
use super::shown::ShownMessage;
use crate::failure::Failure;
use crate::output::complain;

/// Messages of one pull.
const MAX_MESSAGES: i32 = 32;
/// How long a broker may hold a pull while there is nothing.
const HOLD: Duration = Duration::from_secs(15);
/// The timeout of a request. It exceeds `HOLD`, because stock brokers check held pulls only every 5 s.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a broker is asked again, after it had no messages or did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// A queue, and where its master is, if it has one.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    pub(super) topic: String,
    pub(super) broker: String,
    pub(super) address: Option<String>,
    pub(super) id: u32,
}

impl Queue {
    pub(super) fn identity(&self) -> MessageQueue {
        let (topic, broker_name) = (self.topic.clone(), self.broker.clone());
        MessageQueue { topic, broker_name, queue_id: self.id }
    }
}

/// The readable queues. Those of a broker without a master count too, so that it is not left out silently.
pub(super) fn readable(topic: &str, route: &Route) -> Vec<Queue> {
    let queues = route.readable_queues(QUEUES_MAX).map(|(broker, id)| {
        let address = route.master_of(broker).map(str::to_owned);
        Queue { topic: topic.to_owned(), broker: broker.to_owned(), address, id }
    });
    queues.collect()
}

/// What is known of the master of a broker that is followed.
#[derive(Default)]
struct Master {
    address: Option<String>,
    /// Cancelled when the address changes. A frozen master would keep a request until it times out.
    replaced: CancellationToken,
    /// Whether it was reported as not answering. That is said once for all its queues.
    is_silent: bool,
    /// Its highest queue id in the route. The queues above it wait until they are listed again.
    last_id: u32,
}

/// Each task that reads has a clone, so the channel of messages ends with the last task.
#[derive(Clone)]
pub(super) struct QueueReader {
    pub(super) brokers: Client,
    pub(super) from: StartAt,
    pub(super) tags: Option<String>,
    pub(super) messages: mpsc::Sender<ShownMessage>,
}

impl QueueReader {
    /// Reads the queues to their ends as they are now. A failure has a line for each broker that could not be read.
    pub(super) async fn read(self, queues: Vec<Queue>) -> Result<(), Failure> {
        let ends = join_all(queues.iter().map(|queue| self.read_queue(queue))).await;
        let failed = queues.iter().zip(ends).filter_map(|(of, end)| Some((&of.broker, end.err()?)));
        BTreeMap::from_iter(failed).into_values().reduce(Failure::with_line).map_or(Ok(()), Err)
    }

    async fn read_queue(&self, queue: &Queue) -> Result<(), Failure> {
        let end = self.offset(queue, StartFrom::Last).await?;
        let mut offset = match self.from {
            StartAt::Earliest => self.offset(queue, StartFrom::First).await?,
            StartAt::Latest => end,
        };
        while offset < end && !self.messages.is_closed() {
            let (found, next) = self.pull(queue, offset, Duration::ZERO).await?;
            if found.is_empty() && next <= offset {
                return Err(Failure::failed(format!(
                    "queue {} of broker {} ended at offset {end}, but now has nothing from offset {offset} on: the topic \
                     was created again, or the broker is not the master now, or it has lost messages. Run the command again",
                    queue.id, queue.broker
                )));
            }
            for message in found.iter().filter(|message| message.queue_offset < end) {
                self.show(queue, message).await;
            }
            offset = next;
        }
        Ok(())
    }

    /// Follows these queues and all that are added: over restarts of brokers and replicas, and to a broker's new
    /// address. It runs until its task is aborted.
    pub(super) async fn follow(self, watch: RouteWatch, topic: String, mut queues: Vec<Queue>) {
        let mut masters = BTreeMap::<String, Arc<Mutex<Master>>>::new();
        let (mut known, mut reading, mut changes) =
            (BTreeSet::new(), JoinSet::new(), watch.changes());
        // With `--from latest`, a queue that is found later is read from the time at which this command started.
        let (mut begin, later) = match self.from {
            StartAt::Earliest => (StartFrom::First, StartFrom::First),
            StartAt::Latest => (StartFrom::Last, StartFrom::Time(SystemTime::now())),
        };
        loop {
            for queue in queues.drain(..) {
                let master = Arc::clone(masters.entry(queue.broker.clone()).or_default());
                master.lock().last_id = queue.id;
                if queue.address.is_some() && queue.address != master.lock().address {
                    let mut master = master.lock();
                    master.address.clone_from(&queue.address);
                    std::mem::take(&mut master.replaced).cancel();
                }
                if known.insert((queue.broker.clone(), queue.id)) {
                    reading.spawn(self.clone().follow_queue(queue, master, [begin, later]));
                }
            }
            begin = later;
            changes.changed().await.expect("the watch runs until it is dropped");
            // While the topic has no route, the queues stay as they were.
            if let Some(Some(route)) = changes.borrow_and_update().routes.get(&topic) {
                queues = readable(&topic, route);
            }
        }
    }

    /// Follows a queue from `begin`, or from `later` if its broker does not answer the first request.
    async fn follow_queue(
        self,
        mut queue: Queue,
        master: Arc<Mutex<Master>>,
        [mut begin, later]: [StartFrom; 2],
    ) {
        let (mut first, mut offset, mut has_failed) = (None, None, false);
        let swap_silent = |is_silent| std::mem::replace(&mut master.lock().is_silent, is_silent);
        while !self.messages.is_closed() {
            if queue.id > master.lock().last_id {
                // The queue has left the route, so its last failure says nothing about the broker.
                master.lock().is_silent &= !std::mem::take(&mut has_failed);
                sleep(PAUSE).await;
                continue;
            }
            // The token is taken first, so that it is cancelled if the address changes afterwards.
            let replaced = master.lock().replaced.clone();
            queue.address.clone_from(&master.lock().address);
            let pulling = async {
                match offset {
                    Some(offset) => self.pull(&queue, offset, HOLD).await,
                    None => self.offset(&queue, begin).await.map(|next| (Vec::new(), next)),
                }
            };
            let pulled = replaced.run_until_cancelled(pulling).await;
            if offset.is_none() && !matches!(pulled, Some(Ok(_))) {
                begin = later;
            }
            let Some(pulled) = pulled else { continue };
            match &pulled {
                Ok(_) if has_failed && swap_silent(false) => {
                    complain(format!("signpost: broker {} answers again", queue.broker));
                }
                Err(failure) if !swap_silent(true) => {
                    complain(format!("signpost: {failure}; it is asked again until it answers"));
                }
                _ => {}
            }
            has_failed = pulled.is_err();
            let Ok((found, next)) = pulled else {
                sleep(PAUSE).await;
                continue;
            };
            // A search by time may return the last message before that time, so only the first one is checked for its age.
            let first = *first.get_or_insert(next);
            let oldest_ms =
                if let StartFrom::Time(time) = begin { unix_ms(time) } else { i64::MIN };
            for message in &found {
                if message.queue_offset != first || message.store_timestamp_ms >= oldest_ms {
                    self.show(&queue, message).await;
                }
            }
            if offset.replace(next).is_some_and(|before| found.is_empty() && next <= before) {
                sleep(PAUSE).await;
            }
        }
    }

    /// Passes a message on if it has a wanted tag. Brokers compare only the hashes of tags.
    async fn show(&self, queue: &Queue, message: &StoredMessage) {
        let named = self.tags.as_deref().filter(|tags| !trim(tags).is_empty());
        let mut tags = named.unwrap_or(SUBSCRIBE_ALL).split("||").map(trim);
        if tags.any(|tag| tag == SUBSCRIBE_ALL || Some(tag) == message.property(properties::TAGS)) {
            // The callers end when the channel is closed.
            let _ = self.messages.send(ShownMessage::of(message, &queue.broker)).await;
        }
    }

    /// Returns the records from `offset` on, and the next offset to pull, which may be lower than `offset`. While there
    /// are no records, the broker may hold the pull for `hold`.
    async fn pull(
        &self,
        queue: &Queue,
        offset: i64,
        hold: Duration,
    ) -> Result<(Vec<StoredMessage>, i64), Failure> {
        let suspend = if hold.is_zero() { 0 } else { sys_flag::SUSPEND };
        let header = PullHeader {
            consumer_group: TOOLS_GROUP.to_owned(),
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
        let read = |answer: RemotingCommand| {
            let body = if answer.code == SUCCESS { answer.body } else { Default::default() };
            let next = PullResponse::from_ext(&answer.ext)?.next_begin_offset;
            Ok((StoredMessage::decode_all(body)?, next))
        };
        self.ask(queue, command, &PULLED, read).await
    }

    /// The offset of a place in the queue. For `StartFrom::Time` it may be that of the last message before that time.
    pub(super) async fn offset(&self, queue: &Queue, place: StartFrom) -> Result<i64, Failure> {
        let Queue { topic, broker, id, .. } = queue;
        let ext = ExtFields::new().with("topic", topic).with("queueId", id).with("bname", broker);
        let (code, ext) = match place {
            StartFrom::First => (request::GET_MIN_OFFSET, ext),
            StartFrom::Last => (request::GET_MAX_OFFSET, ext),
            StartFrom::Time(time) => {
                (request::SEARCH_OFFSET_BY_TIMESTAMP, ext.with("timestamp", unix_ms(time)))
            }
        };
        let read =
            |answer: RemotingCommand| Ok(OffsetResponseHeader::from_ext(&answer.ext)?.offset);
        self.ask(queue, RemotingCommand::request(code).with_ext(ext), &[SUCCESS], read).await
    }

    /// Sends a request to a queue's master, and reads an answer that has one of the expected codes.
    async fn ask<T>(
        &self,
        Queue { id, broker, address, .. }: &Queue,
        command: RemotingCommand,
        expected: &[i32],
        read: impl FnOnce(RemotingCommand) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Failure> {
        let Some(address) = address else {
            return Err(Failure::failed(format!("broker {broker} has no master to read from")));
        };
        let why = match self.brokers.invoke_patiently(address, command, TIMEOUT).await {
            Ok(answer) if expected.contains(&answer.code) => match read(answer) {
                Ok(value) => return Ok(value),
                Err(problem) => format!("an answer that cannot be read: {problem}"),
            },
            Ok(answer) => format!("answered {} {}", answer.code, answer.remark.unwrap_or_default()),
            Err(error) => error.cause().to_string(),
        };
        Err(Failure::failed(format!("queue {id} of broker {broker} at {address}: {why}")))
    }
}
