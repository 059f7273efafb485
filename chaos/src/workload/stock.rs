//! Stock brokers, as the name cluster sees them: a port that accepts connections, and a connection to each
//! replica on which they register (103) again and again. One that has lost its connection comes back with its
//! next registration, as RocketMQ's do. Their processes are tasks of this one, so that hundreds cost little;
//! when one ends, all its sockets close at once.

use std::collections::{BTreeSet, VecDeque};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use signpost_local::Error;
use signpost_local::http::{Connect, Tcp};
use signpost_namesrv::routes::command::BrokerKey;
use signpost_raft::machine::NodeId;
use signpost_remoting::body::{RegisterBody, TopicConfig};
use signpost_remoting::namesrv::RegisterBrokerHeader;
use signpost_remoting::{RemotingCommand, request};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Replicas;
use super::client::{Client, ClientSettings};
use super::recorder::Recorder;
use super::remoting::{Failure, RemotingConnection};
use crate::access::proofs::ClientProof;
use crate::history::{Answer, BrokerLifetime, Call, Outcome, Renewal};
use crate::lock;

/// How long a lease of theirs lasts: longer than any grace for closed connections, so that only the rule for
/// these can take a broker away soon.
pub const LEASE_TTL: Duration = Duration::from_secs(6);
/// Between two registrations: longer than such a grace, too, as the 30 s of RocketMQ's.
const INTERVAL: Duration = Duration::from_millis(1_500);
/// How long a connection, and how long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// Clients of other kinds have other numbers.
const FIRST_BROKER: u64 = 3_000_000;
const FIRST_LOOKER: u64 = 4_000_000;
/// The protocol version of RocketMQ 4.9.8.
const VERSION: i32 = 409;

pub(crate) struct StockBrokers {
    clients: ClientSettings,
    brokers: Mutex<Vec<StockBroker>>,
    lifetimes: Mutex<Vec<BrokerLifetime>>,
}

/// One broker, whether its process runs or not. Its place is its number.
struct StockBroker {
    address: SocketAddr,
    /// Where the replicas that it connects to accept stock programs now.
    replicas: Replicas,
    may_be_dialled: bool,
    process: Option<JoinSet<()>>,
}

impl StockBrokers {
    pub(crate) fn new(clients: ClientSettings) -> StockBrokers {
        StockBrokers { clients, brokers: Mutex::default(), lifetimes: Mutex::default() }
    }

    /// Every process that there was, in the order of their starts.
    pub(crate) fn lifetimes(&self) -> Vec<BrokerLifetime> {
        lock(&self.lifetimes).clone()
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.brokers).len()
    }

    pub(crate) fn key(&self, number: usize) -> BrokerKey {
        self.clients.names.broker(format!("stock-{number}"))
    }

    /// Starts a further broker, which serves at this address. `may_be_dialled`: its connections come to the replicas
    /// from the host of that address.
    pub(crate) async fn add(
        &self,
        address: SocketAddr,
        replicas: Replicas,
        may_be_dialled: bool,
    ) -> Result<(), Error> {
        let broker = StockBroker { address, replicas, may_be_dialled, process: None };
        let number = {
            let mut brokers = lock(&self.brokers);
            brokers.push(broker);
            brokers.len() - 1
        };
        self.start(number).await
    }

    /// Starts a broker's process, unless it runs.
    pub(crate) async fn start(&self, number: usize) -> Result<(), Error> {
        let (address, replicas, may_be_dialled) = match &lock(&self.brokers)[number] {
            broker if broker.process.is_some() => return Ok(()),
            broker => (broker.address, Arc::clone(&broker.replicas), broker.may_be_dialled),
        };
        let listener = TcpListener::bind(address).await?;
        let (key, began) = (self.key(number), self.clients.recorder.now());
        let life = BrokerLifetime {
            key: key.clone(),
            began,
            ended: None,
            may_be_dialled,
            lease_ttl: LEASE_TTL,
        };
        lock(&self.lifetimes).push(life);
        let mut process = JoinSet::new();
        process.spawn(accept(listener));
        let topics = [0, 1].map(|topic| format!("{}-topic-{topic}", key.name));
        let (recorder, proof) = (self.clients.recorder.clone(), self.clients.proof);
        let new_connection = move || {
            let (client, key) = (FIRST_BROKER + number as u64, key.clone());
            BrokerConnection::new(client, key, address, &topics, recorder.clone(), Tcp)
                .signed_with(proof)
        };
        process.spawn(register(new_connection, replicas));
        lock(&self.brokers)[number].process = Some(process);
        Ok(())
    }

    /// Ends a broker's process: its port and all its connections close at once.
    pub(crate) async fn kill(&self, number: usize) {
        let process = lock(&self.brokers)[number].process.take();
        let Some(mut process) = process else { return };
        let closing = self.clients.recorder.now();
        process.shutdown().await;
        let (key, ended) = (self.key(number), Some((closing, self.clients.recorder.now())));
        if let Some(life) = lock(&self.lifetimes).iter_mut().rev().find(|life| life.key == key) {
            life.ended = ended;
        }
    }

    /// Looks at the routes until a broker is gone from them, or time is up; answers how long it took.
    pub(crate) async fn until_gone(&self, number: usize, within: Duration) -> Option<Duration> {
        let (began, seed) = (self.clients.recorder.now(), number as u64);
        let looker = Client::new(FIRST_LOOKER + seed, seed, self.clients.clone());
        let gone = looker.until_gone(&self.key(number), began + within).await;
        gone.then(|| self.clients.recorder.now() - began)
    }
}

/// Accepts connections of replicas that want to know whether the broker is alive, and keeps some of them.
async fn accept(listener: TcpListener) {
    const KEPT: usize = 16;
    let mut kept = VecDeque::new();
    while let Ok((stream, _)) = listener.accept().await {
        kept.push_back(stream);
        if kept.len() > KEPT {
            kept.pop_front();
        }
    }
}

/// Keeps a connection to each replica, and registers over each again and again. All in one task: when that is
/// dropped, everything has closed.
async fn register(new_connection: impl Fn() -> BrokerConnection<Tcp>, replicas: Replicas) {
    let mut connected = BTreeSet::new();
    let mut running = FuturesUnordered::new();
    loop {
        for (node, address) in replicas() {
            if connected.insert(address) {
                let (mut connection, replicas) = (new_connection(), Arc::clone(&replicas));
                running.push(async move {
                    while replicas().contains(&(node, address)) {
                        connection.register(node, &address.to_string(), pending()).await;
                    }
                    address
                });
            }
        }
        tokio::select! {
            Some(left) = running.next() => drop(connected.remove(&left)),
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

/// A stock broker's connection to one replica.
pub struct BrokerConnection<C: Connect> {
    client: u64,
    key: BrokerKey,
    request: RemotingCommand,
    recorder: Recorder,
    connect: C,
    open: Option<RemotingConnection<C::Stream>>,
}

impl<C: Connect> BrokerConnection<C> {
    /// A connection of the broker `key`, which serves at `address` and has these topics. It is opened by the first
    /// registration. `client` stands for the broker in the history.
    #[must_use]
    pub fn new(
        client: u64,
        key: BrokerKey,
        address: SocketAddr,
        topics: &[String],
        recorder: Recorder,
        connect: C,
    ) -> BrokerConnection<C> {
        let request = registration(&key, address, topics);
        BrokerConnection { client, key, request, recorder, connect, open: None }
    }

    /// Signs its registrations, unless access control is open.
    #[must_use]
    pub fn signed_with(mut self, proof: ClientProof) -> BrokerConnection<C> {
        proof.sign(&mut self.request);
        self
    }

    /// Registers at a replica, and waits for the time of the next registration. A connection that was lost is
    /// opened again then, as stock brokers do. `closed` ends when something else closes the connection.
    pub async fn register(
        &mut self,
        replica: NodeId,
        address: &str,
        closed: impl Future<Output = ()>,
    ) {
        let (next, began) = (Instant::now() + INTERVAL, self.recorder.now());
        let outcome = match self.ask(address).await {
            Ok(()) => Outcome::Answered(Answer { found: true, ..Answer::default() }),
            Err(Failure::NotSent(why)) => Outcome::Refused(format!("not sent: {why}")),
            Err(Failure::Lost(why)) => Outcome::Unknown(why),
        };
        if !matches!(outcome, Outcome::Answered(_)) {
            self.open = None;
        }
        let lease_ttl_ms = LEASE_TTL.as_millis() as u64;
        let call = Call::Renewal(Renewal { key: self.key.clone(), lease_ttl_ms });
        self.recorder.record(self.client, replica, began, call, outcome);
        if let Some(open) = &mut self.open {
            tokio::select! {
                () = open.closed() => self.open = None,
                () = closed => self.open = None,
                () = sleep_until(next) => {}
            }
        }
        sleep_until(next).await;
    }

    async fn ask(&mut self, address: &str) -> Result<(), Failure> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let connected = RemotingConnection::connect(&self.connect, address, PATIENCE).await;
                self.open.insert(connected?)
            }
        };
        open.ask(self.request.clone(), PATIENCE).await
    }
}

/// The request of a registration with these topics: two at least, for a first one with a single topic is taken
/// for a change and refused.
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
        .with_body(body.encode_json(VERSION))
}
