//! Stock brokers, as the name cluster sees them: a port that accepts connections, and a connection to each replica on which
//! they send `REGISTER_BROKER` again and again. A broker that has lost its connection reconnects with its next
//! registration, as RocketMQ's do. Their "processes" are tasks of this process, so that hundreds cost little. When one
//! ends, all its sockets close at once.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use signpost_client::types::BrokerList;
use signpost_local::Error;
use signpost_namesrv::routes::command::BrokerKey;
use signpost_raft::machine::NodeId;
use signpost_remoting::body::{RegisterBody, TopicConfig};
use signpost_remoting::namesrv::RegisterBrokerHeader;
use signpost_remoting::{PROTOCOL_VERSION, RemotingCommand, request};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::remoting::RemotingConnection;
use super::session::ClientSession;
use super::settings::ClientSettings;
use crate::access::proofs::ClientProof;
use crate::history::{Answer, BrokerLifetime, Call, FIRST_INTRUDER, Failure, Outcome, Renewal};

/// The ttl of a stock broker's lease. It is longer than any grace period for closed connections, so that only the rule for
/// closed connections can remove a broker quickly.
const LEASE_TTL: Duration = Duration::from_secs(6);
/// The time between two registrations. Like RocketMQ's 30 s, it is longer than that grace period.
const INTERVAL: Duration = Duration::from_millis(1_500);
/// How long connecting may take, and how long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// The client number of the first stock broker. Each kind of client has its own range of numbers.
const FIRST_BROKER: u64 = 3_000_000;
const FIRST_WATCHER: u64 = 4_000_000;
const INTRUDER: u64 = FIRST_INTRUDER + 1_000;
/// The intruder's pause after a registration at each replica.
const INTRUDER_PAUSE: Duration = Duration::from_secs(1);
/// How often the list of brokers is read while waiting for a broker to be gone.
const LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// A stock broker, in a chaos run or in a simulation.
#[derive(Clone)]
pub struct StockBroker {
    /// The number that stands for it in the history.
    client: u64,
    pub(crate) key: BrokerKey,
    /// Where it says that it serves.
    address: SocketAddr,
    topics: [String; 2],
    /// Where it finds the replicas, and how it signs.
    pub clients: ClientSettings,
}

impl StockBroker {
    /// A broker with two topics of its own.
    pub fn new(client: u64, key: BrokerKey, address: SocketAddr, clients: ClientSettings) -> Self {
        let topics = [0, 1].map(|topic| format!("{}-topic-{topic}", key.name));
        StockBroker { client, key, address, topics, clients }
    }

    /// Records that a process of this broker has begun to listen.
    pub fn record_start(&self, may_be_dialled: bool) {
        let (key, began) = (self.key.clone(), self.clients.recorder.now());
        let life = BrokerLifetime { key, began, ended: None, may_be_dialled, lease_ttl: LEASE_TTL };
        self.clients.recorder.lifetimes.lock().push(life);
    }

    /// Records that all sockets of that process are closed. They began to close at `closing`.
    pub fn record_end(&self, closing: Duration) {
        let recorder = &self.clients.recorder;
        if let Some(life) = recorder.lifetimes.lock().iter_mut().rfind(|one| one.key == self.key) {
            life.ended.get_or_insert((closing, recorder.now()));
        }
    }

    /// Registers at a replica, and then waits until the next registration is due.
    async fn register(&self, replica: NodeId, connection: &mut RemotingConnection) {
        let (next, began) = (Instant::now() + INTERVAL, self.clients.recorder.now());
        let request = registration(&self.key, self.address, &self.topics);
        let outcome = match connection.ask(request, PATIENCE).await {
            Ok(()) => Outcome::Answered(Answer { found: true, ..Answer::default() }),
            Err(Failure::Refused(why)) => Outcome::Refused(why),
            Err(Failure::Unknown(why)) => Outcome::Unknown(why),
        };
        let lease_ttl_ms = LEASE_TTL.as_millis() as u64;
        let call = Call::Renewal(Renewal { key: self.key.clone(), lease_ttl_ms });
        self.clients.recorder.record(self.client, replica, began, call, outcome);
        connection.idle(next).await;
    }

    /// Keeps a connection to each replica, and registers over each again and again. All in one task: when that is
    /// dropped, everything has closed. Each change of `closings` closes the idle connections.
    pub async fn keep_registering(self, closings: watch::Receiver<()>) {
        let (broker, replicas) = (&self, &self.clients.remoting);
        let (mut connected, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            for replica in replicas().into_iter().filter(|one| connected.insert(one.clone())) {
                let mut connection = RemotingConnection::new(&self.clients, replica.1.clone());
                connection.closings = closings.clone();
                running.push(async move {
                    while replicas().contains(&replica) {
                        broker.register(replica.0, &mut connection).await;
                    }
                    replica
                });
            }
            tokio::select! {
                Some(left) = running.next() => drop(connected.remove(&left)),
                () = sleep(INTERVAL) => {}
            }
        }
    }
}

/// Registers this broker at one replica after the other, and signs with a key that no credential has. It goes on until it
/// is dropped. Nothing listens at the `address` of the broker.
pub async fn intrude(key: BrokerKey, address: SocketAddr, clients: ClientSettings) {
    let clients = ClientSettings { proof: ClientProof::Unknown, ..clients };
    let broker = StockBroker::new(INTRUDER, key, address, clients);
    loop {
        for (node, replica) in (broker.clients.remoting)() {
            let mut connection = RemotingConnection::new(&broker.clients, replica);
            broker.register(node, &mut connection).await;
        }
        sleep(INTRUDER_PAUSE).await;
    }
}

/// The process of a stock broker in a chaos run, whether it runs or not.
pub(crate) struct StockProcess {
    pub(crate) broker: StockBroker,
    may_be_dialled: bool,
    tasks: Mutex<JoinSet<()>>,
}

impl StockProcess {
    /// A broker that serves at `address`. It connects to the load balancer if one is given, else to all replicas.
    pub(crate) fn new(
        number: u64,
        address: SocketAddr,
        balancer: Option<SocketAddr>,
        mut clients: ClientSettings,
    ) -> StockProcess {
        if let Some(balancer) = balancer {
            clients.remoting = Arc::new(move || vec![(0, balancer.to_string())]);
        }
        let key = clients.names.broker(format!("stock-{number}"));
        let broker = StockBroker::new(FIRST_BROKER + number, key, address, clients);
        StockProcess { broker, may_be_dialled: balancer.is_none(), tasks: Mutex::default() }
    }

    /// Starts it, unless it runs.
    pub(crate) async fn start(&self) -> Result<(), Error> {
        let mut tasks = self.tasks.lock().await;
        if tasks.is_empty() {
            tasks.spawn(accept(TcpListener::bind(self.broker.address).await?));
            self.broker.record_start(self.may_be_dialled);
            tasks.spawn(self.broker.clone().keep_registering(watch::channel(()).1));
        }
        Ok(())
    }

    /// Ends it: its port and all its connections close at once.
    pub(crate) async fn kill(&self) {
        let closing = self.broker.clients.recorder.now();
        self.tasks.lock().await.shutdown().await;
        self.broker.record_end(closing);
    }

    /// Waits until the broker is gone from the routes, or time is up. Returns how long it took.
    pub(crate) async fn until_gone(&self, within: Duration) -> Option<Duration> {
        let StockBroker { client, key, clients, .. } = &self.broker;
        let (began, number) = (clients.recorder.now(), client - FIRST_BROKER);
        let lacks_it = |list: BrokerList| list.brokers.iter().all(|one| one.name != key.name);
        let is_gone = |answer: Answer| serde_json::from_slice(&answer.body).is_ok_and(lacks_it);
        let watcher = ClientSession::new(FIRST_WATCHER + number, number, clients);
        let gone = watcher.watch_brokers(is_gone, LOOK_INTERVAL, began + within).await;
        gone.then(|| clients.recorder.now() - began)
    }
}

/// Accepts connections of replicas that want to know whether the broker is alive, and keeps some of them.
async fn accept(listener: TcpListener) {
    const KEPT: usize = 16;
    let mut kept = VecDeque::new();
    while let Ok((stream, _)) = listener.accept().await {
        kept.push_front(stream);
        kept.truncate(KEPT);
    }
}

/// The request of a registration with these topics. Give at least two: a first registration with a single topic is taken
/// for a change, and refused.
pub(super) fn registration(
    key: &BrokerKey,
    address: SocketAddr,
    topics: &[String],
) -> RemotingCommand {
    let header = RegisterBrokerHeader {
        broker_name: key.name.clone(),
        broker_addr: address.to_string(),
        cluster_name: key.cluster.clone(),
        broker_id: key.id,
        heartbeat_timeout_ms: Some(LEASE_TTL.as_millis() as i64),
        ..RegisterBrokerHeader::default()
    };
    let topics = topics.iter().map(|topic| (topic.clone(), TopicConfig::default())).collect();
    let body = RegisterBody { topics, ..RegisterBody::default() };
    RemotingCommand::request(request::REGISTER_BROKER)
        .with_ext(header.to_ext())
        .with_body(body.encode_json(PROTOCOL_VERSION))
}
