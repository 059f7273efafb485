//! Starts, stops and asks replicas.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::ready;
use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::config::Config;
use signpost_raft::disk::Disk;
use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::disk::sled::SledDisk;
use signpost_raft::machine::NodeId;
use signpost_raft::network::{Network, Tcp, secured};
use signpost_raft::replica::{Applied, OpenError, ProposeError, Replica};
use signpost_raft::status::Status;
pub(crate) use signpost_testkit::wait::until_true as until;
use signpost_testkit::wait::{self, until_seen};
use signpost_tls::PortSecurity;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::machine::{WordMachine, Words};
use crate::network::TestNetwork;

/// Nothing in these tests takes as long as this unless it is broken.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// The election timeouts of [`Cluster::patient`].
pub(crate) const PATIENT_ELECTION_MIN: Duration = Duration::from_secs(2);
pub(crate) const PATIENT_ELECTION_MAX: Duration = Duration::from_secs(3);

/// A latency of syncs that is longer than a test.
pub(crate) const STUCK: RangeInclusive<Duration> =
    Duration::from_hours(1)..=Duration::from_hours(1);

pub(crate) fn soon() -> Instant {
    Instant::now() + DEADLINE
}

/// A running replica in a runtime of its own. When it is dropped, it is killed like a process: its connections and its
/// port are closed, and nobody is told anything else.
pub(crate) struct Node {
    pub(crate) replica: Replica<WordMachine>,
    published: Arc<Mutex<Words>>,
    pub(crate) held: Arc<Mutex<u64>>,
    runtime: Option<Runtime>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.runtime.take().expect("it is dropped once").shutdown_background();
    }
}

impl Node {
    pub(crate) fn id(&self) -> NodeId {
        self.replica.status().node_id
    }

    pub(crate) fn words(&self) -> Words {
        self.published.lock().clone()
    }

    /// Blocks all worker threads of the replica during `work`. Otherwise they may act on a request within its first poll.
    pub(crate) fn while_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let runtime = self.runtime.as_ref().expect("it runs");
        let workers = runtime.metrics().num_workers();
        let barrier = Arc::new(Barrier::new(workers + 1));
        for barrier in std::iter::repeat_n(barrier.clone(), workers) {
            runtime.spawn(async move { (barrier.wait(), barrier.wait()) });
        }
        barrier.wait();
        let done = work();
        barrier.wait();
        done
    }

    pub(crate) async fn propose(&self, word: impl Display) -> Result<Applied<u64>, ProposeError> {
        self.replica.propose(word.to_string(), None, soon()).await
    }

    pub(crate) fn values(&self) -> Vec<String> {
        self.words().words.into_values().collect()
    }

    pub(crate) async fn until(&self, what: &str, condition: impl FnMut(&Status) -> bool) -> Status {
        let mut watch = self.replica.watch();
        match timeout(DEADLINE, watch.wait_for(condition)).await {
            Ok(status) => status.expect("the replica stopped").clone(),
            Err(_) => panic!("not in time: {what}; its status is {:?}", self.replica.status()),
        }
    }

    /// Waits until a linearizable read on this replica sees these words.
    pub(crate) async fn until_read(&self, wanted: &[&str]) {
        let read = || async { self.replica.read_index(soon(), None).await.map(|_| self.values()) };
        until_seen(&format!("it reads {wanted:?}"), read, |values| values == wanted).await;
    }

    /// Stops the replica, which then releases its port and its disk.
    pub(crate) async fn stop(self) {
        self.replica.shutdown().await;
    }
}

/// The ports and data directories of some replicas.
pub(crate) struct Cluster {
    pub(crate) listeners: BTreeMap<NodeId, TcpListener>,
    /// The settings that the replicas have in common.
    pub(crate) common: Config,
    pub(crate) network: Arc<dyn Network>,
    /// What the replicas that are started next speak with each other.
    pub(crate) security: PortSecurity,
    /// The disks of [`Self::simulated`].
    pub(crate) disks: BTreeMap<NodeId, SimulatedDisk>,
    /// The networks of [`Self::with_networks`], which take the place of `network`.
    pub(crate) networks: BTreeMap<NodeId, Arc<TestNetwork>>,
    dir: TempDir,
}

impl Cluster {
    /// Reserves a port for each replica by listening on it until the replica starts.
    pub(crate) fn of(ids: impl IntoIterator<Item = NodeId>) -> Cluster {
        let mut cluster = Cluster {
            listeners: BTreeMap::new(),
            common: Config {
                election_timeout_min: Duration::from_millis(300),
                election_timeout_max: Duration::from_millis(600),
                heartbeat_interval: Duration::from_millis(60),
                ..Config::for_tests(0, "words")
            },
            network: Arc::new(Tcp),
            security: PortSecurity::Plain,
            disks: BTreeMap::new(),
            networks: BTreeMap::new(),
            dir: TempDir::new().unwrap(),
        };
        for id in ids {
            let (listener, address) = new_port();
            cluster.common.peers.insert(id, address);
            cluster.listeners.insert(id, listener);
        }
        cluster
    }

    /// Like `of`, but with election timeouts of 2 to 3 s, so that a stall of the machine causes no election.
    pub(crate) fn patient(ids: impl IntoIterator<Item = NodeId>) -> Cluster {
        let mut cluster = Cluster::of(ids);
        cluster.common.election_timeout_min = PATIENT_ELECTION_MIN;
        cluster.common.election_timeout_max = PATIENT_ELECTION_MAX;
        cluster
    }

    pub(crate) fn path(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub(crate) fn config(&self, id: NodeId) -> Config {
        Config {
            node_id: id,
            http_advertise: format!("http-of-{id}:1"),
            remoting_advertise: format!("remoting-of-{id}:2"),
            seed: id,
            fresh_disk_id: Uuid::new_v4(),
            ..self.common.clone()
        }
    }

    /// Starts all replicas on real disks, and has them apply the word "before".
    pub(crate) async fn started(mut self) -> (Cluster, Vec<Node>) {
        let mut nodes = Vec::new();
        for id in self.common.peers.clone().into_keys() {
            nodes.push(match self.disks.get(&id).cloned() {
                Some(disk) => self.start_on(self.config(id), disk).await,
                None => self.start(id).await,
            });
        }
        let index = propose(&nodes, "before").await;
        // Until then, a replica may not have joined.
        until("all apply it", || nodes.iter().all(|node| node.words().applied >= index)).await;
        (self, nodes)
    }

    /// Like [`Self::started`], but on simulated disks.
    pub(crate) async fn simulated(mut self) -> (Cluster, Vec<Node>) {
        self.disks = self.common.peers.keys().map(|id| (*id, SimulatedDisk::new(*id))).collect();
        self.started().await
    }

    /// Like [`Self::simulated`], but each replica has a network of its own.
    pub(crate) async fn with_networks(mut self) -> (Cluster, Vec<Node>) {
        self.networks = self.common.peers.keys().map(|id| (*id, Arc::default())).collect();
        let (cluster, nodes) = self.simulated().await;
        until_all_read(&nodes, &["before"]).await;
        (cluster, nodes)
    }

    /// From now on no sync ends, except on the disk of this replica.
    pub(crate) fn stall_disks_except(&self, spared: &Node) {
        let others = self.disks.iter().filter(|(id, _)| **id != spared.id());
        others.for_each(|(_, disk)| disk.set_sync_latency(Some(STUCK)));
    }

    pub(crate) async fn start(&mut self, id: NodeId) -> Node {
        let listener = self.listener(id).await;
        let started = self.start_in(self.config(id), &self.path(id), listener).await;
        started.unwrap_or_else(|error| panic!("replica {id}: {error}"))
    }

    /// The configuration, port and address of a replica that waits to be added.
    pub(crate) fn joining(&self, id: NodeId) -> (Config, TcpListener, String) {
        let (listener, address) = new_port();
        let mut config = Config { join: true, ..self.config(id) };
        config.peers.insert(id, address.clone());
        (config, listener, address)
    }

    /// Starts a replica that waits to be added. Returns its address too.
    pub(crate) async fn start_joining(&self, id: NodeId, disk: impl Disk) -> (Node, String) {
        let (config, listener, address) = self.joining(id);
        (self.open(config, disk, listener).await.expect("it starts"), address)
    }

    pub(crate) async fn listener(&mut self, id: NodeId) -> TcpListener {
        if let Some(listener) = self.listeners.remove(&id) {
            return listener;
        }
        // The former replica may still use the port.
        wait::until("the port is free", || ready(TcpListener::bind(&self.common.peers[&id]))).await
    }

    pub(crate) async fn start_in(
        &self,
        config: Config,
        path: &Path,
        listener: TcpListener,
    ) -> Result<Node, OpenError> {
        // The former replica uses the directory until the last of its tasks has ended.
        let disk = wait::until("the disk opens", || ready(SledDisk::open(path, 16 << 20))).await;
        self.open(config, disk, listener).await
    }

    pub(crate) async fn start_on(&mut self, config: Config, disk: impl Disk) -> Node {
        let listener = self.listener(config.node_id).await;
        self.open(config, disk, listener).await.expect("it starts")
    }

    pub(crate) async fn open(
        &self,
        config: Config,
        disk: impl Disk,
        listener: TcpListener,
    ) -> Result<Node, OpenError> {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let disk = Arc::new(disk);
        let own = self.networks.get(&config.node_id).map(|own| own.clone() as Arc<dyn Network>);
        let (network, security) = (own.unwrap_or(self.network.clone()), self.security.clone());
        let machine = WordMachine::default();
        let (published, held) = (machine.published.clone(), machine.held.clone());
        listener.set_nonblocking(true).unwrap();
        let opening = runtime.spawn(async move {
            let listener = Box::new(tokio::net::TcpListener::from_std(listener).unwrap());
            let (network, listener) = secured(network, listener, security);
            Replica::open(config, disk, network, listener, machine).await
        });
        match opening.await.expect("no panic") {
            Ok(replica) => Ok(Node { replica, published, held, runtime: Some(runtime) }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }
}

/// A free port and its address.
pub(crate) fn new_port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Waits until one of the nodes leads and answers a read.
pub(crate) async fn leader<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> &'a Node {
    let nodes: Vec<&Node> = nodes.into_iter().collect();
    let deadline = soon();
    loop {
        for node in &nodes {
            let status = node.replica.status();
            if status.leader == Some(status.node_id)
                && node.replica.read_index(deadline, None).await.is_ok()
            {
                return node;
            }
        }
        assert!(Instant::now() < deadline, "nobody leads");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until a linearizable read on each of the nodes sees these words.
pub(crate) async fn until_all_read(nodes: &[Node], wanted: &[&str]) {
    for node in nodes {
        node.until_read(wanted).await;
    }
}

pub(crate) async fn take_leader(nodes: &mut Vec<Node>) -> Node {
    let id = leader(&*nodes).await.id();
    nodes.remove(nodes.iter().position(|node| node.id() == id).expect("it is there"))
}

/// Proposes a word wherever the leader is, until it is acknowledged. Returns its index.
pub(crate) async fn propose<'a>(
    nodes: impl IntoIterator<Item = &'a Node> + Clone,
    word: &str,
) -> u64 {
    let deadline = soon();
    loop {
        let leader = leader(nodes.clone()).await;
        match leader.replica.propose(word.to_owned(), None, deadline).await {
            Ok(applied) => return applied.index,
            Err(error) => assert_ne!(error, ProposeError::Unknown, "{word}"),
        }
    }
}
