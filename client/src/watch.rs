//! [`RouteWatch`]: the routes of a set of topics, as they change.
//!
//! A task keeps one waiting read open for all topics. The replica answers it as soon as it has applied a change. Three
//! checks make this safe:
//!
//! - The task **probes** the replica meanwhile. Otherwise it could wait for one that hangs or has lost its quorum.
//! - It also **polls** the routes, in case that waiting fails in some way.
//! - It ignores answers with a lower **index** than the one before.
//!
//! While no replica answers, the last table stays, and one warning says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use smart_default::SmartDefault;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::call::{Floor, Request};
use crate::client::{CallResult, Client, ReadMode, waiting_request};
use crate::connection::{Endpoint, RawAnswer};
use crate::options::DURATION_MAX;
use crate::outcome::{Answer, Cause, Consistency, Freshness};
use crate::session::History;
use crate::types::{Route, Routes, headers};

/// The encoded names of one watch's topics must fit into a request line.
const MAX_TOPICS_BYTES: usize = 48 << 10;
/// The maximum number of topics that the name service returns in one answer.
const MAX_TOPICS: usize = 1000;
/// Longest name that the name service accepts.
const MAX_TOPIC_BYTES: usize = 255;
/// Longest wait that the name service allows.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// A linearizable read that takes longer is replaced by a local one.
const LINEARIZABLE_TIMEOUT: Duration = Duration::from_millis(300);
/// The pause after a failed read. It doubles up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause while no replica answers.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How a watch behaves. Intervals below 20 ms count as 20 ms.
#[derive(Debug, Clone, SmartDefault)]
pub struct WatchOptions {
    /// How long a replica waits for a change before it answers. At most a minute.
    #[default(Duration::from_secs(30))]
    pub wait: Duration,
    /// How often routes are read again, even without a change.
    #[default(Duration::from_secs(30))]
    pub poll: Duration,
    /// How often the replica is probed while it waits.
    #[default(Duration::from_secs(2))]
    pub probe: Duration,
    /// If a replica has had no quorum for longer, another one is asked.
    #[default(Duration::from_secs(5))]
    pub max_quorum_age: Duration,
}

/// Routes, all read at one index. A topic is missing until it has been read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteTable {
    /// The history that the index belongs to (see [`History`](crate::History)).
    pub generation: u64,
    /// The index at which they were read.
    pub index: u64,
    /// Routes by topic. `None` means that the topic does not exist.
    pub routes: BTreeMap<String, Option<Arc<Route>>>,
}

/// Why topics cannot be watched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// They do not fit into one request.
    #[error(
        "too many topics to watch: expected at most {MAX_TOPICS}, of {MAX_TOPICS_BYTES} bytes in \
         all; use several watches"
    )]
    TooMany,
    /// RocketMQ would refuse this name.
    #[error(
        "{0:?} is no topic that can be watched: expected 1 to 255 letters, digits, and any of % | - _"
    )]
    BadTopic(String),
}

/// A running watch. It ends when this is dropped.
#[derive(Debug)]
pub struct RouteWatch {
    topics: watch::Sender<BTreeSet<String>>,
    routes: watch::Receiver<Arc<RouteTable>>,
    _ends_task: DropGuard,
}

impl Client {
    /// Watches topics until the watch is dropped. There may be none at first. Starts a task on the present tokio runtime.
    ///
    /// # Errors
    /// When a name cannot be a topic's, or the names do not fit into one request.
    pub fn watch<I: IntoIterator<Item: Into<String>>>(
        &self,
        topics: I,
        options: WatchOptions,
    ) -> Result<RouteWatch, WatchError> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        check(&topics)?;
        self.follow_members();
        let within = |interval: Duration, max| interval.clamp(MIN_PAUSE, max);
        let [poll, probe] = [options.poll, options.probe].map(|one| within(one, DURATION_MAX));
        let options = WatchOptions { wait: within(options.wait, MAX_WAIT), poll, probe, ..options };
        let watch = RouteWatch::with_task(|wanted, table_sender| {
            let client = self.clone();
            WatchTask { client, options, wanted, table_sender, trouble: None }.run()
        });
        watch.topics.send_replace(topics);
        Ok(watch)
    }
}

impl RouteWatch {
    /// A watch of routes that come from elsewhere, for example from stock name servers. It has no topics at first.
    /// `task` gets the topics that are wanted, and publishes their routes. It runs on the present tokio runtime until
    /// the watch is dropped.
    pub fn with_task<T, F>(task: T) -> Self
    where
        T: FnOnce(watch::Receiver<BTreeSet<String>>, watch::Sender<Arc<RouteTable>>) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let (topics, wanted) = watch::channel(BTreeSet::new());
        let (table_sender, routes) = watch::channel(Arc::new(RouteTable::default()));
        let cancelled = CancellationToken::new();
        tokio::spawn(cancelled.clone().run_until_cancelled_owned(task(wanted, table_sender)));
        Self { topics, routes, _ends_task: cancelled.drop_guard() }
    }

    /// Watches another topic, too, and reads it at once. Returns whether it is new.
    ///
    /// # Errors
    /// When the name cannot be a topic's, or the names do not fit into one request. Then the watch stays as it was.
    pub fn add(&self, topic: &str) -> Result<bool, WatchError> {
        let mut result = Ok(false);
        self.topics.send_if_modified(|topics| {
            if !topics.insert(topic.to_owned()) {
                return false;
            }
            result = check(topics).map(|()| true);
            if result.is_err() {
                topics.remove(topic);
            }
            result.is_ok()
        });
        result
    }

    /// Stops watching a topic. If it was the only one, its last route stays in the table.
    pub fn remove(&self, topic: &str) {
        self.topics.send_if_modified(|topics| topics.remove(topic));
    }

    /// The last table.
    #[must_use]
    pub fn routes(&self) -> Arc<RouteTable> {
        self.routes.borrow().clone()
    }

    /// The table, and its changes: when a route changes, a topic is read for the first time, or the history changes.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<RouteTable>> {
        self.routes.clone()
    }
}

fn check(topics: &BTreeSet<String>) -> Result<(), WatchError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"%|-_".contains(&byte);
    let is_topic =
        |topic: &&String| (1..=MAX_TOPIC_BYTES).contains(&topic.len()) && topic.bytes().all(legal);
    if let Some(bad) = topics.iter().find(|topic| !is_topic(topic)) {
        return Err(WatchError::BadTopic(bad.chars().take(MAX_TOPIC_BYTES).collect()));
    }
    let bytes: usize = topics.iter().map(|topic| headers::encode_name(topic).len() + 1).sum();
    if topics.len() > MAX_TOPICS || bytes > MAX_TOPICS_BYTES {
        return Err(WatchError::TooMany);
    }
    Ok(())
}

/// The task behind a [`RouteWatch`] of the name cluster.
struct WatchTask {
    client: Client,
    options: WatchOptions,
    wanted: watch::Receiver<BTreeSet<String>>,
    table_sender: watch::Sender<Arc<RouteTable>>,
    /// The problem that was last warned of. `None` means that the routes are current.
    trouble: Option<&'static str>,
}

impl WatchTask {
    /// Runs until it is cancelled or the watch is dropped.
    async fn run(mut self) {
        let has_topics = |topics: &BTreeSet<String>| !topics.is_empty();
        // These are counted apart, because an overloaded replica may refuse long polls and still answer other reads.
        let (mut failed_reads, mut failed_polls) = (0, 0);
        while let Ok(topics) = self.wanted.wait_for(has_topics).await.map(|now| now.clone()) {
            let generation = self.client.history().borrow().generation;
            let read = self.read(&topics).await;
            self.report(&read);
            match read {
                Ok(answer) => {
                    failed_reads = 0;
                    self.publish(&topics, generation, answer);
                    let begun = Instant::now();
                    let polled = self.long_poll(&topics).await;
                    if begun.elapsed() >= MAX_PAUSE {
                        failed_polls = 0;
                    }
                    if polled.is_err() {
                        self.pause(&mut failed_polls).await;
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read routes; the cached routes stay in use");
                    self.pause(&mut failed_reads).await;
                }
            }
        }
    }

    /// Logs when the routes may have become old, and when that is over.
    fn report(&mut self, read: &CallResult<Routes>) {
        let is_old = |age_ms| Duration::from_millis(age_ms) > self.options.max_quorum_age;
        // A replica that has had no quorum since its start reports no age.
        let lacks_quorum = |of: &Freshness| {
            of.consistency != Some(Consistency::Linearizable) && of.quorum_age_ms.is_none_or(is_old)
        };
        let trouble = match read {
            Ok(answer) if lacks_quorum(&answer.freshness) => {
                Some("come from a replica without a quorum")
            }
            Ok(_) => None,
            Err(error) if error.is_denied() => Some("are denied"),
            Err(_) => Some("cannot be read"),
        };
        let error = read.as_ref().err().map(tracing::field::display);
        match trouble {
            _ if trouble == self.trouble => {}
            Some(trouble) => {
                tracing::warn!(error, "routes {trouble}, so new queues and masters are not seen");
            }
            None => tracing::info!("routes are read again"),
        }
        self.trouble = trouble;
    }

    /// Reads the routes without waiting for a change. If a linearizable read fails or is too slow, a local one follows.
    async fn read(&self, topics: &BTreeSet<String>) -> CallResult<Routes> {
        let names = || topics.iter().map(String::as_str);
        let impatient = self.client.with_timeout(LINEARIZABLE_TIMEOUT);
        match impatient.routes(names(), ReadMode::Linearizable).await {
            Ok(answer) => Ok(answer),
            Err(_no_quorum) => self.client.routes(names(), ReadMode::Local).await,
        }
    }

    /// Waits for changes until the periodic full read is due, the topics change or the replica fails.
    async fn long_poll(&self, topics: &BTreeSet<String>) -> Result<(), Cause> {
        let WatchOptions { poll, probe, .. } = self.options;
        // Only a full read shows that a problem is over.
        let (begun, poll) = (Instant::now(), self.trouble.map_or(poll, |_| poll.min(2 * probe)));
        loop {
            let table = self.table_sender.borrow().clone();
            let generation = self.client.history().borrow().generation;
            if generation != table.generation {
                return Ok(());
            }
            let chosen = self.client.shared.replicas.lock().next(Instant::now(), &[]);
            let Some(endpoint) = chosen else { return Ok(()) };
            // This is a clone, so `run` still sees a change on its own receiver.
            let mut wanted = self.wanted.clone();
            let names = topics.iter().map(String::as_str);
            let request = waiting_request(names, table.index, self.options.wait, ReadMode::Local);
            let answered = tokio::select! {
                biased;
                answered = self.client.shared.attempt_once(&request, Arc::clone(&endpoint)) => answered,
                Err(cause) = self.probe(&endpoint, begun) => Err(cause),
                _ = wanted.changed() => return Ok(()),
                () = sleep_until(begun + poll) => return Ok(()),
            };
            // An answer counts as a probe, because no probe is sent while answers come in short intervals.
            let published = answered.and_then(|raw| {
                let has_quorum = self.check_replica(&endpoint, &raw, begun);
                self.publish(topics, generation, raw.parse()?);
                has_quorum
            });
            if let Err(cause) = &published {
                let replica = &endpoint.authority;
                tracing::debug!(%replica, %cause, "no longer waiting at this replica");
                self.client.shared.replicas.lock().failed(endpoint.number, Instant::now());
                return published;
            }
        }
    }

    /// Probes the replica until it fails or has lost its quorum.
    async fn probe(&self, endpoint: &Arc<Endpoint>, begun: Instant) -> Result<!, Cause> {
        let request = Request::read("/livez", Floor::NotIndexed);
        loop {
            sleep(self.options.probe).await;
            let raw = self.client.shared.attempt_once(&request, Arc::clone(endpoint)).await?;
            self.check_replica(endpoint, &raw, begun)?;
        }
    }

    /// Notes what an answer says of the members, and fails if its replica has lost its quorum.
    fn check_replica(&self, at: &Endpoint, raw: &RawAnswer, begun: Instant) -> Result<(), Cause> {
        self.client.look_for_members(raw);
        let age = raw.freshness.quorum_age_ms.map(Duration::from_millis);
        // A replica that has had no quorum since its start reports no age. Use the time since the last full read.
        let age = age.or(raw.headers.contains_key(headers::INDEX).then(|| begun.elapsed()));
        if age.is_some_and(|age| age > self.options.max_quorum_age) {
            self.client.shared.replicas.lock().lacks_quorum(at.number);
            return Err(Cause::NoAnswer("it has lost its quorum".to_owned()));
        }
        Ok(())
    }

    /// Counts a failure, and waits longer the more there were. A new topic ends the wait, because a send may need it.
    async fn pause(&self, failures: &mut u32) {
        let pause = self.client.shared.jitter.backoff(*failures, MIN_PAUSE, MAX_PAUSE);
        *failures = failures.saturating_add(1);
        let mut wanted = self.wanted.clone();
        tokio::select! {
            biased;
            Ok(()) = wanted.changed() => {}
            () = sleep(pause) => {}
        }
    }

    /// Publishes an answer, unless it is older than the last one.
    fn publish(&self, topics: &BTreeSet<String>, generation_at_start: u64, answer: Answer<Routes>) {
        let History { cluster, generation } = self.client.history().borrow().clone();
        // If the cluster's id has changed during the read (as after a restore), only an answer with the new id counts.
        if generation != generation_at_start && cluster != answer.freshness.cluster {
            return;
        }
        let index = answer.freshness.index;
        let mut answered = answer.value.routes;
        self.table_sender.send_if_modified(|table| {
            let same_history = table.generation == generation;
            if same_history && index < table.index {
                return false;
            }
            let mut next = RouteTable { generation, index, ..RouteTable::default() };
            for topic in topics {
                let known = table.routes.get(topic).filter(|_| same_history);
                let route = match answered.remove(topic) {
                    Some(route) if known.map(Option::as_deref) != Some(route.as_ref()) => {
                        Some(route.map(Arc::new))
                    }
                    // Routes that have not changed are shared with the table before.
                    _ => known.cloned(),
                };
                next.routes.extend(route.map(|route| (topic.clone(), route)));
            }
            let news = !same_history || next.routes != table.routes;
            *table = Arc::new(next);
            news
        });
    }
}
