//! Follows a topic's queues for as long as somebody takes the messages: over restarts of brokers and
//! replicas, to a broker's new address, and into queues that are added meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::Utc;
use signpost_client::{Client, ReadMode};
use signpost_local::lock;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::StartAt;
use super::queue::{HOLD, Place, Pulled, Queue, QueueReader, readable};
use super::shown::ShownMessage;
use crate::output::complain;

/// Between two looks at the topic's route.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Before a broker is asked again that had nothing or did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// What the queues' tasks share.
pub(super) struct Follower {
    reader: QueueReader,
    messages: mpsc::Sender<ShownMessage>,
    /// The address of each broker's master, as it was last known.
    addresses: Mutex<BTreeMap<String, String>>,
    /// The brokers that were reported as not answering. That is said once for all queues of a broker.
    silent: Mutex<BTreeSet<String>>,
}

impl Follower {
    pub(super) fn new(reader: QueueReader, messages: mpsc::Sender<ShownMessage>) -> Self {
        Self { reader, messages, addresses: Mutex::default(), silent: Mutex::default() }
    }

    /// Follows these queues of the topic and all that come. Ends with its task only.
    pub(super) async fn run(self, names: Client, topic: String, mut queues: Vec<Queue>) {
        let follower = Arc::new(self);
        let mut known = BTreeSet::new();
        let mut reading = JoinSet::new();
        // In a queue that is found later, all is new that has come since now.
        let (mut begin, later) = match follower.reader.from {
            StartAt::Earliest => (Place::First, Place::First),
            StartAt::Latest => (Place::End, Place::Time(Utc::now().timestamp_millis())),
        };
        loop {
            for queue in queues.drain(..) {
                lock(&follower.addresses).insert(queue.broker.clone(), queue.address.clone());
                if known.insert((queue.broker.clone(), queue.id)) {
                    let follower = Arc::clone(&follower);
                    reading.spawn(async move { follower.follow(queue, begin).await });
                }
            }
            begin = later;
            sleep(LOOK_INTERVAL).await;
            // Without an answer, and while the topic has no route, the queues stay as they were.
            let answer = names.route(&topic, ReadMode::Local).await;
            if let Some(route) = answer.ok().and_then(|answer| answer.value) {
                queues = readable(&topic, &route);
            }
        }
    }

    /// Reads one queue until nobody takes its messages.
    async fn follow(&self, mut queue: Queue, begin: Place) {
        let (mut offset, mut has_failed) = (None, false);
        let oldest_ms = if let Place::Time(ms) = begin { ms } else { i64::MIN };
        loop {
            queue.address.clone_from(&lock(&self.addresses)[&queue.broker]);
            let nothing = |next| Pulled { found: Vec::new(), next };
            let pulled = match offset {
                Some(offset) => self.reader.pull(&queue, offset, HOLD).await,
                None => self.reader.offset(&queue, begin).await.map(nothing),
            };
            match &pulled {
                Ok(_) if has_failed && lock(&self.silent).remove(&queue.broker) => {
                    complain(format!("signpost: broker {} answers again", queue.broker));
                }
                Err(failure) if lock(&self.silent).insert(queue.broker.clone()) => {
                    complain(format!("signpost: {failure}; it is asked again until it answers"));
                }
                _ => {}
            }
            has_failed = pulled.is_err();
            let Ok(Pulled { found, next }) = pulled else {
                sleep(PAUSE).await;
                continue;
            };
            let new = found.iter().filter(|message| message.store_timestamp_ms >= oldest_ms);
            for message in new.filter(|message| self.reader.is_wanted(message)) {
                if self.messages.send(ShownMessage::of(message, &queue.broker)).await.is_err() {
                    return;
                }
            }
            if offset.replace(next).is_some_and(|before| found.is_empty() && next <= before) {
                sleep(PAUSE).await;
            }
        }
    }
}
