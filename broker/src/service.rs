//! [`Service`]: the state of a running broker, from which it answers requests. The folder `requests` holds a file for
//! each kind of request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use signpost_remoting::{Connection, perm, response};
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio_util::task::TaskTracker;

use crate::attributes::TopicAttributes;
use crate::clients::Clients;
use crate::clock::Clock;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::config::BrokerConfig;
use crate::data_dir::DataDir;
use crate::deletions::Deletions;
use crate::groups::Groups;
use crate::held::HeldPulls;
use crate::locks::QueueLocks;
use crate::metrics::Metrics;
use crate::name_cluster::NameCluster;
use crate::offsets::Offsets;
use crate::panics::Panics;
use crate::refused::Refused;
use crate::replication::Replication;
use crate::schedule::Schedule;
use crate::store::read::Reader;
use crate::store::{Store, StoreError};
use crate::topic_changes::TopicChanges;
use crate::topics::{Topic, TopicFile};

/// The state of a running broker.
pub(crate) struct Service {
    pub(crate) config: BrokerConfig,
    pub(crate) data_dir: Arc<DataDir>,
    /// Delays, locks and leases of clients are measured by this clock instead of the wall clock.
    pub(crate) clock: Arc<Clock>,
    pub(crate) store: Store,
    pub(crate) reader: Reader,
    /// `None` means that the broker is in no group.
    pub(crate) replication: Option<Arc<Replication>>,
    /// A consumer that is more than this many bytes behind the end of the log is served by a slave. `None` means that only
    /// masters are suggested.
    pub(crate) slave_reads_behind: Option<u64>,
    pub(crate) topics: Arc<TopicFile>,
    pub(crate) attributes: TopicAttributes,
    pub(crate) deletions: Deletions,
    pub(crate) name_cluster: NameCluster,
    /// Locked while a topic is being created, changed or deleted, so that this happens in order.
    pub(crate) topic_changes: AsyncMutex<TopicChanges>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) offsets: Arc<Offsets>,
    /// All connections of clients, by their ids.
    pub(crate) connections: Mutex<BTreeMap<u64, Connection>>,
    pub(crate) clients: Mutex<Clients<Connection>>,
    pub(crate) locks: Mutex<QueueLocks>,
    pub(crate) held: Arc<HeldPulls>,
    pub(crate) schedule: Schedule,
    pub(crate) metrics: Metrics,
    /// Bounds the bytes of messages that cannot be handed to the store at once.
    pub(crate) waiting_bytes: Arc<Semaphore>,
    /// Bounds the reads of the store.
    pub(crate) reads: ConcurrencyLimit,
    /// The broker's address as clients know it, which is part of every message and its id.
    pub(crate) store_host: SocketAddr,
    /// Counts the messages for which the broker chooses the queue.
    pub(crate) next_queue: AtomicU32,
    /// Work that is finished even if its client disconnects.
    pub(crate) tasks: TaskTracker,
    pub(crate) panics: Panics,
    /// Set when the broker is stopping: it stores no more messages.
    pub(crate) stopping: AtomicBool,
}

impl Service {
    /// Runs work that reads files on a thread where it may block, as soon as the bound on reads allows.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Refused> + Send + 'static,
    ) -> Result<T, Refused> {
        let service = self.clone();
        self.reads.run(&self.tasks, move || work(&service)).await
    }

    /// Like `blocking`, for one read of the store.
    pub(crate) async fn reading<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Reader) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Refused> {
        self.blocking(|service| read(&service.reader).map_err(Refused::not_read)).await
    }

    /// Returns a topic. Refuses one that does not exist, and a queue that consumers cannot read.
    pub(crate) fn readable(&self, topic: &str, queue_id: Option<u32>) -> Result<Topic, Refused> {
        let found = self.topics.get(topic).ok_or_else(|| Refused::no_topic(topic))?;
        match queue_id {
            Some(queue_id) if queue_id >= found.read_queue_nums => Err(Refused::system(format!(
                "queueId[{}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}]",
                queue_id.cast_signed(),
                found.read_queue_nums
            ))),
            _ => Ok(found),
        }
    }

    /// Checks that a group may have progress and a lock in this queue. It may also in a removed queue that has had messages,
    /// because a consumer may still work on those.
    pub(crate) fn check_consumable(&self, topic: &str, queue_id: u32) -> Result<(), Refused> {
        let is_used = self.reader.stored_bounds(topic, queue_id.cast_signed()).max_offset > 0;
        self.readable(topic, (!is_used).then_some(queue_id)).map(drop)
    }

    /// Changes a topic's offsets, unless it was deleted meanwhile: a later topic of that name would inherit them.
    pub(crate) fn change_offsets(
        &self,
        topic: &str,
        change: impl FnOnce(&Offsets) -> Result<(), Refused>,
    ) -> Result<(), Refused> {
        self.topics.block_removal(topic).map_or(Ok(()), |_removal_blocked| change(&self.offsets))
    }

    /// Refuses messages and changes of topics while the broker is stopping, or its group cannot take them. Producers
    /// then try another broker.
    pub(crate) fn may_store(&self) -> Result<(), Refused> {
        match self.stopping.load(Ordering::Relaxed) {
            true => Err(Refused::new(response::SERVICE_NOT_AVAILABLE, "the broker is stopping")),
            false => self.may_change(),
        }
    }

    /// The next of a topic's queues to write to.
    pub(crate) fn choose_queue(&self, topic: &Topic) -> i32 {
        let turn = self.next_queue.fetch_add(1, Ordering::Relaxed);
        (turn % topic.usable_queues()).cast_signed()
    }

    /// Removes old messages, and notices a full disk. The broker does this every ten seconds.
    pub(crate) async fn clean(self: &Arc<Self>) {
        let service = self.clone();
        let clean = move || {
            service.clock.tick();
            let needed_from = service.schedule.first_waiting(&service.reader);
            service.store.clean(service.clock.now_ms(), needed_from.unwrap_or(u64::MAX))
        };
        match self.tasks.spawn_blocking(clean).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::error!(%error, "cannot remove old messages"),
            Err(error) => tracing::error!(%error, "removing old messages panicked"),
        }
    }
}

/// Refuses messages for a topic that producers may not write.
pub(crate) fn check_writable(name: &str, topic: &Topic) -> Result<(), Refused> {
    if topic.perm & perm::WRITE == 0 {
        let text = format!("the topic[{name}] sending message is forbidden");
        return Err(Refused::new(response::NO_PERMISSION, text));
    }
    Ok(())
}
