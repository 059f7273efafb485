//! Sends a topic's change again to the brokers that have not confirmed it. The leader does this at once when a broker
//! registers, and then again and again while it is registered.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use signpost_api::TopicPut;
use signpost_raft::machine::Index;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, timeout_at};

use super::holders::{Reach, embedded_master_has, master_has};
use super::locked::{ASKED_AGAIN, LockedTopic};
use super::pending::{self, PENDING_TOPICS, Todo};
use super::settings::queues_of;
use super::{LISTED_FOR, TopicOverride};
use crate::log::Role;
use crate::routes::command::{BrokerName, Protocol, RouteCommand, Topic};
use crate::routes::content::topic_hash;
use crate::routes::{Registration, RegistrationEvent};
use crate::service::NameService;

/// The pause between two passes over the pending changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// This shorter pause applies after a registration. Each pass reads all rows, so brokers that register together share one.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The first and the longest pause before a broker that does not confirm is told again. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long one topic at one broker may take. Once a pass has lasted this long, no broker gets a further topic in it.
const DEADLINE: Duration = Duration::from_secs(5);
const BROKERS_AT_ONCE: usize = 64;

/// When a broker that has not confirmed is told again.
struct Retry {
    at: Instant,
    pause: Duration,
    /// The topic that failed last. The next pass begins after it.
    failed: Topic,
}

/// When this leader first saw each pending change while its broker was registered, by [`change_key`].
type FirstSeen = BTreeMap<(Option<Index>, Index), Instant>;

/// The log index of a change, and the epoch of its broker.
fn change_key(todo: &Todo, master: &Registration) -> (Option<Index>, Index) {
    (todo.put.as_ref().map(|put| put.index).or(todo.delete), master.epoch)
}

impl NameService {
    /// Works on the pending changes while this replica leads.
    pub(crate) async fn run_topics(self: Arc<Self>) {
        let mut registrations = self.registrations.subscribe();
        let (mut retries, mut seen) = (BTreeMap::<BrokerName, Retry>::new(), FirstSeen::new());
        loop {
            let (looked_at, mut pause) = (Instant::now(), INTERVAL);
            while let Ok(change) = timeout_at(looked_at + pause, registrations.recv()).await {
                match change {
                    Ok(Some(change)) if matches!(change.what, RegistrationEvent::Began) => {
                        retries.remove(&change.key.name);
                    }
                    Ok(None) | Err(RecvError::Lagged(_)) => retries.clear(),
                    Ok(Some(_)) => continue,
                    Err(RecvError::Closed) => return,
                }
                pause = INTERVAL_MIN;
            }
            if self.log.status().role != Role::Leader
                || !pending::is_any(&self.published.load().tables)
            {
                (retries, seen) = Default::default();
                continue;
            }
            self.tell_pending(&mut retries, &mut seen).await;
        }
    }

    async fn tell_pending(&self, retries: &mut BTreeMap<BrokerName, Retry>, seen: &mut FirstSeen) {
        let (now, seen_before) = (Instant::now(), std::mem::take(seen));
        let mut due: BTreeMap<BrokerName, Vec<(Topic, Todo)>> = BTreeMap::new();
        let tables = &self.published.load().tables;
        for (topic, todos) in pending::listed(tables, |_| true) {
            for (name, todo) in todos {
                let Some(master) = tables.live_master(&name) else { continue };
                let key = change_key(&todo, master);
                seen.insert(key, *seen_before.get(&key).unwrap_or(&now));
                if retries.get(&name).is_none_or(|retry| retry.at <= now) {
                    due.entry(name).or_default().push((topic.to_owned(), todo));
                }
            }
        }
        let (before, seen) = (&*retries, &*seen);
        let told = due.into_iter().map(|(name, mut topics)| async move {
            // A broker that cannot be called gets no backoff. Its changes are checked in every pass, without their locks.
            if !matches!(self.reach(tables, &name).await, Reach::Calls(_)) {
                topics.retain(|(topic, todo)| self.is_wait_over(&name, topic, todo, seen));
            }
            topics.sort_by_key(|(topic, _)| before.get(&name).is_some_and(|of| *topic <= of.failed));
            let mut failed = None;
            for (topic, _) in topics {
                if let Err(why) = self.tell_pending_topic(&topic, &name, seen).await {
                    let why = why.to_string();
                    tracing::debug!(broker = %name, topic, why, "a broker does not have a topic's change yet");
                    failed = Some(topic);
                    // A broker that refuses one topic may accept the next.
                    if !why.ends_with(ASKED_AGAIN) {
                        break;
                    }
                }
                if now.elapsed() >= DEADLINE {
                    break; // The rest can wait: other brokers may have come back meanwhile.
                }
            }
            (name, failed)
        });
        let told: Vec<_> = stream::iter(told).buffer_unordered(BROKERS_AT_ONCE).collect().await;
        for (name, failed) in told {
            let before = retries.remove(&name);
            let Some(failed) = failed else { continue };
            let pause = before.map_or(PAUSE_MIN, |before| (before.pause * 2).min(PAUSE_MAX));
            retries.insert(name, Retry { at: Instant::now() + pause, pause, failed });
        }
    }

    /// Whether a pending change for a broker that cannot be called may now be forgotten.
    fn is_wait_over(
        &self,
        name: &BrokerName,
        topic: &Topic,
        todo: &Todo,
        seen: &FirstSeen,
    ) -> bool {
        let view = self.published.load();
        let Some(master) = view.tables.live_master(name) else { return false };
        // A live broker renews within this time, which shows whether replicas may call it.
        let half_ttl_ms = master.lease_ttl_ms / 2;
        let patience = Duration::from_millis(half_ttl_ms) + Duration::from_secs(10);
        let waited = seen.get(&change_key(todo, master)).map_or(Duration::ZERO, Instant::elapsed);
        if master.protocol == Protocol::Http {
            // A silent broker may be dead. Its deletion must stay, or the former messages would return with it.
            let may_be_dead = || {
                let left_ms = self.lessor.left_ms(std::slice::from_ref(&master.key))[0];
                todo.delete.is_some()
                    && embedded_master_has(&view.tables, name, topic)
                    && left_ms.is_none_or(|left_ms| left_ms < half_ttl_ms)
            };
            // If it has not obeyed by now, it counts as registered by hand, and its registration decides.
            return waited >= patience && !may_be_dead() || has_obeyed(master, topic, todo);
        }
        // Its registrations show whether an operator has deleted the topic there. A new leader must see one first.
        let is_deleted =
            master.content.get(topic).is_none() && self.topics.is_unlisted(name, topic);
        waited >= patience.max(LISTED_FOR) && (todo.delete.is_none() || is_deleted)
            || pending::is_routed_again(&view.tables, topic, name, todo)
    }

    /// Tells one broker of one topic, if that is still to be done.
    async fn tell_pending_topic(
        &self,
        topic: &Topic,
        name: &BrokerName,
        seen: &FirstSeen,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let deadline = Instant::now() + DEADLINE;
        let mut locked = LockedTopic::lock(self, topic, deadline).await?;
        let Some(todo) = locked.left.remove(name) else { return Ok(()) };
        let reach = self.reach(&self.published.load().tables, name).await;
        // The route lacks this broker if it was away, or still had the former topic.
        let route = async |locked: &LockedTopic<'_>, put: &TopicPut| {
            let brokers = [(name.clone(), queues_of(&put.queues))].into();
            let command = RouteCommand::PutTopic { topic: topic.clone(), brokers };
            locked.write(&self.own_caller(PENDING_TOPICS), command).await
        };
        if !matches!(reach, Reach::Calls(_)) {
            let tables = &self.published.load().tables;
            if tables.live_master(name).is_none() || !self.is_wait_over(name, topic, &todo, seen) {
                return Ok(());
            }
            if let (Reach::Asks(_), Some(_), Some(put)) = (reach, todo.delete, todo.put) {
                if !master_has(tables, name, topic) {
                    // It has deleted the former topic, and may now create the new one.
                    let index = route(&locked, &put).await?.index;
                    locked.set_left(
                        name,
                        Todo { put: Some(TopicPut { index, ..put }), ..Todo::default() },
                    );
                } else if tables.queue(topic, name).is_none() {
                    // A broker of the first release never asks, and does not register again.
                    route(&locked, &put).await?;
                }
            }
            return Ok(locked.remember().await?);
        }
        locked.require_same_term()?;
        // The deletion is removed from the pending row before the topic is created again.
        let Todo { delete, put, .. } = todo;
        if delete.is_some() {
            locked.set_override(name, TopicOverride::Ignored);
            let mut left = Todo { delete, ..Todo::default() };
            locked.tell_broker(name, &mut left, &reach).await?;
            left.put.clone_from(&put);
            locked.set_left(name, left);
            locked.remember().await?;
        }
        if let Some(put) = put {
            let index = route(&locked, &put).await?.index;
            let mut left = Todo { put: Some(TopicPut { index, ..put }), ..Todo::default() };
            let told = locked.tell_broker(name, &mut left, &reach).await;
            if !left.is_done() {
                told?;
            }
            locked.set_left(name, left);
            locked.remember().await?;
        }
        tracing::info!(broker = %name, topic, "a broker has caught up with a topic's change");
        Ok(())
    }
}

/// Whether an embedded broker's registration shows that it has made the next change. A put counts only in a registration
/// that began after it, because an earlier one may have looked the same.
fn has_obeyed(master: &Registration, topic: &str, todo: &Todo) -> bool {
    match todo.put.as_ref().filter(|_| todo.delete.is_none()) {
        None => master.content.get(topic).is_none(),
        Some(put) => {
            let wanted = topic_hash(&queues_of(&put.queues), None);
            master.epoch > put.index && master.content.get(topic) == Some(wanted)
        }
    }
}
