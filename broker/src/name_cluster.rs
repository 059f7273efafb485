//! What the name cluster knows of this broker's topics.
//!
//! The broker reads from the name cluster:
//!
//! - a topic's route, when a send names a topic or queue that the broker's own table lacks;
//! - a topic's route, before it stores the first message of a topic that it has created itself, because consumers find a
//!   topic only through the name cluster (retry and dead-letter topics are exempt);
//! - the pending topic changes, after each registration and every second;
//! - a topic's readable queues on all brokers, when a consumer asks for its assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use signpost_client::types::{PENDING_TOPICS, TopicTodo, TopicTodos};
use signpost_client::{Client, LeaseStatus, ReadMode};
use signpost_remoting::body::QueueRef;
use signpost_remoting::message::QUEUES_MAX;
use signpost_remoting::response;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::refused::Refused;
use crate::topics::{Topic, TopicFile};

/// One lookup waits at most this long for the name cluster.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of a lookup that no send has asked for. A linearizable read at distant replicas takes several round trips.
pub(crate) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// Two lookups of the same topic begin at least this far apart.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(20);
/// At most this many topics are looked up at the same time.
const LOOKUPS_MAX: usize = 1024;
/// How long a send keeps asking the name cluster whether its new topic has a route. Stock clients
/// wait 3 s for their answer.
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// The epoch of a broker without a registration.
const NOT_REGISTERED: u64 = 0;
/// No epoch has this value. It means that the broker has not caught up.
const NEVER: u64 = u64::MAX;

/// The changes of topics that this broker has to make. This value holds the catch-up lock, so no other task fetches the
/// changes until it is dropped.
pub(crate) struct PendingTopicChanges<'a> {
    /// The id of the name cluster, and the changes by topic. This is `None` if the name cluster has not answered.
    pub(crate) listed: Option<(String, BTreeMap<String, TopicTodo>)>,
    /// When the request for them began.
    pub(crate) began: Instant,
    /// The registration epoch for which the broker counts as caught up once it has made these changes.
    epoch: u64,
    /// Held until the changes are made, so that nobody asks for them again meanwhile.
    _asked_at: MutexGuard<'a, Option<Instant>>,
}

/// What the name cluster says of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteAnswer {
    /// The route gives this broker these queues.
    OnThisBroker(Topic),
    /// No route lists this broker.
    NotOnThisBroker,
    /// There was no answer.
    Unknown,
}

pub(crate) struct NameCluster {
    client: Client,
    broker_name: String,
    lookups: Mutex<BTreeMap<String, LastLookup>>,
    /// The state of this broker's registration.
    pub(crate) lease: watch::Receiver<LeaseStatus>,
    /// Topics that this broker has created and the name cluster has not confirmed yet. Topics that were on disk at the
    /// start count as confirmed.
    pub(crate) unconfirmed: TopicSet,
    /// Retry and dead-letter topics that this broker has created and not yet seen in a route. No send waits for that.
    pub(crate) new_group_topics: TopicSet,
    /// Topics whose deletion the name cluster has ordered and this broker has not finished. The broker refuses new messages
    /// for them, because a retry of the deletion would delete these too. This repeats what `TopicChanges` knows, for sends
    /// to read without its lock.
    pub(crate) being_deleted: TopicSet,
    /// Topics whose deletion the name cluster listed as pending in its last answer. Sends to them are not stored even after
    /// the local deletion, because a restarted broker or a new master would repeat it.
    pub(crate) listed_deletions: TopicSet,
    /// Why pending changes failed at the last catch-up, by topic. A failure that repeats is logged once.
    pub(crate) failed_changes: Mutex<BTreeMap<String, String>>,
    /// Locked while changes of topics are asked for and made. The value is the time at which the last catch-up began.
    pub(crate) catching_up: AsyncMutex<Option<Instant>>,
    /// The registration's epoch at the last catch-up.
    caught_up_in: AtomicU64,
    /// The epoch in which the last catch-up got no answer, if the broker held no lease then.
    cut_off_in: AtomicU64,
}

/// When the most recent lookup of a topic began, and its answer. It is locked during a lookup.
type LastLookup = Arc<AsyncMutex<Option<(Instant, RouteAnswer)>>>;

impl NameCluster {
    pub(crate) fn new(client: &Client, broker_name: &str) -> Self {
        Self {
            client: client.with_timeout(LOOKUP_TIMEOUT),
            broker_name: broker_name.to_owned(),
            lookups: Mutex::default(),
            // This value means "not registered". The broker's start replaces it.
            lease: watch::Sender::default().subscribe(),
            unconfirmed: TopicSet::default(),
            new_group_topics: TopicSet::default(),
            being_deleted: TopicSet::default(),
            listed_deletions: TopicSet::default(),
            failed_changes: Mutex::default(),
            catching_up: AsyncMutex::default(),
            caught_up_in: AtomicU64::new(NEVER),
            cut_off_in: AtomicU64::new(NEVER),
        }
    }

    /// Looks up a topic. Only one lookup of a topic is under way at a time, and all callers that arrive meanwhile
    /// share the next one.
    pub(crate) async fn look_up(&self, topic: &str) -> RouteAnswer {
        let came = Instant::now();
        let Some(lookup) = self.lookup_lock(topic) else {
            sleep(LOOKUP_INTERVAL).await;
            return RouteAnswer::Unknown;
        };
        let mut last = lookup.lock().await;
        if let Some((begun, answer)) = &*last {
            if *begun >= came {
                return answer.clone();
            }
            sleep_until(*begun + LOOKUP_INTERVAL).await;
        }
        let begun = Instant::now();
        let answer = self.fetch_route(topic, LOOKUP_TIMEOUT).await;
        *last = Some((begun, answer.clone()));
        answer
    }

    pub(crate) async fn fetch_route(&self, topic: &str, timeout: Duration) -> RouteAnswer {
        let route = match self
            .client
            .with_timeout(timeout)
            .route(topic, ReadMode::Linearizable)
            .await
        {
            Ok(answer) => answer.value.unwrap_or_default(),
            Err(error) => {
                tracing::debug!(topic, %error, "the name cluster cannot say whether it has this topic");
                return RouteAnswer::Unknown;
            }
        };
        let ours = route.queue_datas.into_iter().find(|data| data.broker_name == self.broker_name);
        let Some(ours) = ours else { return RouteAnswer::NotOnThisBroker };
        RouteAnswer::OnThisBroker(Topic {
            read_queue_nums: ours.read_queue_nums.min(QUEUES_MAX),
            write_queue_nums: ours.write_queue_nums.min(QUEUES_MAX),
            perm: ours.perm,
            topic_sys_flag: ours.topic_sys_flag,
            order: false,
        })
    }

    /// Returns whether the name cluster has acknowledged this broker's registration and its changes of this topic. It
    /// waits up to `LOOKUP_TIMEOUT` for that. Until then a route may be that of an earlier process or master.
    pub(crate) async fn is_up_to_date(&self, topics: &TopicFile, topic: &str) -> bool {
        let until = Instant::now() + LOOKUP_TIMEOUT;
        while self.epoch() == NOT_REGISTERED || !topics.is_acknowledged(topic).await {
            if Instant::now() >= until {
                return false;
            }
            sleep(LOOKUP_INTERVAL).await;
        }
        true
    }

    /// If this topic is in `unconfirmed`, waits until its route contains this broker.
    pub(crate) async fn wait_until_routed(&self, topic: &str) -> Result<(), Refused> {
        let until = Instant::now() + CONFIRM_TIMEOUT;
        while self.unconfirmed.has(topic) {
            match self.look_up(topic).await {
                RouteAnswer::OnThisBroker(_) => self.unconfirmed.remove(topic),
                _ if Instant::now() < until => {}
                _ => return Err(not_confirmed(topic)),
            }
        }
        Ok(())
    }

    /// The queues of a topic that consumers read, on all brokers; None if there was no answer.
    pub(crate) async fn read_queues(&self, topic: &str) -> Option<Vec<QueueRef>> {
        let route = self.client.route(topic, ReadMode::Local).await.ok()?.value?;
        let queues = route.readable_queues(QUEUES_MAX).map(|(broker, id)| QueueRef {
            broker_name: broker.to_owned(),
            queue_id: id.cast_signed(),
            topic: topic.to_owned(),
        });
        Some(queues.collect())
    }

    /// Asks for the changes of topics that this broker still has to make. If the name cluster does not answer, a broker
    /// that has caught up in this epoch stays caught up. A broker that has not caught up refuses sends if it holds a
    /// lease. Without a lease, it serves the topics that it knows.
    pub(crate) async fn fetch_pending_changes<'a>(
        &self,
        mut asked_at: MutexGuard<'a, Option<Instant>>,
        timeout: Duration,
    ) -> PendingTopicChanges<'a> {
        let began = *asked_at.insert(Instant::now());
        let epoch = self.epoch();
        // We ask only for this broker's rows, because those of retired brokers are never removed.
        let quoted = serde_json::Value::from(&*self.broker_name).to_string();
        let asked = self.client.with_timeout(timeout).kv_containing(PENDING_TOPICS, &quoted).await;
        let todo = |(topic, text): (String, String)| {
            let mut todos: TopicTodos = serde_json::from_str(&text).ok()?;
            Some((topic, todos.remove(&self.broker_name)?))
        };
        let is_cut_off = asked.is_err() && !self.holds_lease();
        self.cut_off_in.store(if is_cut_off { epoch } else { NEVER }, Ordering::Release);
        let epoch = match &asked {
            // An answer never makes an unregistered broker count as caught up, because its registration may be under way,
            // and a topic may be deleted after this answer but before the registration arrives.
            Ok(_) if epoch == NOT_REGISTERED => NEVER,
            Ok(_) => epoch,
            Err(_) => self.caught_up_in.load(Ordering::Acquire),
        };
        let listed = asked.ok().map(|answer| {
            let rows = answer.value.unwrap_or_default().values.into_iter();
            let todos: BTreeMap<_, _> = rows.filter_map(todo).collect();
            let deleted = todos.keys().filter(|topic| todos[*topic].delete.is_some());
            self.listed_deletions.change(|topics| *topics = deleted.cloned().collect());
            (answer.freshness.cluster.unwrap_or_default(), todos)
        });
        PendingTopicChanges { listed, began, epoch, _asked_at: asked_at }
    }

    /// Records that the broker has caught up. Changes that failed are retried later.
    pub(crate) fn caught_up(&self, changes: PendingTopicChanges<'_>) {
        self.caught_up_in.store(changes.epoch, Ordering::Release);
    }

    /// Returns whether the broker must ask for changes of topics before it stores a message: its
    /// epoch has changed since the last catch-up. An unregistered broker asks before every send for
    /// as long as the name cluster answers.
    pub(crate) fn may_have_missed_changes(&self) -> bool {
        let epoch = self.epoch();
        self.caught_up_in.load(Ordering::Acquire) != epoch
            && (self.cut_off_in.load(Ordering::Acquire) != epoch || self.holds_lease())
    }

    /// Forgets the state of an earlier mastership. As a slave, this broker may have lost topics that it had created.
    pub(crate) fn begin_mastership(&self, has_topic: impl Fn(&str) -> bool) {
        self.cut_off_in.store(NEVER, Ordering::Release);
        self.unconfirmed.change(|topics| topics.retain(|topic| has_topic(topic)));
    }

    /// Whether this broker is registered, and its lease has not run out.
    pub(crate) fn holds_lease(&self) -> bool {
        self.lease.borrow().held_until.is_some_and(|until| Instant::now() < until)
    }

    fn epoch(&self) -> u64 {
        self.lease.borrow().epoch.unwrap_or(NOT_REGISTERED)
    }

    /// Returns the lock that serializes a topic's lookups, or None if too many topics are being looked up.
    fn lookup_lock(&self, topic: &str) -> Option<LastLookup> {
        let mut lookups = self.lookups.lock();
        if let Some(lookup) = lookups.get(topic) {
            return Some(Arc::clone(lookup));
        }
        if lookups.len() >= LOOKUPS_MAX {
            lookups.retain(|_, lookup| Arc::strong_count(lookup) > 1);
        }
        (lookups.len() < LOOKUPS_MAX).then(|| lookups.entry(topic.to_owned()).or_default().clone())
    }
}

/// Refuses a message for a new topic, so that its producer tries another broker, which may reach the name cluster.
pub(crate) fn not_confirmed(topic: &str) -> Refused {
    let text = format!(
        "topic[{topic}] is new, and the name cluster cannot confirm it now: nobody would find the message"
    );
    Refused::new(response::SERVICE_NOT_AVAILABLE, text)
}

/// A set of topics that is nearly always empty.
#[derive(Debug, Default)]
pub(crate) struct TopicSet {
    topics: RwLock<BTreeSet<String>>,
    /// The number of these topics. While it is 0, no send takes the lock.
    count: AtomicUsize,
}

impl TopicSet {
    pub(crate) fn has(&self, topic: &str) -> bool {
        self.count.load(Ordering::Acquire) > 0 && self.topics.read().contains(topic)
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.topics.read().iter().cloned().collect()
    }

    pub(crate) fn add(&self, topic: &str) {
        self.change(|topics| topics.insert(topic.to_owned()));
    }

    pub(crate) fn remove(&self, topic: &str) {
        if self.has(topic) {
            self.change(|topics| topics.remove(topic));
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeSet<String>) -> T) {
        let mut topics = self.topics.write();
        change(&mut topics);
        self.count.store(topics.len(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use signpost_testkit::name_cluster::{FakeCluster, Mode};

    use super::*;

    #[test]
    fn a_set_has_topics_until_they_are_removed() {
        let set = TopicSet::default();
        set.add("T");
        set.add("T");
        set.add("U");
        assert!(set.has("T") && !set.has("V"));
        set.remove("T");
        set.remove("V");
        assert!(!set.has("T") && set.has("U"));
        set.remove("U");
        assert_eq!(set.count.load(Ordering::Acquire), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_mastership_forgets_lost_topics_and_that_the_name_cluster_was_away() {
        let fake = FakeCluster::new(1);
        let mut names = NameCluster::new(&fake.client(Default::default()), "a");
        for (mode, must_ask_again) in [(Mode::Up, true), (Mode::Dead, false)] {
            fake.set_mode(0, mode);
            let asked_at = names.catching_up.lock().await;
            names.caught_up(names.fetch_pending_changes(asked_at, LOOKUP_TIMEOUT).await);
            assert_eq!(names.may_have_missed_changes(), must_ask_again, "it is not registered");
        }
        let held_until = Some(Instant::now() + CONFIRM_TIMEOUT);
        names.lease = watch::channel(LeaseStatus { held_until, ..LeaseStatus::default() }).1;
        assert!(names.may_have_missed_changes(), "with a lease it is not cut off");
        tokio::time::advance(CONFIRM_TIMEOUT).await;
        names.unconfirmed.change(|topics| *topics = ["kept", "lost"].map(String::from).into());
        names.begin_mastership(|topic| topic == "kept");
        assert!(names.may_have_missed_changes());
        assert!(names.unconfirmed.has("kept") && !names.unconfirmed.has("lost"));
    }

    #[tokio::test]
    async fn only_lookups_that_are_under_way_count_for_the_limit() {
        let names = NameCluster::new(&FakeCluster::new(1).client(Default::default()), "a");
        let mut under_way =
            Vec::from_iter((0..=LOOKUPS_MAX).filter_map(|n| names.lookup_lock(&n.to_string())));
        assert_eq!(under_way.len(), LOOKUPS_MAX);
        under_way.pop();
        assert!(names.lookup_lock("next").is_some());
    }
}
