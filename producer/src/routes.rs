//! The route cache. A task of its own watches the routes of all topics that the producer uses. Sends read its latest
//! table. If the watch has reached its topic limit, the least recently used topic without a send in flight is evicted.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use lru::LruCache;
use parking_lot::Mutex;
use signpost_client::{RouteTable, RouteWatch, WatchError};
use tokio::time::{Instant, timeout_at};

use crate::config::ProducerConfig;
use crate::message::check_topic;
use crate::outcome::Cause;
use crate::queues::TopicQueues;

/// The route cache.
pub(crate) struct Routes {
    pub(crate) watch: RouteWatch,
    default_topic: String,
    default_topic_queue_nums: u32,
    topics: Mutex<WatchedTopics>,
    first_position: usize,
}

type WatchedTopics = LruCache<String, Arc<TopicState>>;

/// What is remembered of a topic besides its route.
pub(crate) struct TopicState {
    pub(crate) name: String,
    /// Counts how often a queue of this topic was chosen, for round robin. Retries count too.
    position: AtomicUsize,
    /// The queues that were computed last, and the route table that they were computed from. The reference is weak, so
    /// that old tables are freed.
    computed: Mutex<(Weak<RouteTable>, Arc<TopicQueues>)>,
    /// Whether its last route had an order configuration. If so, sends never use the default topic's route.
    is_ordered: AtomicBool,
}

impl TopicState {
    /// Advances the round-robin counter, and returns its previous value.
    pub(crate) fn next_position(&self) -> usize {
        self.position.fetch_add(1, Ordering::Relaxed)
    }
}

impl Routes {
    pub(crate) fn new(watch: RouteWatch, config: &ProducerConfig, first_position: usize) -> Self {
        let default_topic = config.default_topic.clone();
        let default_topic_queue_nums = config.default_topic_queue_nums;
        let topics = Mutex::new(LruCache::unbounded());
        Self { watch, default_topic, default_topic_queue_nums, topics, first_position }
    }

    /// The state of a topic. Its route is watched from now on.
    pub(crate) fn topic(&self, name: &str) -> Result<Arc<TopicState>, Cause> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(name) {
            return Ok(Arc::clone(topic));
        }
        check_topic(name)?;
        self.watch.add(&self.default_topic)?;
        while let Err(error) = self.watch.add(name) {
            if error != WatchError::TooMany || !self.forget_idle_topic(&mut topics) {
                return Err(error.into());
            }
        }
        let topic = Arc::new(TopicState {
            name: name.to_owned(),
            position: AtomicUsize::new(self.first_position),
            computed: Mutex::default(),
            is_ordered: AtomicBool::new(false),
        });
        topics.put(name.to_owned(), Arc::clone(&topic));
        Ok(topic)
    }

    /// Stops watching the topic that has been unused for the longest time. `false` means that each topic has a send in
    /// flight.
    fn forget_idle_topic(&self, topics: &mut WatchedTopics) -> bool {
        let mut idle = topics.iter().rev().filter(|(_, topic)| Arc::strong_count(topic) == 1);
        let oldest = idle.find(|(name, _)| **name != self.default_topic);
        let Some(name) = oldest.map(|(name, _)| name.clone()) else { return false };
        topics.pop(&name);
        self.watch.remove(&name);
        true
    }

    /// The topic's current queues. This waits only if the cache has no answer for the topic yet.
    pub(crate) async fn queues(
        &self,
        topic: &TopicState,
        deadline: Instant,
    ) -> Result<Arc<TopicQueues>, Cause> {
        let mut table = self.watch.routes();
        if !self.has_answer(topic, &table) {
            let mut changes = self.watch.changes();
            let answered = changes.wait_for(|table| self.has_answer(topic, table));
            table = match timeout_at(deadline, answered).await {
                Ok(Ok(table)) => Arc::clone(&table),
                Ok(Err(_ended)) => return Err(Cause::Closed),
                Err(_elapsed) => return Err(Cause::RouteUnknown { topic: topic.name.clone() }),
            };
        }
        let queues = self.compute(topic, &table);
        if queues.is_empty() {
            return Err(Cause::NoRoute { topic: topic.name.clone() });
        }
        Ok(queues)
    }

    /// Returns whether the name cluster has answered for this topic. If the topic does not exist,
    /// the answer for the default topic is needed too.
    fn has_answer(&self, topic: &TopicState, table: &RouteTable) -> bool {
        match table.routes.get(&topic.name) {
            Some(Some(_)) => true,
            Some(None) => table.routes.contains_key(&self.default_topic),
            None => false,
        }
    }

    /// Computes the topic's queues, but only once for each table: there are many sends, and few changes.
    fn compute(&self, topic: &TopicState, table: &Arc<RouteTable>) -> Arc<TopicQueues> {
        let (of, queues) = &mut *topic.computed.lock();
        if of.as_ptr() == Arc::as_ptr(table) {
            return Arc::clone(queues);
        }
        let route = |name: &str| table.routes.get(name).and_then(Option::as_ref);
        *queues = Arc::new(match (route(&topic.name), route(&self.default_topic)) {
            (Some(own), _) => {
                let is_ordered = own.order_topic_conf.as_ref().is_some_and(|conf| !conf.is_empty());
                topic.is_ordered.store(is_ordered, Ordering::Relaxed);
                TopicQueues::of(own)
            }
            (None, Some(default)) if !topic.is_ordered.load(Ordering::Relaxed) => {
                TopicQueues::of_default(default, self.default_topic_queue_nums)
            }
            (None, _) => TopicQueues::default(),
        });
        *of = Arc::downgrade(table);
        Arc::clone(queues)
    }
}
