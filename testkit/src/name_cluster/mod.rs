//! A name cluster in memory that keeps to the contract, and misbehaves when a test asks for it.
//!
//! All replicas share one table of routes and one registration; each has a [`Mode`], may be frozen
//! at an older index, and may be given answers for its next requests. Streams are in memory, so
//! that tests can run in paused time.

mod serving;
mod tables;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use signpost_client::types::{BrokerData, QueueData, Route, headers};
use signpost_client::{BoxedStream, Client, Dial, Dialing, Options};
use tokio::sync::watch;

pub use self::tables::Tables;
use crate::random::Random;

/// How a replica treats connections and requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Up,
    /// Refuses connections, and has closed those it had.
    Dead,
    /// Takes connections and requests, and never answers.
    Hung,
    /// Executes requests, then closes without an answer.
    Mute,
    /// Connecting to it takes two seconds, as with slow DNS.
    SlowToConnect,
}

/// An answer given instead of the real one.
#[derive(Debug, Clone, Default)]
pub struct Scripted {
    pub status: u16,
    pub body: String,
    pub headers: Vec<(&'static str, String)>,
    /// The request is carried out first, and its own answer thrown away.
    pub executed: bool,
    /// How long the answer takes.
    pub delay: Duration,
}

impl Scripted {
    /// An answer like a proxy's, without any of a replica's headers.
    pub fn status(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    /// An error answer like a replica's. `members` are further members of its JSON body, each after a comma.
    pub fn problem(status: u16, members: &str) -> Self {
        let body = format!(r#"{{"title":"scripted","status":{status}{members}}}"#);
        let headers = vec![(headers::INDEX, "0".to_owned())];
        Self { body, headers, ..Self::status(status) }
    }
}

/// A request as a replica saw it.
#[derive(Debug, Clone)]
pub struct SeenRequest {
    pub replica: usize,
    pub method: Method,
    pub path: String,
    pub query: String,
    pub body: String,
    pub cluster: Option<String>,
    pub deadline_ms: Option<u64>,
    pub token: Option<String>,
}

impl SeenRequest {
    fn parameter(&self, name: &str) -> Option<&str> {
        self.query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.parameter(name)?.parse().ok()
    }

    fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_str(&self.body).expect("the body that this call has")
    }
}

#[derive(Clone, Default)]
pub struct Replica {
    pub mode: Mode,
    /// It has applied no more than this index.
    pub frozen_at: Option<u64>,
    pub quorum_age_ms: u64,
    pub never_had_quorum: bool,
    pub connections_accepted: usize,
    pub script: VecDeque<Scripted>,
}

#[derive(Default)]
pub struct State {
    pub cluster: String,
    pub tables: Tables,
    pub replicas: Vec<Replica>,
    /// The membership's log index and the members, once the replicas tell of them.
    pub members: Option<(u64, Vec<usize>)>,
    /// All replicas have reached their limit of waiting reads.
    pub refuses_long_polls: bool,
    pub log: Vec<SeenRequest>,
}

/// All clones share the same cluster.
#[derive(Clone)]
pub struct FakeCluster {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
}

impl FakeCluster {
    pub fn new(replicas: usize) -> Self {
        let replicas = vec![Replica::default(); replicas];
        let state = State { cluster: "first".into(), replicas, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)), changed: watch::Sender::new(()) }
    }

    pub fn names(&self) -> Vec<String> {
        (0..self.state().replicas.len()).map(|n| format!("http://r{n}:1")).collect()
    }

    /// A client whose first replica is number 0.
    pub fn client(&self, options: Options) -> Client {
        self.client_starting_at(0, options)
    }

    /// A client that asks replica `start` first.
    pub fn client_starting_at(&self, start: usize, options: Options) -> Client {
        let mut names = self.names();
        // The client picks its first replica at random. With this seed it picks the first entry of the list.
        let seed = (0..).find(|seed| Random(*seed).below(names.len()) == 0);
        names.rotate_left(start);
        let options = Options { seed, ..options };
        Client::with_dialer(names, options, Arc::new(self.clone())).expect("sound names")
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the state, and wakes the tasks that wait for a change.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.send_replace(());
        result
    }

    pub fn set_mode(&self, replica: usize, mode: Mode) {
        self.change(|state| state.replicas[replica].mode = mode);
    }

    /// From now on this replica applies nothing after this index.
    pub fn freeze(&self, replica: usize, at: Option<u64>) {
        self.change(|state| state.replicas[replica].frozen_at = at);
    }

    pub fn script(&self, replica: usize, answers: impl IntoIterator<Item = Scripted>) {
        self.state().replicas[replica].script.extend(answers);
    }

    /// Puts a topic on brokers `(name, master address)`. An empty list removes the topic. Returns the new index.
    pub fn put_route(&self, topic: &str, brokers: &[(&str, &str)]) -> u64 {
        let route = (!brokers.is_empty()).then(|| route(brokers));
        self.change(|state| state.tables.put_route(topic, route))
    }

    /// Begins another history, with empty tables.
    pub fn begin_history(&self, cluster: &str) {
        self.change(|state| {
            state.cluster = cluster.into();
            state.tables = Tables::default();
        });
    }

    /// Requests seen so far whose method and path match.
    pub fn seen(&self, method: &Method, path_part: &str) -> Vec<SeenRequest> {
        let matches = |seen: &&SeenRequest| seen.method == method && seen.path.contains(path_part);
        self.state().log.iter().filter(matches).cloned().collect()
    }

    pub fn count(&self, method: &Method, path_part: &str) -> usize {
        self.seen(method, path_part).len()
    }
}

impl State {
    fn applied(&self, replica: usize) -> u64 {
        self.replicas[replica].frozen_at.unwrap_or(u64::MAX).min(self.tables.index)
    }
}

impl Dial for FakeCluster {
    fn dial<'a>(&'a self, authority: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let number = authority.strip_circumfix('r', ":1");
            let replica: usize = number.and_then(|n| n.parse().ok()).expect("a fake's name");
            if self.state().replicas.get(replica).is_some_and(|of| of.mode == Mode::SlowToConnect) {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            match self.state().replicas.get_mut(replica) {
                Some(known) if known.mode != Mode::Dead => known.connections_accepted += 1,
                _ => return Err(io::ErrorKind::ConnectionRefused.into()),
            }
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            tokio::spawn(self.clone().serve(replica, Box::new(theirs)));
            Ok(Box::new(ours) as BoxedStream)
        })
    }
}

/// A route whose brokers have four queues each.
pub fn route(brokers: &[(&str, &str)]) -> Route {
    let broker_data = |(name, address): &(&str, &str)| BrokerData {
        broker_addrs: BTreeMap::from([(0, (*address).to_owned())]),
        broker_name: (*name).to_owned(),
        cluster: "C".into(),
        enable_acting_master: false,
    };
    let queue_data = |(name, _): &(&str, &str)| QueueData {
        broker_name: (*name).to_owned(),
        perm: 6,
        read_queue_nums: 4,
        topic_sys_flag: 0,
        write_queue_nums: 4,
    };
    Route {
        broker_datas: brokers.iter().map(broker_data).collect(),
        queue_datas: brokers.iter().map(queue_data).collect(),
        ..Route::default()
    }
}
