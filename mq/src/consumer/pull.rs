//! [`PullConsumer`]: reads the queues that the program chooses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_producer::MessageQueue;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use super::held::{HeldQueue, Inbox, Shared};
use super::member::unwound;
use super::{Delivery, QueueStatus, Received, reader};
use crate::brokers::StartFrom;
use crate::error::Error;
use crate::topics::readable;

/// Reads the queues that it is assigned, each in its order, and stores progress only when it is told to: see
/// [`ConsumerBuilder::start_pull`](super::ConsumerBuilder::start_pull). It is no member of its group, so nothing keeps
/// another consumer from reading the same queue. Dropping it stores nothing.
#[derive(derive_more::Debug)]
#[debug("PullConsumer({:?})", shared.settings)]
pub struct PullConsumer {
    shared: Arc<Shared>,
    inbox: Inbox,
    readers: BTreeMap<MessageQueue, JoinHandle<Result<(), Error>>>,
    /// The topics whose routes may be watched, including those of former and of failed assignments.
    watched: BTreeSet<String>,
    _ends_readers: DropGuard,
}

impl PullConsumer {
    pub(super) fn new(shared: Arc<Shared>, inbox: Inbox) -> Self {
        let _ends_readers = shared.stop.clone().drop_guard();
        Self { shared, inbox, readers: BTreeMap::new(), watched: BTreeSet::new(), _ends_readers }
    }

    /// Reads these queues from now on, and no others: see [`Client::queues`](crate::Client::queues). A queue that is new
    /// begins at the group's progress, or else at [`start_from`](super::ConsumerBuilder::start_from).
    ///
    /// # Errors
    /// One of them does not exist, or the name service does not answer. Then the assignment stays as it was.
    pub async fn assign(
        &mut self,
        queues: impl IntoIterator<Item = MessageQueue>,
    ) -> Result<(), Error> {
        let (shared, queues) = (&self.shared, BTreeSet::from_iter(queues));
        let topics: BTreeSet<&str> = queues.iter().map(|queue| &*queue.topic).collect();
        // Topics leave the watch only when another one enters it, because only then does this call wait for a new
        // table. That table no longer has them, so a later call finds no outdated route.
        if topics.iter().any(|topic| !shared.routes.routes().routes.contains_key(*topic)) {
            let needed = self.readers.keys().chain(&queues).map(|queue| queue.topic.clone());
            let former = std::mem::replace(&mut self.watched, needed.collect());
            former.difference(&self.watched).for_each(|topic| shared.routes.remove(topic));
        }
        self.watched.extend(topics.iter().map(ToString::to_string));
        shared.client.add_to(&shared.routes, &Vec::from_iter(topics.iter().copied())).await?;
        let table = shared.routes.routes();
        let of_topic = |topic: &&str| Some(readable(topic, table.routes.get(*topic)?.as_ref()?));
        let known: BTreeSet<_> = topics.iter().filter_map(of_topic).flatten().collect();
        if let Some(missing) = queues.difference(&known).next() {
            return Err(Error::NoRoute(format!("there is no readable queue {missing}")));
        }
        for held in shared.queues() {
            // A queue that is already stopping is left over from a call whose future was dropped.
            if !queues.contains(&*held.queue) || held.stop.is_cancelled() {
                held.stop.cancel();
                if let Some(reader) = self.readers.get_mut(&*held.queue) {
                    unwound(reader.await)?;
                }
            }
        }
        self.readers.retain(|queue, _| shared.held.lock().contains_key(queue));
        for queue in queues {
            self.readers.entry(queue).or_insert_with_key(|queue| {
                let start = shared.settings.start_from;
                tokio::spawn(reader::hold(shared, queue.clone(), start, Duration::ZERO))
            });
        }
        for held in shared.queues() {
            held.tried.cancelled().await;
        }
        Ok(())
    }

    /// Returns up to `max` messages, as soon as there is one, or none after `wait`. Nothing is lost if the future is
    /// dropped. A queue whose broker fails gives nothing meanwhile: [`PullConsumer::queues`] says why.
    pub async fn poll(&mut self, max: usize, wait: Duration) -> Vec<Received> {
        let first = if max == 0 { None } else { timeout(wait, self.inbox.next()).await.ok() };
        let all = first.into_iter().chain(std::iter::from_fn(|| self.inbox.try_next())).take(max);
        all.filter_map(Delivery::finish).collect()
    }

    /// The next message of this queue is the one at `offset`.
    ///
    /// # Errors
    /// The queue is not assigned, it does not have this offset, or its broker does not answer.
    pub async fn seek(&mut self, queue: &MessageQueue, offset: i64) -> Result<(), Error> {
        let held = self.held(queue)?;
        let calls = held.calls()?;
        let (first, end) =
            tokio::try_join!(calls.offset_of(StartFrom::First), calls.offset_of(StartFrom::Last))?;
        if !(first..=end).contains(&offset) {
            let text = format!("{queue} has no offset {offset}: expected {first} to {end}");
            return Err(Error::Invalid(text));
        }
        held.with(|state| state.seek(offset));
        Ok(())
    }

    /// Like [`PullConsumer::seek`], but to the first message, the end, or a time. Returns the offset.
    ///
    /// # Errors
    /// The queue is not assigned, or its broker does not answer.
    pub async fn seek_to(&mut self, queue: &MessageQueue, place: StartFrom) -> Result<i64, Error> {
        let held = self.held(queue)?;
        let offset = held.calls()?.offset_of(place).await?;
        held.with(|state| state.seek(offset));
        Ok(offset)
    }

    /// Stores the progress of each assigned queue. Whatever [`PullConsumer::poll`] has returned counts as processed.
    ///
    /// # Errors
    /// The progress of a queue was not stored; that of others may be. Calling again is safe.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let queues = self.shared.queues();
        let each = join_all(queues.iter().map(HeldQueue::store_progress)).await;
        each.into_iter().try_for_each(|stored| stored.map(drop))
    }

    /// The assigned queues, with the progress that [`PullConsumer::commit`] would store.
    #[must_use]
    pub fn queues(&self) -> Vec<QueueStatus> {
        self.shared.status()
    }

    fn held(&self, queue: &MessageQueue) -> Result<Arc<HeldQueue>, Error> {
        let held = self.shared.held.lock().get(queue).cloned();
        held.ok_or_else(|| Error::Invalid(format!("{queue} is not assigned: call `assign` first")))
    }
}
