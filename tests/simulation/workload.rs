//! What the clients do: each owns a broker, shares topics and keys with the others, and writes and reads at any
//! replica. How a client chooses its calls, what it remembers, and how it judges an answer, is the same as in a chaos run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use signpost_chaos::access::proofs::ClientProof;
use signpost_chaos::history::{Answer, Call, Read, ReadTarget};
use signpost_chaos::random::Random;
use signpost_chaos::workload::mix::{CallKind, Mix, ReadKind, SharedNames};
use signpost_chaos::workload::recorder::Recorder;
use signpost_chaos::workload::session::{ClientIdentity, ClientSession};
use signpost_local::http::Caller;
use signpost_namesrv::routes::command::{BrokerKey, Register, RouteCommand};
use signpost_raft::machine::NodeId;
use tokio::time::sleep;

use crate::cluster::Members;
use crate::network::http_address;
use crate::world::net::HostId;
use crate::world::stream::Nic;

/// All clients, and the operators, live on one host. Its clock is the world's.
pub(crate) const CLIENTS_HOST: HostId = 200;

/// How long a replica may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The longest pause between two calls. Each run has one of these for all its clients.
const PAUSES_MS: [u64; 3] = [60, 150, 300];

/// The longest pause of an intruder between two calls. Most of its calls take no effect, so a few are enough.
const INTRUDER_PAUSE_MS: u64 = 2_000;

/// All clients use the same topics and keys, so that they conflict.
const TOPICS: [&str; 5] = ["topic-a", "topic-b", "topic-c", "topic-d", "topic-e"];
const KEYS: [&str; 3] = ["key-a", "key-b", "key-c"];
const NAMESPACE: &str = "simulation";
pub(crate) const CLUSTER: &str = "C";

/// Short, so that leases end during a run though each change of leadership prolongs them.
const LEASE_TTL: Duration = Duration::from_millis(600);

/// In some runs a few registrations have so many topics that their entries are larger than what a connection
/// carries at once, and heartbeats could wait behind them.
const MANY_TOPICS: u64 = 8_000;
const MANY_PER_MILLE: [u64; 4] = [0, 0, 0, 40];

/// Between two looks at the list of brokers.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a broker is silent at times, while its client goes on.
const SILENCE: Duration = Duration::from_millis(2_500);

/// Heartbeats come at random, so that some leases end.
const MIX: Mix = Mix {
    calls: &[
        (35, CallKind::LinearizableRead),
        (15, CallKind::LocalRead),
        (30, CallKind::WriteKey),
        (1, CallKind::DeleteTopic),
        (1, CallKind::SetWritePermission),
        (2, CallKind::Unregister),
        (4, CallKind::Patch),
        (6, CallKind::Heartbeat),
        (6, CallKind::Register),
    ],
    while_silent: CallKind::LinearizableRead,
    reads: &[
        (5, ReadKind::Route),
        (1, ReadKind::ThreeRoutes),
        (3, ReadKind::Key),
        (1, ReadKind::Brokers),
    ],
    waiting_percent: 0,
};

/// What all clients of a run share. It is made on the clients' host when its clock begins.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) members: Members,
    pub(crate) nic: Nic,
    pub(crate) recorder: Recorder,
    /// What they show with their calls.
    pub(crate) proof: ClientProof,
    silences: Arc<AtomicU64>,
}

impl Shared {
    pub(crate) fn new(members: Members, nic: Nic, proof: ClientProof) -> Shared {
        let (recorder, silences) = (Recorder::new(usize::MAX), Arc::default());
        Shared { members, nic, recorder, proof, silences }
    }

    /// How often a broker fell silent.
    pub(crate) fn silences(&self) -> u64 {
        self.silences.load(Ordering::Relaxed)
    }
}

/// One client.
pub(crate) struct Client {
    session: ClientSession<Nic>,
    shared: Shared,
    replica: NodeId,
    silent_until: Duration,
    /// The longest pause between two calls.
    pause_ms: u64,
    /// How many of a thousand registrations have many topics.
    many_per_mille: u64,
    names: SharedNames,
}

impl Client {
    pub(crate) fn new(id: u64, seed: u64, shared: Shared) -> Client {
        let identity = ClientIdentity {
            id,
            broker: BrokerKey { cluster: CLUSTER.into(), name: format!("broker-{id}"), id: 0 },
            lease_ttl: LEASE_TTL,
            namespace: NAMESPACE.to_owned(),
            proof: shared.proof,
        };
        let (caller, recorder) = (Caller::new(shared.nic.clone()), shared.recorder.clone());
        let random = Random::fork(seed, 100 + id);
        Client {
            session: ClientSession::new(identity, caller, recorder, random, 1),
            shared,
            replica: 1,
            silent_until: Duration::ZERO,
            pause_ms: *Random::fork(seed, 6).pick(&PAUSES_MS),
            many_per_mille: *Random::fork(seed, 7).pick(&MANY_PER_MILLE),
            names: SharedNames {
                topics: TOPICS.map(str::to_owned).to_vec(),
                keys: KEYS.map(str::to_owned).to_vec(),
            },
        }
    }

    /// A client that does the same as the others, but may not, because of what it shows.
    pub(crate) fn intruder(id: u64, proof: ClientProof, seed: u64, shared: &Shared) -> Client {
        let client = Client::new(id, seed, Shared { proof, ..shared.clone() });
        Client { pause_ms: INTRUDER_PAUSE_MS, many_per_mille: 0, ..client }
    }

    /// Works until this virtual time.
    pub(crate) async fn work(mut self, until: Duration) {
        while self.shared.recorder.now() < until {
            if self.session.random.percent(60) {
                self.choose_replica();
            }
            let call = self.choose();
            self.call(call, PATIENCE).await;
            sleep(self.session.random.millis(0, self.pause_ms)).await;
        }
    }

    fn choose_replica(&mut self) {
        self.replica = *self.session.random.pick(&self.shared.members.all());
    }

    /// Sends a new registration until it is acknowledged, then reads everything at every replica; returns
    /// whether it got both done by these virtual times.
    pub(crate) async fn audit(mut self, registered_by: Duration, read_by: Duration) -> bool {
        let mut register = self.session.register(&self.names.topics, false);
        self.enlarge_at_times(&mut register);
        let mut failures = 0;
        loop {
            if self.shared.recorder.now() >= registered_by {
                return false;
            }
            self.choose_replica();
            // Each try is the same write, which the name service does once.
            let call = Call::Write(RouteCommand::Register(register.clone()));
            // A replica that has nobody to ask is left soon, and slow ones get more time after that.
            let patience = Duration::from_millis(300 * (failures + 1).min(3));
            if self.call(call, patience).await.is_some() {
                break;
            }
            failures += 1;
            sleep(Duration::from_millis(10 * failures.min(10))).await;
        }
        for replica in self.shared.members.all() {
            self.replica = replica;
            for read in self.session.final_reads(&self.names) {
                // A connection that a partition has stalled must be found out first.
                while self.call(read.clone(), PATIENCE).await.is_none() {
                    if self.shared.recorder.now() >= read_by {
                        return false;
                    }
                }
            }
        }
        true
    }

    /// Reads the list of brokers again and again until this virtual time.
    pub(crate) async fn watch_brokers(mut self, until: Duration) {
        while self.shared.recorder.now() < until {
            self.choose_replica();
            self.call(Call::Read(Read::linearizable(ReadTarget::Brokers)), PATIENCE).await;
            sleep(LOOK_INTERVAL).await;
        }
    }

    fn choose(&mut self) -> Call {
        let now = self.shared.recorder.now();
        if let Some(retry) = self.session.choose_retry(now < self.silent_until) {
            return retry;
        }
        if self.session.random.percent(1) {
            self.silent_until = now + SILENCE;
            self.shared.silences.fetch_add(1, Ordering::Relaxed);
        }
        let mut call = self.session.choose(&MIX, &self.names, now < self.silent_until);
        if let Call::Write(RouteCommand::Register(register)) = &mut call {
            self.enlarge_at_times(register);
        }
        call
    }

    /// Adds many topics to a few of the registrations.
    fn enlarge_at_times(&mut self, register: &mut Register) {
        if self.session.random.below(1000) < self.many_per_mille {
            let queues = self.session.queues();
            let many = (0..MANY_TOPICS).map(|topic| format!("one-of-many-{topic}"));
            let own = register.topics.iter().map(|(topic, of)| (topic.to_owned(), of));
            register.topics = own.chain(many.map(|topic| (topic, &queues))).collect();
        }
    }

    async fn call(&mut self, call: Call, patience: Duration) -> Option<Answer> {
        self.session.call(self.replica, http_address(self.replica), call, patience).await
    }
}
