//! Tells the brokers again that have not confirmed a change of a topic. The leader does this at once when a broker
//! registers, and then again and again while it is registered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use signpost_api::TopicPut;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep};

use super::change::patience;
use super::holders::{Reach, live_master};
use super::pending::{self, PENDING_TOPICS, Todo, Todos};
use super::settings::queues_of;
use super::{OverrideGuard, TopicOverride};
use crate::answers::Written;
use crate::errors::ServiceError;
use crate::log::Role;
use crate::routes::command::{BrokerName, RouteCommand, Topic};
use crate::routes::content::topic_hash;
use crate::routes::{Registration, RegistrationEvent};
use crate::service::NameService;

/// The pause between two looks at the pending changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The first and the longest pause before a broker that does not confirm is told again. The pause doubles each time.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How long one topic at one broker may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// How many brokers are told at once.
const BROKERS_AT_ONCE: usize = 64;

/// When a broker that has not confirmed is told again.
#[derive(Debug, Clone, Copy)]
struct Retry {
    since: Instant,
    at: Instant,
    pause: Duration,
}

/// A broker that registers over HTTP renews its lease within this time. By then it is known whether it may be called.
fn is_known_within(ttl_ms: u64) -> Duration {
    Duration::from_millis(ttl_ms) / 2 + Duration::from_secs(10)
}

impl NameService {
    /// Works on the pending changes while this replica leads.
    pub(crate) async fn run_topics(self: Arc<Self>) {
        let mut registrations = self.registration_changes();
        let mut retries: BTreeMap<BrokerName, Retry> = BTreeMap::new();
        loop {
            tokio::select! {
                () = sleep(INTERVAL) => {}
                change = registrations.recv() => match change {
                    Ok(change) if matches!(change.what, RegistrationEvent::Began) => {
                        retries.remove(&change.key.name);
                    }
                    Err(RecvError::Lagged(_)) => retries.clear(),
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
        let mut due: BTreeMap<BrokerName, (bool, Vec<Topic>)> = BTreeMap::new();
        {
            let tables = &self.published.load().tables;
            for (topic, todos) in pending::all(tables) {
                for name in todos.into_keys() {
                    let is_due = retries.get(&name).is_none_or(|retry| retry.at <= now);
                    let Some(master) = live_master(tables, &name).filter(|_| is_due) else {
                        continue;
                    };
                    let patience = is_known_within(master.lease_ttl_ms);
                    let is_known = retries.get(&name).is_some_and(|of| of.since + patience <= now);
                    due.entry(name).or_insert((is_known, Vec::new())).1.push(topic.to_owned());
                }
            }
        }
        let told = due.into_iter().map(|(name, (is_known, topics))| async move {
            for topic in &topics {
                if let Err(why) = self.tell_pending_topic(topic, &name, is_known).await {
                    tracing::debug!(broker = %name, topic, why, "a broker does not have a topic's change yet");
                    return (name, false);
                }
            }
            (name, true)
        });
        let told: Vec<_> = stream::iter(told).buffer_unordered(BROKERS_AT_ONCE).collect().await;
        for (name, is_done) in told {
            if is_done {
                retries.remove(&name);
                continue;
            }
            let before = retries.get(&name).copied();
            let pause = before.map_or(PAUSE.0, |retry| (retry.pause * 2).min(PAUSE.1));
            let since = before.map_or(now, |retry| retry.since);
            retries.insert(name, Retry { since, at: Instant::now() + pause, pause });
        }
    }

    /// Tells one broker of one topic, if that is still to be done. `is_known`: whether it is known by now if the
    /// broker may be called.
    async fn tell_pending_topic(
        &self,
        topic: &Topic,
        name: &BrokerName,
        is_known: bool,
    ) -> Result<(), String> {
        let failed = |error: ServiceError| error.to_string();
        let deadline = Instant::now() + DEADLINE;
        let _guard = self.topics.locks.lock(topic, deadline).await.map_err(failed)?;
        let view = self.leaders_view(deadline).await.map_err(failed)?;
        let mut todos = pending::of_topic(&view.tables, topic);
        let Some(todo) = todos.get(name).cloned() else { return Ok(()) };
        let reach = self.reach(&view.tables, name).await;
        if let Reach::Asks(why) = reach {
            let has_obeyed =
                live_master(&view.tables, name).is_some_and(|of| has_obeyed(&of, topic, &todo));
            if !has_obeyed && !is_known {
                return Err(why);
            }
            // If it has not obeyed by now, it was registered by hand, and its registration counts.
            return self.remember_one(topic, &mut todos, name, &Todo::default(), deadline).await;
        }
        if let Reach::Closed(why) = reach {
            // Its registrations show whether somebody else has told it.
            let lists =
                live_master(&view.tables, name).is_some_and(|of| of.content.get(topic).is_some());
            if !is_known
                || (todo.delete.is_some() && (lists || !self.topics.is_unlisted(name, topic)))
            {
                return Err(why);
            }
            return self.remember_one(topic, &mut todos, name, &Todo::default(), deadline).await;
        }
        let overrides = OverrideGuard::new(&self.topics, topic, [name].into_iter());
        drop(view);
        // The deletion is removed from the pending row before the topic is created again.
        let Todo { delete, put, .. } = todo;
        if delete.is_some() {
            overrides.set(name, TopicOverride::Ignored);
            let mut left = Todo { delete, ..Todo::default() };
            self.tell_broker(&overrides, name, &mut left, &reach, patience(deadline)).await?;
            left.put.clone_from(&put);
            self.remember_one(topic, &mut todos, name, &left, deadline).await?;
        }
        if let Some(TopicPut { queues, .. }) = put {
            // The route has left this broker out while it had the former topic.
            let brokers = [(name.clone(), queues_of(&queues))].into();
            let command = RouteCommand::PutTopic { topic: topic.clone(), brokers };
            let caller = self.own_caller(PENDING_TOPICS);
            let Written { index, .. } =
                self.proposals.write(&caller, command, deadline).await.map_err(failed)?;
            let mut left = Todo { put: Some(TopicPut { index, queues }), ..Todo::default() };
            self.tell_broker(&overrides, name, &mut left, &reach, patience(deadline)).await?;
            self.remember_one(topic, &mut todos, name, &left, deadline).await?;
        }
        tracing::info!(broker = %name, topic, "a broker has caught up with a topic's change");
        Ok(())
    }

    async fn remember_one(
        &self,
        topic: &Topic,
        todos: &mut Todos,
        name: &BrokerName,
        left: &Todo,
        deadline: Instant,
    ) -> Result<(), String> {
        match left.is_done() {
            true => todos.remove(name),
            false => todos.insert(name.clone(), left.clone()),
        };
        self.remember(topic, todos, deadline).await.map_err(|error| error.to_string())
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
