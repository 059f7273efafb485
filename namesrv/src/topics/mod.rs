//! Changes of topics reach the brokers, too: a topic that is created, changed or deleted through the name service is
//! created, changed or deleted on its brokers, as `mqadmin` does it.
//!
//! ```text
//! change ──► leader: one change of a topic at a time ──► routes (one log entry) ──► its brokers, all at once ──► answer
//!                                                                                     └── not confirmed ──► pending row
//! registration ──► without the topics whose deletion its broker has not confirmed                 worker ◄──┘
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | this file | [`Topics`]: what is left out of registrations |
//! | `change` | one change at the leader, from the routes to the answer |
//! | `settings` | a change keeps what it does not name (pure) |
//! | `system` | topics that nobody may change (pure) |
//! | `holders` | the brokers that a change concerns, and whether replicas may call them |
//! | `locked` | one topic while it is changed: the calls to its brokers, and writes of its pending row |
//! | `message_type` | copies a topic's message type to the brokers on which it is new |
//! | [`lag`] | asks brokers how far their consumer groups are behind |
//! | [`pending`] | what brokers have not confirmed yet, as replicated rows (pure) |
//! | `worker` | tells the brokers again when they are back |
//!
//! While a broker is called, no lock is held that its registration needs: a stock broker registers, and waits for the
//! answer, before it answers `UPDATE_AND_CREATE_TOPIC`. Only changes of the same topic wait for one another.

mod change;
mod holders;
pub(crate) mod lag;
mod locked;
mod message_type;
pub(crate) mod pending;
mod settings;
pub(crate) mod system;
mod worker;

pub(crate) use self::holders::{routed_brokers, told_of_deletion};
pub(crate) use self::settings::{changed as changed_queues, queues_of};
pub(crate) use self::system::is_of_brokers;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::machine::Term;
use signpost_remoting::Client;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::{Instant, timeout_at};

use crate::errors::{ServiceError, Unavailable};
use crate::keyed_locks::KeyedLocks;
use crate::machine::PublishedTables;
use crate::routes::command::{BrokerName, Patch, Protocol, QueueConfig, Register, Topic};
use crate::service::NameService;

/// The words by which [`Topics::refuse_if_deleted`] is recognised. The first release could not read a new kind of error.
pub(crate) const UNDELETED: &str = "has not confirmed the deletion of";

/// How many changes of topics may be in progress or wait.
const CHANGES_MAX: usize = 4_096;

/// A broker that has not registered a topic for this long no longer has it. Stock brokers repeat their registrations at
/// least once a minute.
const LISTED_FOR: Duration = Duration::from_secs(70);
/// When `Topics::last_registered` would grow beyond this size, entries older than [`LISTED_FOR`] are dropped.
const LISTED_MAX: usize = 10_000;

/// What the leader keeps to change topics on brokers.
pub(crate) struct Topics {
    client: Client,
    published: Arc<PublishedTables>,
    locks: KeyedLocks<Topic>,
    /// Brokers' writes hold the read lock. A deletion takes and drops the write lock, to wait for those under way.
    broker_writes: RwLock<()>,
    /// For each broker that is being told of a change of a topic: whether the topic is accepted in its registrations.
    /// This takes precedence over the pending row.
    overrides: Mutex<BTreeMap<Topic, BTreeMap<BrokerName, TopicOverride>>>,
    /// The last time that each broker registered a topic that it must delete.
    last_registered: Mutex<BTreeMap<(Topic, BrokerName), Instant>>,
    /// The stock brokers that have left a change unanswered, and may still execute it.
    silent: Mutex<BTreeSet<BrokerName>>,
    lags: lag::RecentLags,
}

/// Whether a topic is accepted in the registrations of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TopicOverride {
    Accepted,
    /// The broker has not confirmed its deletion.
    Ignored,
    /// The topic was deleted while the broker was away. It is ignored only if the broker can be told of the deletion.
    /// Otherwise, for example after a manual registration, it is accepted.
    IgnoredIfCallable,
}

impl NameService {
    /// Call this before checking a write for deleted topics. No deletion can come between that check and the log entry,
    /// if the write is proposed in the returned term and while the guard is held.
    pub(crate) async fn hold_off_deletions(
        &self,
        deadline: Instant,
    ) -> Result<(Term, RwLockReadGuard<'_, ()>), ServiceError> {
        let term = self.rounds.caught_up_term(deadline).await?;
        let guard = timeout_at(deadline, self.topics.broker_writes.read()).await;
        Ok((term, guard.map_err(|_| Unavailable::Contended)?))
    }
}

impl Topics {
    pub(crate) fn new(client: Client, published: Arc<PublishedTables>) -> Self {
        let locks = KeyedLocks::new(CHANGES_MAX, "changes of topics");
        let (broker_writes, overrides, last_registered, silent, lags) = Default::default();
        Self { client, published, locks, broker_writes, overrides, last_registered, silent, lags }
    }

    /// The registration without the topics whose deletion this broker has not confirmed. `can_receive_deletions` says whether the
    /// broker can be told of a deletion: it is a stock broker, or replicas may connect to it. If it cannot, topics that
    /// were deleted while it was away or could not be called stay in the registration.
    pub(crate) fn without_deleted<'r>(
        &self,
        register: &'r Register,
        can_receive_deletions: bool,
    ) -> Cow<'r, Register> {
        // A stock broker's registration adds to its earlier ones. So an earlier topic stays unless `gone` lists it.
        let view = self.published.load();
        let merged = view.tables.registration(&register.key);
        let merged = merged.filter(|_| register.protocol == Protocol::Remoting);
        let stays = |topic: &str| merged.is_some_and(|live| live.content.get(topic).is_some());
        let lists = |topic: &str| register.topics.contains(topic) || stays(topic);
        let deleted = self.deleted(&register.key.name, can_receive_deletions, lists);
        if deleted.is_empty() {
            return Cow::Borrowed(register);
        }
        self.note_listed(&register.key.name, &deleted);
        let mut register = register.clone();
        register.topics =
            register.topics.iter().filter(|(topic, _)| !deleted.contains(*topic)).collect();
        register.mappings.retain(|topic, _| !deleted.contains(topic));
        register.gone.extend(deleted.into_iter().filter(|topic| stays(topic)));
        Cow::Owned(register)
    }

    /// The patch without the topics whose deletion this broker has not confirmed. Topics that were deleted while the
    /// broker was away stay in the patch, as in [`Self::without_deleted`] with `can_receive_deletions` false.
    pub(crate) fn patch_without_deleted<'p>(&self, patch: &'p Patch) -> Cow<'p, Patch> {
        let lists = |topic: &str| patch.topics.get(topic).is_some_and(Option::is_some);
        let deleted = self.deleted(&patch.key.name, false, lists);
        if deleted.is_empty() {
            return Cow::Borrowed(patch);
        }
        let mut patch = patch.clone();
        patch.topics.retain(|topic, _| !deleted.contains(topic));
        Cow::Owned(patch)
    }

    /// Refuses to route a topic to a broker that will delete it, together with any new messages.
    pub(crate) fn refuse_if_deleted(
        &self,
        topic: &str,
        to: &BTreeMap<BrokerName, QueueConfig>,
    ) -> Result<(), Unavailable> {
        let is_deleted =
            |name: &&BrokerName| !self.deleted(name, true, |it| it == topic).is_empty();
        let Some(name) = to.keys().find(is_deleted) else { return Ok(()) };
        let advice = "use `signpost topic create` (during an upgrade, at an upgraded replica)";
        Err(Unavailable::Refused(format!("{name} {UNDELETED} {topic}: {advice}")))
    }

    fn note_listed(&self, broker: &BrokerName, topics: &BTreeSet<Topic>) {
        let (mut last_registered, now) = (self.last_registered.lock(), Instant::now());
        if last_registered.len() + topics.len() > LISTED_MAX {
            last_registered.retain(|_, last| now < *last + LISTED_FOR);
        }
        last_registered.extend(topics.iter().map(|topic| ((topic.clone(), broker.clone()), now)));
    }

    /// Whether this broker has left the deleted topic out of its registrations for [`LISTED_FOR`], or is not known to
    /// have registered it at all. Then the broker no longer has the topic.
    fn is_unlisted(&self, broker: &BrokerName, topic: &Topic) -> bool {
        let last = self.last_registered.lock().get(&(topic.clone(), broker.clone())).copied();
        last.is_none_or(|last| last + LISTED_FOR <= Instant::now())
    }

    fn deleted(
        &self,
        broker: &str,
        can_receive_deletions: bool,
        lists: impl Fn(&str) -> bool,
    ) -> BTreeSet<Topic> {
        // An override is removed once its pending row is published. So the overrides are locked before the tables are loaded.
        // Otherwise this could see old tables without the row, and find the override already removed.
        let overrides = self.overrides.lock();
        let (mut deleted, tables) = (BTreeSet::new(), &self.published.load().tables);
        for (topic, todos) in pending::listed(tables, &lists) {
            let Some(todo) = todos.get(broker) else { continue };
            let is_due = todo.delete.is_some() && (can_receive_deletions || !todo.away);
            if is_due && !pending::is_routed_again(tables, topic, broker, todo) {
                deleted.insert(topic.to_owned());
            }
        }
        for (topic, by_broker) in &*overrides {
            match by_broker.get(broker).filter(|_| lists(topic)) {
                Some(TopicOverride::Accepted) => deleted.remove(topic),
                Some(TopicOverride::IgnoredIfCallable) if !can_receive_deletions => continue,
                Some(_) => deleted.insert(topic.clone()),
                None => continue,
            };
        }
        deleted
    }
}
