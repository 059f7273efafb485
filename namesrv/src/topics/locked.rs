//! One topic while the leader changes it, for a caller (`change`) or for brokers that are back (`worker`).
//!
//! Brokers are told as `mqadmin` does it: UPDATE_AND_CREATE_TOPIC (17) and DELETE_TOPIC_IN_BROKER (215), with the fields
//! that brokers of 4.9 and 5.x ask for.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_api::{OBSERVER_PREFIX, TopicPut};
use signpost_raft::machine::{Index, Term};
use signpost_remoting::broker::{
    BROKER_NAME, CHANGE_CLUSTER, CHANGE_INDEX, CreateTopicHeader, TopicHeader,
};
use signpost_remoting::client::Cause;
use signpost_remoting::message::DEFAULT_TOPIC;
use signpost_remoting::signature::ACL_REFUSAL;
use signpost_remoting::{ExtFields, RemotingCommand, request, response};
use tokio::time::{Instant, sleep, sleep_until};

use super::TopicOverride;
use super::holders::{Reach, StockBrokers};
use super::pending::{self, PENDING_TOPICS, Todo, Todos};
use crate::access::Caller;
use crate::answers::Written;
use crate::errors::{ServiceError, Unavailable};
use crate::keyed_locks::KeyGuard;
use crate::routes::command::{BrokerName, Protocol, RouteCommand, Topic};
use crate::service::NameService;

/// How long brokers have to confirm a change. A stock broker registers with all name servers first.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long they have once this leader is stopping, because the cluster takes no writes meanwhile.
const STOP_PATIENCE: Duration = Duration::from_millis(300);
/// How much of the caller's time is reserved for the work that follows the calls to the brokers.
pub(super) const RESERVE: Duration = Duration::from_millis(500);
/// How long a stock broker that answers again gets to finish the requests that it has left unanswered.
const CATCH_UP: Duration = Duration::from_millis(200);
/// How the reason ends if a broker has answered with a refusal.
pub(super) const ASKED_AGAIN: &str = "it is asked until it accepts";
/// Another leader may have changed the topic since it was locked. The work has to begin again.
const REPLACED: Unavailable = Unavailable::NotLeader { leader: None };

/// A topic whose lock is held. The lock and the overrides end when this is dropped.
pub(super) struct LockedTopic<'s> {
    pub(super) service: &'s NameService,
    pub(super) topic: &'s Topic,
    pub(super) deadline: Instant,
    /// What is left to do at each broker. [`Self::remember`] writes it to the pending row.
    pub(super) left: Todos,
    stock_brokers: StockBrokers,
    term: Term,
    _lock: KeyGuard<'s, Topic>,
}

impl Drop for LockedTopic<'_> {
    fn drop(&mut self) {
        self.service.topics.overrides.lock().remove(self.topic);
    }
}

impl<'s> LockedTopic<'s> {
    /// Waits for the lock. Then the published tables have everything that was acknowledged.
    pub(super) async fn lock(
        service: &'s NameService,
        topic: &'s Topic,
        deadline: Instant,
    ) -> Result<Self, ServiceError> {
        let _lock = service.topics.locks.lock(topic, deadline).await?;
        let term = service.rounds.confirm_as_leader(deadline).await?.term;
        let tables = &service.published.load().tables;
        let left = pending::of_topic(tables, topic);
        let stock_brokers = service.stock_brokers_by_address(tables);
        let mut locked =
            Self { service, topic, deadline, left: left.clone(), stock_brokers, term, _lock };
        for (broker, todo) in left {
            if pending::is_routed_again(tables, topic, &broker, &todo) {
                tracing::warn!(topic, broker, "a deletion is dropped: the topic is in use again");
                locked.set_left(&broker, Todo { delete: None, ..todo });
                locked.remember().await?;
            }
        }
        Ok(locked)
    }

    /// Fails if another replica may have led meanwhile. The lock keeps out only the changes of this replica.
    pub(super) fn require_same_term(&self) -> Result<(), ServiceError> {
        if self.service.log.status().term > self.term { Err(REPLACED.into()) } else { Ok(()) }
    }

    /// Proposes a command in the term in which the lock was taken.
    pub(super) async fn write(
        &self,
        caller: &Caller,
        command: RouteCommand,
    ) -> Result<Written, ServiceError> {
        self.service.proposals.write(caller, command, Some(self.term), self.deadline).await
    }

    /// Overrides whether the topic is accepted in the registrations of this broker.
    pub(super) fn set_override(&self, broker: &BrokerName, rule: TopicOverride) {
        let mut overrides = self.service.topics.overrides.lock();
        overrides.entry(self.topic.clone()).or_default().insert(broker.clone(), rule);
    }

    pub(super) fn set_left(&mut self, broker: &BrokerName, todo: Todo) {
        match todo.is_done() {
            true => self.left.remove(broker),
            false => self.left.insert(broker.clone(), todo),
        };
    }

    /// Remembers on all replicas what is left to do. The name service does this by itself: it must not be refused
    /// because the caller's credential was removed meanwhile.
    pub(super) async fn remember(&self) -> Result<(), ServiceError> {
        let tables = &self.service.published.load().tables;
        let is_of_observer = self.topic.starts_with(OBSERVER_PREFIX);
        if is_of_observer || pending::of_topic(tables, self.topic) == self.left {
            return Ok(());
        }
        // A proposal may outlast its deadline, and so this lock. Then the tables refuse to replace a newer row.
        let if_index = Some(tables.kv(PENDING_TOPICS, self.topic).map_or(0, |row| row.modified));
        let (namespace, key) = (PENDING_TOPICS.to_owned(), self.topic.clone());
        let command = match self.left.is_empty() {
            true => RouteCommand::DeleteKv { namespace, key, if_index },
            false => {
                RouteCommand::PutKv { namespace, key, value: pending::encode(&self.left), if_index }
            }
        };
        let caller = self.service.own_caller(PENDING_TOPICS);
        match self.write(&caller, command).await {
            Err(ServiceError::IndexMismatch { .. }) => Err(REPLACED.into()),
            written => written.map(|_| ()),
        }
    }

    /// The deadline by which brokers must confirm a change.
    pub(super) fn patience(&self) -> Instant {
        let now = Instant::now();
        let left = self.deadline.saturating_duration_since(now);
        now + PATIENCE.min(left.saturating_sub(RESERVE.min(left / 4)))
    }

    /// Sends one broker the changes in `todo`, and removes those that it confirms.
    ///
    /// # Errors
    /// Why a change is not confirmed, and what happens next. It also fails, with `todo` empty, if only the message type was refused.
    pub(super) async fn tell_broker(
        &self,
        name: &BrokerName,
        todo: &mut Todo,
        reach: &Reach,
    ) -> Result<(), String> {
        let broker = match reach {
            Reach::Calls(broker) => *broker,
            Reach::Asks(why) => {
                todo.away = true;
                return Err(format!("{why}; an embedded broker asks for it within seconds"));
            }
            Reach::Closed(why) => {
                return Err(format!("{why}; change the topic there with mqadmin"));
            }
            Reach::Away => {
                todo.away = true;
                return Err("it has no master now; it gets the change when one registers".into());
            }
        };
        let ext = TopicHeader { topic: self.topic.clone() }.to_ext();
        // A stock broker that was frozen executes all waiting requests at once, in any order. So it gets no further change
        // until it has answered a harmless request.
        if self.service.topics.silent.lock().contains(name) {
            let until = self.patience();
            self.call(name, broker, request::GET_BROKER_RUNTIME_INFO, 0, ext.clone(), until)
                .await?;
            sleep_until(self.patience().min(Instant::now() + CATCH_UP)).await;
            self.service.topics.silent.lock().remove(name);
        }
        let until = self.patience();
        if let Some(index) = todo.delete {
            let call = |code| self.call(name, broker, code, index, ext.clone(), until);
            let answer = call(request::DELETE_TOPIC_IN_BROKER).await?;
            // A stock broker without its timer wheel deletes the topic, and then fails. Repeating the deletion would
            // destroy new messages for ever. Only newer JVMs name that cause, so otherwise the broker is asked.
            let is_deleted = answer.code == response::SYSTEM_ERROR
                && self.is_stock(name)
                && (answer.remark.as_ref().is_some_and(|why| why.contains("getTimerMessageStore"))
                    || call(request::GET_TOPIC_CONFIG).await?.code == response::TOPIC_NOT_EXIST);
            if !is_deleted {
                require_success(answer)?;
            }
            todo.delete = None;
            self.set_override(name, TopicOverride::Accepted);
        }
        if let Some(put @ TopicPut { index, queues, .. }) = &todo.put {
            let header = CreateTopicHeader {
                topic: self.topic.clone(),
                read_queue_nums: queues.read_queue_nums,
                write_queue_nums: queues.write_queue_nums,
                perm: queues.perm,
                topic_sys_flag: i32::try_from(queues.topic_sys_flag).unwrap_or_default(),
                order: queues.order,
            };
            let ext = header.to_ext().with("defaultTopic", DEFAULT_TOPIC);
            let ext = ext.with("topicFilterType", "SINGLE_TAG");
            let call =
                |ext| self.call(name, broker, request::UPDATE_AND_CREATE_TOPIC, *index, ext, until);
            let mut lacks_type = None;
            let answer = match put.attributes() {
                Some(attributes) => {
                    let answer = call(ext.clone().with("attributes", attributes)).await?;
                    // A broker that lacks this type would refuse it for ever. Stock brokers may call that a system error.
                    let is_of_type = answer.code == response::INVALID_PARAMETER
                        || (answer.code == response::SYSTEM_ERROR && self.is_stock(name));
                    lacks_type = refusal(&answer).filter(|_| is_of_type);
                    if lacks_type.is_some() { call(ext).await? } else { answer }
                }
                None => call(ext).await?,
            };
            require_success(answer)?;
            todo.put = None;
            if let Some(why) = lacks_type {
                tracing::warn!(
                    topic = self.topic,
                    broker = name,
                    why,
                    "a topic lacks its message type"
                );
                return Err(format!("it lacks the message type, because {why}; the rest is done"));
            }
        }
        Ok(())
    }

    /// The name of a stock broker that has registered this address after the master of `name` did.
    fn later_owner(&self, name: &BrokerName, address: SocketAddr) -> Option<&BrokerName> {
        let owner = self.stock_brokers.get(&address).filter(|owner| owner.key.name != *name)?;
        let master_epoch = self.service.published.load().tables.live_master(name)?.epoch;
        (owner.epoch > master_epoch).then_some(&owner.key.name)
    }

    fn is_stock(&self, name: &BrokerName) -> bool {
        let tables = &self.service.published.load().tables;
        tables.live_master(name).is_some_and(|master| master.protocol == Protocol::Remoting)
    }

    /// Calls a broker about the change that has this log index. The error says why there is no answer, and what happens next.
    pub(super) async fn call(
        &self,
        name: &BrokerName,
        broker: SocketAddr,
        code: i32,
        index: Index,
        ext: ExtFields,
        until: Instant,
    ) -> Result<RemotingCommand, String> {
        if let Some(other) = self.later_owner(name, broker) {
            return Err(format!("{other} has its address now; it gets the change when it is back"));
        }
        let key = self.service.access.secrets.brokers_key();
        let client = self.service.topics.client.signing_with(key);
        // A call may arrive late, on a connection that was given up. The name cluster's id and the log index let an
        // embedded broker ignore a change that is older than what it has done.
        let cluster = self.service.log.status().cluster.map(|uuid| uuid.to_string());
        let ext = ext.with(CHANGE_INDEX, index).with(CHANGE_CLUSTER, cluster.unwrap_or_default());
        let command = RemotingCommand::request(code).with_ext(ext.with(BROKER_NAME, name));
        let address = broker.to_string();
        let left = || until.saturating_duration_since(Instant::now());
        let calling = async {
            let answer = client.invoke(&address, command.clone(), left()).await;
            // The connection belonged to a process that has ended since. Doing a request twice does no harm.
            match answer.as_ref().is_err_and(|error| matches!(error.cause(), Cause::Closed)) {
                true => client.invoke(&address, command, left()).await,
                false => answer,
            }
        };
        let answer = tokio::select! {
            answer = calling => answer,
            () = self.service.stop.cancelled().then(|()| sleep(STOP_PATIENCE)) => {
                return Err("the leader is stopping; the next one tells it again".into());
            }
        };
        answer.map_err(|error| {
            if self.is_stock(name) {
                self.service.topics.silent.lock().insert(name.clone());
            }
            let cause = error.cause();
            format!("it does not answer at {broker}: {cause}; it gets the change when it is back")
        })
    }
}

/// The error says why a broker has refused a change, and what happens next.
fn require_success(answer: RemotingCommand) -> Result<(), String> {
    refusal(&answer).map_or(Ok(()), |why| Err(format!("{why}; {ASKED_AGAIN}")))
}

/// Why a broker has refused a call, if it has.
pub(super) fn refusal(answer: &RemotingCommand) -> Option<String> {
    let remark = answer.remark.clone().unwrap_or_else(|| format!("code {}", answer.code));
    let advice = match answer.code {
        response::SUCCESS => return None,
        code if code == response::NO_PERMISSION || remark.starts_with(ACL_REFUSAL) => {
            " (`signpost access broker-key` sets the key with which replicas call brokers; `signpost status` \
             shows if a replica cannot decrypt it)"
        }
        _ => "",
    };
    Some(format!("it refuses: {}{advice}", remark.trim()))
}
