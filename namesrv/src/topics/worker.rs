//! Tells the brokers again that have not confirmed a change of a topic. The leader does this at once when a broker
//! registers, and then again and again while it is registered.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use signpost_api::TopicPut;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep};

use super::TopicOverride;
use super::holders::Reach;
use super::locked::LockedTopic;
use super::pending::{self, PENDING_TOPICS, Todo};
use super::settings::queues_of;
use crate::log::Role;
use crate::routes::command::{BrokerName, RouteCommand, Topic};
use crate::routes::content::topic_hash;
use crate::routes::{Registration, RegistrationEvent};
use crate::service::NameService;

/// The pause between two looks at the pending changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The first and the longest pause before a broker that does not confirm is told again. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long one topic at one broker may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// How many brokers are told at once.
const BROKERS_AT_ONCE: usize = 64;

/// When a broker that has not confirmed is told again.
struct Retry {
    since: Instant,
    at: Instant,
    pause: Duration,
    /// The topic that has failed. It comes last next time, so that a lasting refusal does not hold up the others.
    failed: Topic,
}

/// A broker that registers over HTTP renews its lease within this time. By then it is known whether it may be called.
fn is_known_within(ttl_ms: u64) -> Duration {
    Duration::from_millis(ttl_ms) / 2 + Duration::from_secs(10)
}

impl NameService {
    /// Works on the pending changes while this replica leads.
    pub(crate) async fn run_topics(self: Arc<Self>) {
        let mut registrations = self.registrations.subscribe();
        let mut retries: BTreeMap<BrokerName, Retry> = BTreeMap::new();
        loop {
            tokio::select! {
                () = sleep(INTERVAL) => {}
                change = registrations.recv() => match change {
                    Ok(Some(change)) if matches!(change.what, RegistrationEvent::Began) => {
                        retries.remove(&change.key.name);
                    }
                    Ok(None) | Err(RecvError::Lagged(_)) => retries.clear(),
                    _ => continue,
                }
            }
            if self.log.status().role != Role::Leader
                || !pending::is_any(&self.published.load().tables)
            {
                retries.clear();
                continue;
            }
            self.tell_pending(&mut retries).await;
        }
    }

    async fn tell_pending(&self, retries: &mut BTreeMap<BrokerName, Retry>) {
        let now = Instant::now();
        let mut due: BTreeMap<BrokerName, Vec<Topic>> = BTreeMap::new();
        {
            let tables = &self.published.load().tables;
            for (topic, todos) in pending::listed(tables, |_| true) {
                for name in todos.into_keys().filter(|name| tables.live_master(name).is_some()) {
                    if retries.get(&name).is_none_or(|retry| retry.at <= now) {
                        due.entry(name).or_default().push(topic.to_owned());
                    }
                }
            }
        }
        let before = &*retries;
        let told = due.into_iter().map(|(name, mut topics)| async move {
            let tried_for = before.get(&name).map_or(Duration::ZERO, |of| now - of.since);
            topics.sort_by_key(|topic| before.get(&name).is_some_and(|of| *topic <= of.failed));
            for topic in topics {
                if let Err(why) = self.tell_pending_topic(&topic, &name, tried_for).await {
                    tracing::debug!(broker = %name, topic, why = why.to_string(), "a broker does not have a topic's change yet");
                    return (name, Some(topic));
                }
            }
            (name, None)
        });
        let told: Vec<_> = stream::iter(told).buffer_unordered(BROKERS_AT_ONCE).collect().await;
        for (name, failed) in told {
            let before = retries.remove(&name);
            let Some(failed) = failed else { continue };
            let (since, pause) = match before {
                Some(before) => (before.since, (before.pause * 2).min(PAUSE_MAX)),
                None => (now, PAUSE_MIN),
            };
            retries.insert(name, Retry { since, at: Instant::now() + pause, pause, failed });
        }
    }

    /// Tells one broker of one topic, if that is still to be done. Attempts at this broker have failed for `tried_for`.
    async fn tell_pending_topic(
        &self,
        topic: &Topic,
        name: &BrokerName,
        tried_for: Duration,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let deadline = Instant::now() + DEADLINE;
        let mut locked = LockedTopic::lock(self, topic, deadline).await?;
        let Some(todo) = locked.left.remove(name) else { return Ok(()) };
        let view = self.published.load();
        let master = view.tables.live_master(name).cloned().ok_or("it has no master now")?;
        let reach = self.reach(&view.tables, name).await;
        drop(view);
        if let Reach::Asks(why) | Reach::Closed(why) = &reach {
            let is_known = tried_for >= is_known_within(master.lease_ttl_ms);
            let is_over = if matches!(reach, Reach::Asks(_)) {
                // If it has not obeyed by now, it was registered by hand, and its registration counts.
                is_known || has_obeyed(&master, topic, &todo)
            } else {
                // Its registrations show whether somebody else has told it.
                let lists = master.content.get(topic).is_some();
                let is_deleted = !lists && self.topics.is_unlisted(name, topic);
                is_known && (todo.delete.is_none() || is_deleted)
            };
            return if is_over { Ok(locked.remember().await?) } else { Err(why.clone().into()) };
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
        if let Some(TopicPut { queues, .. }) = put {
            // The route has left this broker out while it had the former topic.
            let brokers = [(name.clone(), queues_of(&queues))].into();
            let command = RouteCommand::PutTopic { topic: topic.clone(), brokers };
            let caller = self.own_caller(PENDING_TOPICS);
            let index = locked.write(&caller, command).await?.index;
            let mut left = Todo { put: Some(TopicPut { index, queues }), ..Todo::default() };
            locked.tell_broker(name, &mut left, &reach).await?;
            locked.set_left(name, left);
            locked.remember().await?;
        }
        tracing::info!(broker = %name, topic, "a broker has caught up with a topic's change");
        Ok(())
    }
}

/// Whether an embedded broker has done what it was told, by what it has registered since. What it had registered
/// before may have looked the same.
fn has_obeyed(master: &Registration, topic: &str, todo: &Todo) -> bool {
    match &todo.put {
        None => master.content.get(topic).is_none(),
        Some(put) => {
            let wanted = topic_hash(&queues_of(&put.queues), None);
            master.epoch > put.index && master.content.get(topic) == Some(wanted)
        }
    }
}
