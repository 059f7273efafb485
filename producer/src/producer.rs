//! [`Producer`]: the public API.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_client::{Client as Names, DURATION_MAX, RouteTable, RouteWatch};
use signpost_remoting::message::id::Process;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::brokers::Brokers;
use crate::config::{ConfigError, ProducerConfig};
use crate::faults::FaultTable;
use crate::hooks::CommunicationMode as Mode;
use crate::message::Message;
use crate::outcome::{Cause, Pending, SendError, Sent};
use crate::outgoing::Content::{Batch, Single};
use crate::outgoing::Outgoing;
use crate::queues::TopicQueues;
use crate::routes::Routes;
use crate::selector::QueueSelector;

/// Sends messages. All clones are the same producer. It ends when the last clone is dropped and no send is under way.
#[derive(derive_more::Debug, Clone)]
#[debug("Producer {{ group: {:?}, .. }}", _0.config.group)]
pub struct Producer(Arc<ProducerState>);

pub(crate) struct ProducerState {
    pub(crate) config: ProducerConfig,
    pub(crate) routes: Routes,
    pub(crate) brokers: Brokers,
    /// Each send that is under way holds one of these permits.
    pub(crate) sends: Arc<Semaphore>,
    /// Each send that is under way holds one of these permits for each byte of its body.
    pub(crate) bytes: Arc<Semaphore>,
    /// The fault table, if slow and failing brokers are to be avoided.
    pub(crate) faults: Option<Arc<Mutex<FaultTable>>>,
    /// Message ids are built from these two fields and the time.
    pub(crate) process: Process,
    pub(crate) counter: AtomicU16,
    background: TaskTracker,
    stop_background: DropGuard,
}

impl Producer {
    /// Starts a producer that gets its routes from `names`. It spawns tasks on the current tokio runtime: the route
    /// watch, the heartbeats, and the detector if one is configured. It sends no request before the first topic is
    /// used.
    ///
    /// # Errors
    /// When the configuration cannot work.
    pub fn start(names: &Names, config: ProducerConfig) -> Result<Self, ConfigError> {
        let none: [String; 0] = [];
        let watch = names.watch(none, config.watch.clone());
        let watch =
            watch.map_err(|cause| ConfigError { field: "watch", expected: cause.to_string() })?;
        Self::with_routes(watch, config)
    }

    /// Works like [`Producer::start`], but takes its routes from `watch`. [`ProducerConfig::watch`] is not used.
    ///
    /// # Errors
    /// When the configuration cannot work.
    pub fn with_routes(watch: RouteWatch, mut config: ProducerConfig) -> Result<Self, ConfigError> {
        config.check()?;
        config.send_timeout = config.send_timeout.min(DURATION_MAX);
        config.attempt_timeout = config.attempt_timeout.min(DURATION_MAX);
        let seed = config.seed.unwrap_or_else(|| RandomState::new().build_hasher().finish());
        // Producers that start together do not all begin with the same queue.
        let routes = Routes::new(watch, &config, (seed >> 48) as usize);
        let pid = std::process::id();
        let process = Process { ip: config.client_ip, pid: pid as u16, nonce: seed as u32 };
        let client = signpost_remoting::Client::new(config.brokers.clone());
        let brokers =
            Brokers { client, hooks: config.hooks.rpc.clone(), routes: routes.watch.changes() };
        let client_id = format!("{}@{pid}#{seed}", config.client_ip);
        let (background, stop) = (TaskTracker::new(), CancellationToken::new());
        let (group, interval) = (config.group.clone(), config.heartbeat_interval.min(DURATION_MAX));
        background.spawn(brokers.clone().keep_registered(group, client_id, interval, stop.clone()));
        let faults = config.fault_avoidance.clone();
        let faults = faults.map(|rules| Arc::new(Mutex::new(FaultTable::new(rules))));
        let rules = config.fault_avoidance.as_ref().and_then(|rules| rules.detector);
        if let Some((faults, detector)) = faults.clone().zip(rules) {
            let probes = brokers.clone().probe(faults, detector);
            background.spawn(stop.clone().run_until_cancelled_owned(probes));
        }
        background.close();
        Ok(Self(Arc::new(ProducerState {
            brokers,
            sends: Arc::new(Semaphore::new(config.max_in_flight)),
            bytes: Arc::new(Semaphore::new(config.max_in_flight_bytes)),
            faults,
            config,
            routes,
            process,
            counter: AtomicU16::new(0),
            background,
            stop_background: stop.drop_guard(),
        })))
    }

    /// Sends a message and waits until a broker has stored it (RocketMQ's sync mode). Any number of calls may run at
    /// once; at most [`ProducerConfig::max_in_flight`] of them send at a time, and the others wait.
    ///
    /// # Errors
    /// [`SendError::Failed`]: the message was surely not stored. [`SendError::Unknown`]: it may have been stored.
    /// If the future is dropped before it completes, the message may have been stored, too.
    pub async fn send(&self, message: &Message) -> Result<Sent, SendError> {
        let outgoing = self.0.prepare(Single(message), None, Mode::Sync).await?;
        self.0.deliver(outgoing).await.map(single_outcome)
    }

    /// Sends a message to the queue that `selector` chooses. There is only one attempt: see [`QueueSelector`].
    ///
    /// # Errors
    /// As [`Producer::send`].
    pub async fn send_to(
        &self,
        message: &Message,
        selector: &dyn QueueSelector,
    ) -> Result<Sent, SendError> {
        let outgoing = self.0.prepare(Single(message), Some(selector), Mode::Sync).await?;
        self.0.deliver(outgoing).await.map(single_outcome)
    }

    /// Begins to send a message (RocketMQ's async mode). This waits only until the send may begin. The send then goes
    /// on in the background, whether or not the returned future is awaited, and keeps the producer alive until it ends.
    ///
    /// # Errors
    /// The send was not begun: the message is invalid, or too many sends were under way until the deadline. The message
    /// was surely not stored. With an order key or a selector, this call also waits for the topic's route, and fails if no
    /// queue can be chosen. For any other message, [`Pending`] reports a missing route.
    pub async fn send_async(&self, message: &Message) -> Result<Pending, SendError> {
        let outgoing = self.0.prepare(Single(message), None, Mode::Async).await?;
        Ok(self.spawn(outgoing, single_outcome))
    }

    /// Works like [`Producer::send_async`], but sends to the queue that `selector` chooses.
    ///
    /// # Errors
    /// As [`Producer::send_async`].
    pub async fn send_async_to(
        &self,
        message: &Message,
        selector: &dyn QueueSelector,
    ) -> Result<Pending, SendError> {
        let outgoing = self.0.prepare(Single(message), Some(selector), Mode::Async).await?;
        Ok(self.spawn(outgoing, single_outcome))
    }

    fn spawn<T: Send + 'static>(&self, outgoing: Outgoing, map: fn(Vec<Sent>) -> T) -> Pending<T> {
        let state = Arc::clone(&self.0);
        Pending(tokio::spawn(async move { state.deliver(outgoing).await.map(map) }))
    }

    /// Sends a message once, without waiting for an answer. `Ok` only means that it was handed to a connection.
    ///
    /// # Errors
    /// As [`Producer::send`].
    pub async fn send_oneway(&self, message: &Message) -> Result<(), SendError> {
        let outgoing = self.0.prepare(Single(message), None, Mode::OneWay).await?;
        self.0.deliver(outgoing).await.map(|_none| ())
    }

    /// Sends messages of one topic together to one queue, where they are stored one after the other. Each attempt
    /// stores all of them or none. Use [`split_into_batches`](crate::split_into_batches) for more than
    /// [`ProducerConfig::max_message_bytes`], or than the 4,096 messages that an embedded broker accepts.
    ///
    /// # Errors
    /// As [`Producer::send`], for all of them together. They also fail if they cannot form a batch: they have different
    /// topics or order keys, a delay, or a retry topic.
    pub async fn send_batch(&self, messages: &[Message]) -> Result<Vec<Sent>, SendError> {
        let outgoing = self.0.prepare(Batch(messages), None, Mode::Sync).await?;
        self.0.deliver(outgoing).await
    }

    /// Works like [`Producer::send_batch`], but sends to the queue that `selector` chooses for the first message.
    ///
    /// # Errors
    /// As [`Producer::send_batch`].
    pub async fn send_batch_to(
        &self,
        messages: &[Message],
        selector: &dyn QueueSelector,
    ) -> Result<Vec<Sent>, SendError> {
        let outgoing = self.0.prepare(Batch(messages), Some(selector), Mode::Sync).await?;
        self.0.deliver(outgoing).await
    }

    /// Sends a batch like [`Producer::send_batch`], but in the background like [`Producer::send_async`].
    ///
    /// # Errors
    /// As [`Producer::send_async`].
    pub async fn send_batch_async(
        &self,
        messages: &[Message],
    ) -> Result<Pending<Vec<Sent>>, SendError> {
        let outgoing = self.0.prepare(Batch(messages), None, Mode::Async).await?;
        Ok(self.spawn(outgoing, |all| all))
    }

    /// The queues from which a send to this topic would choose now. The topic's route is watched from then on.
    ///
    /// # Errors
    /// The topic has no route, or its route did not arrive within [`ProducerConfig::send_timeout`].
    pub async fn queues(&self, topic: &str) -> Result<Arc<TopicQueues>, Cause> {
        let deadline = Instant::now() + self.0.config.send_timeout;
        let topic = self.0.routes.topic(topic)?;
        self.0.routes.queues(&topic, deadline).await
    }

    /// The routes of all topics that the producer watches, and each change of them.
    #[must_use]
    pub fn routes(&self) -> watch::Receiver<Arc<RouteTable>> {
        self.0.routes.watch.changes()
    }

    /// Waits until all sends under way have ended or timed out, and refuses new ones. Then it unregisters the producer at the
    /// brokers and closes the connections. One-way messages that a slow broker has not read by then may be lost.
    pub async fn close(&self) {
        let all = u32::try_from(self.0.config.max_in_flight).unwrap_or(u32::MAX);
        // A send whose future nobody polls never ends. Every other send ends soon after its deadline.
        let patience = self.0.config.send_timeout + Duration::from_secs(1);
        let _under_way = timeout(patience, self.0.sends.acquire_many(all)).await;
        self.0.sends.close();
        self.0.stop_background.token().cancel();
        self.0.background.wait().await;
        self.0.brokers.client.close();
    }
}

/// Returns the outcome of a send that had exactly one message.
fn single_outcome(sent: Vec<Sent>) -> Sent {
    sent.into_iter().next().expect("one message has one outcome")
}
