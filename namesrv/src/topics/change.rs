//! One change of a topic: first the routes, in one log entry, then its brokers. What a broker does not confirm is
//! remembered, and the caller is told.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_api::TopicPut;
use tokio::time::{Instant, sleep, timeout_at};

use super::holders::{Reach, embedded_master_has, holders, master_has, told_of_deletion};
use super::locked::{LockedTopic, RESERVE};
use super::pending::{self, Todo, Todos};
use super::settings::config_of;
use super::{TopicOverride, settings, system};
use crate::access::Caller;
use crate::answers::{MissingBroker, QueueChange, TopicChange, TopicChanged, Written};
use crate::errors::{Missing, ServiceError, Unavailable};
use crate::routes::RouteTables;
use crate::routes::command::{BrokerName, QueueConfig, RouteCommand, Topic};
use crate::service::request::Request;
use crate::service::{AdmittedCaller, NameService};

/// The pause between two checks of whether an embedded broker has deleted the topic.
const ASK_INTERVAL: Duration = Duration::from_millis(50);

type Reaches = BTreeMap<BrokerName, Reach>;
/// Why brokers have not confirmed a change.
type Reasons = BTreeMap<BrokerName, String>;

impl AdmittedCaller {
    /// Changes a topic in the routes and on its brokers. The answer names the brokers that do not have the change yet.
    /// They get it when they can be reached.
    ///
    /// # Errors
    /// Invalid for a system topic. NotFound if a named broker is not known, and Refused if the topic's settings at one
    /// are not known. Then nothing is changed.
    pub(crate) async fn change_topic(
        &self,
        topic: Topic,
        change: TopicChange,
        deadline: Instant,
    ) -> Result<TopicChanged, ServiceError> {
        let request = Request::ChangeTopic { topic: topic.clone(), change: change.clone() };
        match self.call(request, deadline).await {
            Err(error) if error.is_unreadable_call() => {
                self.change_routes_only(topic, change, deadline).await
            }
            answer => answer,
        }
    }

    /// A leader of an earlier release changes the routes and tells no broker.
    async fn change_routes_only(
        &self,
        topic: Topic,
        change: TopicChange,
        deadline: Instant,
    ) -> Result<TopicChanged, ServiceError> {
        let tables = &self.service().reads().latest(deadline).await?.tables;
        system::refuse(tables, &topic)?;
        let (brokers, written) = match change {
            TopicChange::Put(changes) => {
                let brokers = settings::changed(tables, &topic, &changes)?;
                let names = brokers.keys().cloned().collect();
                (names, self.put_topic(topic, brokers, deadline).await?)
            }
            TopicChange::Delete => {
                (holders(tables, &topic), self.delete_topic(topic, None, deadline).await?)
            }
        };
        let Written { index, changed } = written;
        let reason = "the name cluster's leader is of an earlier release, which tells no broker: repeat this \
                      once all replicas are upgraded";
        let missing = |broker| MissingBroker { broker, reason: reason.to_owned() };
        Ok(TopicChanged { index, changed, missing: brokers.into_iter().map(missing).collect() })
    }
}

impl NameService {
    /// Changes a topic as the leader. This runs on a task of its own, so that a change that has begun is completed even
    /// if the caller hangs up.
    pub(crate) async fn lead_change(
        self: &Arc<Self>,
        caller: &Caller,
        topic: Topic,
        change: TopicChange,
        deadline: Instant,
    ) -> Result<TopicChanged, ServiceError> {
        let (this, caller) = (Arc::clone(self), caller.clone());
        let task = async move {
            // A stopping leader hands over only after this task, so a change that has not begun is left to the next one.
            let locked = this.stop.run_until_cancelled(LockedTopic::lock(&this, &topic, deadline));
            let locked = locked.await.ok_or(Unavailable::Stopping)??;
            let tables = &this.published.load().tables;
            system::refuse(tables, &topic)?;
            match change {
                TopicChange::Put(changes) => locked.put(&caller, tables, &changes).await,
                TopicChange::Delete => locked.delete(&caller, tables).await,
            }
        };
        let changed = self.background.tracker.spawn(task).await;
        changed.unwrap_or_else(|_| Err(ServiceError::unknown("the change was interrupted")))
    }
}

impl LockedTopic<'_> {
    async fn put(
        mut self,
        caller: &Caller,
        tables: &RouteTables,
        changes: &BTreeMap<BrokerName, QueueChange>,
    ) -> Result<TopicChanged, ServiceError> {
        let topic = self.topic;
        if let Some(unknown) = changes.keys().find(|name| tables.broker(name).is_none()) {
            return Err(ServiceError::NotFound(Missing::Broker(unknown.clone())));
        }
        let brokers = settings::changed(tables, topic, changes)?;
        let reaches = self.reaches(tables, brokers.keys().collect()).await;
        let message_types = self.message_types(tables, brokers.keys().collect()).await;
        let mut missing = self.delete_former(&reaches).await?;

        // No route leads to a broker that still has the former topic.
        let (former, routed): (BTreeMap<_, _>, BTreeMap<_, _>) =
            brokers.into_iter().partition(|(name, _)| missing.contains_key(name));
        let command = RouteCommand::PutTopic { topic: topic.clone(), brokers: routed.clone() };
        let written = self.write(caller, command).await?;
        let index = written.index;
        let put = |name: &BrokerName, queues: &QueueConfig| {
            let message_type = message_types.get(name).cloned().and_then(Result::ok);
            Some(TopicPut { index, queues: config_of(queues), message_type })
        };
        for (name, queues) in former {
            self.left.entry(name.clone()).or_default().put = put(&name, &queues);
        }
        let todo = |(name, mut queues): (BrokerName, QueueConfig)| {
            let kept = settings::perm_of_absent_master(tables, topic, &name);
            queues.perm = changes[&name].perm.or(kept).unwrap_or(queues.perm);
            (name.clone(), Todo { put: put(&name, &queues), ..Todo::default() })
        };
        let todos: Todos = routed.into_iter().map(todo).collect();
        // `finish` overwrites this reason if the broker does not confirm the change.
        for (name, unread) in message_types {
            if let Err(why) = unread {
                missing.entry(name).or_insert(why);
            }
        }
        Ok(self.finish(written, todos, &reaches, missing).await)
    }

    /// A topic that is created again must not begin with the messages of the former one. So the brokers that have not
    /// confirmed the deletion delete the former topic first. The confirmed deletions leave the pending row before the topic is
    /// created. Otherwise the worker could repeat one, and delete the new topic. Returns why some brokers have not deleted it.
    async fn delete_former(&mut self, reaches: &Reaches) -> Result<Reasons, ServiceError> {
        let former = |name: &BrokerName| {
            let delete = self.left.get(name)?.delete?;
            Some((name.clone(), Todo { delete: Some(delete), ..Todo::default() }))
        };
        let former: Todos = reaches.keys().filter_map(former).collect();
        if former.is_empty() {
            return Ok(Reasons::new());
        }
        self.require_same_term()?;
        let asks = |name: &BrokerName| matches!(reaches[name], Reach::Asks(_));
        let (asking, mut called): (Todos, Todos) =
            former.clone().into_iter().partition(|(name, _)| asks(name));
        join_all(asking.keys().map(|name| self.await_deletion(name))).await;
        let mut missing = self.tell_brokers(&mut called, reaches).await;
        // A registration by hand never obeys, so its deletion is dropped. An embedded broker may be frozen or dead.
        let tables = &self.service.published.load().tables;
        let is_late = |name: &BrokerName| {
            tables.live_master(name).is_none() || embedded_master_has(tables, name, self.topic)
        };
        let why = "it has not deleted the former topic yet; it gets the new one when it has";
        missing.extend(asking.into_keys().filter(is_late).map(|name| (name, why.to_owned())));
        self.left.retain(|name, _| !former.contains_key(name) || missing.contains_key(name));
        self.remember().await?;
        Ok(missing)
    }

    async fn delete(
        mut self,
        caller: &Caller,
        tables: &RouteTables,
    ) -> Result<TopicChanged, ServiceError> {
        let topic = self.topic;
        let (names, away) = told_of_deletion(tables, topic, &self.left);
        let reaches = self.reaches(tables, names.iter().collect()).await;
        // An absent broker may come back before the deletion is remembered for it.
        away.iter().for_each(|name| self.set_override(name, TopicOverride::IgnoredIfCallable));
        // Until a broker has confirmed the deletion, the topic is ignored in its registrations. Brokers that ask for
        // their changes are exempt, because they cannot be told apart from registrations by hand.
        let ignored = reaches.iter().filter(|(_, reach)| !matches!(reach, Reach::Asks(_)));
        ignored.for_each(|(name, _)| self.set_override(name, TopicOverride::Ignored));
        // A write that has not seen these overrides must be in the log before the deletion.
        let earlier_writes = timeout_at(self.deadline, self.service.topics.broker_writes.write());
        drop(earlier_writes.await.map_err(|_| Unavailable::Contended)?);
        let command = RouteCommand::DeleteTopic { topic: topic.clone(), cluster: None };
        let written = self.write(caller, command).await?;
        let delete = Some(written.index);
        self.left
            .extend(away.into_iter().map(|name| (name, Todo { delete, put: None, away: true })));
        let todo = |name| (name, Todo { delete, ..Todo::default() });
        let todos = names.into_iter().map(todo).collect();
        let answer = self.finish(written, todos, &reaches, Reasons::new()).await;
        // A broker may have had the topic, and its messages, without being in the route.
        let confirmed = reaches.len().saturating_sub(answer.missing.len()) as u32;
        Ok(TopicChanged { changed: answer.changed.max(confirmed), ..answer })
    }

    /// Tells the brokers, remembers what is left to do then, and answers the caller.
    async fn finish(
        mut self,
        Written { index, changed }: Written,
        mut todos: Todos,
        reaches: &Reaches,
        mut missing: Reasons,
    ) -> TopicChanged {
        missing.extend(self.tell_brokers(&mut todos, reaches).await);
        todos.into_iter().for_each(|(name, todo)| self.set_left(&name, todo));
        // The routes have changed, so the row is written even if the caller's time is up.
        self.deadline = self.deadline.max(Instant::now() + RESERVE);
        if let Err(error) = self.remember().await {
            tracing::warn!(topic = self.topic, %error, "cannot remember which brokers are still to be told");
            // Name every broker whose stored row is out of date, including those that are away.
            let stored = pending::of_topic(&self.service.published.load().tables, self.topic);
            let names = stored.keys().chain(self.left.keys());
            for name in names.filter(|name| stored.get(*name) != self.left.get(*name)) {
                missing
                    .entry(name.clone())
                    .or_insert_with(|| "what it still has to do has changed".into());
            }
            for reason in missing.values_mut() {
                reason.push_str("; but this could not be remembered, so repeat the change");
            }
        }
        let missing = missing.into_iter().map(|(broker, reason)| MissingBroker { broker, reason });
        TopicChanged { index, changed, missing: missing.collect() }
    }

    async fn reaches(&self, tables: &RouteTables, names: Vec<&BrokerName>) -> Reaches {
        let reaches = join_all(names.iter().map(|name| self.service.reach(tables, name))).await;
        names.into_iter().cloned().zip(reaches).collect()
    }

    /// Calls the brokers in `todos` concurrently, and clears the changes that they confirm. Returns why changes are left.
    async fn tell_brokers(&self, todos: &mut Todos, reaches: &Reaches) -> Reasons {
        let telling = todos.iter_mut().map(|(name, todo)| async move {
            Some((name.clone(), self.tell_broker(name, todo, &reaches[name]).await.err()?))
        });
        join_all(telling).await.into_iter().flatten().collect()
    }

    /// Waits until an embedded broker that cannot be called has asked what to do, and has deleted the topic.
    async fn await_deletion(&self, name: &BrokerName) {
        let until = self.patience();
        let has_it = || master_has(&self.service.published.load().tables, name, self.topic);
        while has_it() && Instant::now() < until {
            sleep(ASK_INTERVAL).await;
        }
    }
}
