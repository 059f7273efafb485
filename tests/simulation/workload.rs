//! What the clients do: each owns a broker, shares topics and keys with the others, and writes and reads at any
//! replica. How a client chooses its calls, what it remembers, and how it judges an answer, is the same as in a chaos run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use signpost_chaos::access::proofs::ClientProof;
use signpost_chaos::history::Call;
use signpost_chaos::random::Random;
use signpost_chaos::workload::mix::{CallKind, Mix, ReadKind};
use signpost_chaos::workload::recorder::Recorder;
use signpost_chaos::workload::session::{ClientSession, PATIENCE};
use signpost_chaos::workload::settings::{ClientSettings, Names, Replicas, SharedNames};
use signpost_local::http::ReplicaDialer;
use signpost_namesrv::routes::command::{Register, RouteCommand};
use tokio::time::sleep;

use crate::access::is_enforced;
use crate::network::http_address;
use crate::world::net::HostId;
use crate::world::stream::Nic;

/// All clients, and the operators, live on one host. Its clock is the world's.
pub(crate) const CLIENTS_HOST: HostId = 200;

/// The longest pause between two calls. Each run has one of these for all its clients.
const PAUSES_MS: [u64; 3] = [60, 150, 300];

/// The longest pause of an intruder between two calls. Most of its calls take no effect, so a few are enough.
const INTRUDER_PAUSE_MS: u64 = 2_000;

/// All clients use the same topics and keys, so that they conflict.
const TOPICS: [&str; 5] = ["topic-a", "topic-b", "topic-c", "topic-d", "topic-e"];
const KEYS: [&str; 3] = ["key-a", "key-b", "key-c"];
pub(crate) const CLUSTER: &str = "C";

/// Short, so that leases end during a run though each change of leadership prolongs them.
const LEASE_TTL: Duration = Duration::from_millis(600);

/// In some runs a few registrations have so many topics that their entries are larger than what a connection
/// carries at once, and heartbeats could wait behind them.
const MANY_TOPICS: u64 = 8_000;
const MANY_PER_MILLE: [u64; 4] = [0, 0, 0, 40];

/// How long a broker is silent at times, while its client goes on. It outlasts the bound of claim 8.
const SILENCE: Duration = Duration::from_millis(3_500);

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
    pub(crate) nic: Nic,
    pub(crate) settings: ClientSettings,
    /// How often a broker fell silent.
    pub(crate) silences: Arc<AtomicU64>,
    seed: u64,
}

impl Shared {
    pub(crate) fn new(seed: u64, [http, remoting]: [Replicas; 2], nic: Nic) -> Shared {
        let [prefix, cluster, namespace] = ["broker", CLUSTER, "simulation"].map(str::to_owned);
        let settings = ClientSettings {
            http,
            remoting,
            dialer: ReplicaDialer { dial: Arc::new(nic.clone()), token: None },
            recorder: Recorder::new(usize::MAX, usize::MAX),
            names: Names { prefix, cluster, namespace },
            proof: if is_enforced(seed) { ClientProof::Own } else { ClientProof::Nothing },
            lease_ttl: LEASE_TTL,
            incarnation: 1,
        };
        Shared { nic, settings, silences: Arc::default(), seed }
    }

    pub(crate) fn client(&self, id: u64) -> Client {
        Client {
            session: ClientSession::new(id, self.seed, &self.settings),
            silences: Arc::clone(&self.silences),
            pause_ms: *Random::fork(self.seed, 6).pick(&PAUSES_MS),
            many_per_mille: *Random::fork(self.seed, 7).pick(&MANY_PER_MILLE),
        }
    }

    /// Clients that do the same as the others, but may not.
    pub(crate) fn intruders(&self) -> impl Iterator<Item = Client> {
        ClientSession::intruders(self.seed, &self.settings).map(|session| {
            let silences = Arc::clone(&self.silences);
            Client { session, silences, pause_ms: INTRUDER_PAUSE_MS, many_per_mille: 0 }
        })
    }
}

fn names() -> SharedNames {
    SharedNames { topics: TOPICS.map(str::to_owned).into(), keys: KEYS.map(str::to_owned).into() }
}

pub(crate) struct Client {
    pub(crate) session: ClientSession,
    silences: Arc<AtomicU64>,
    /// The longest pause between two calls.
    pause_ms: u64,
    /// How many of a thousand registrations have many topics.
    many_per_mille: u64,
}

impl Client {
    /// Works until this virtual time.
    pub(crate) async fn work(mut self, until: Duration) {
        let ClientSettings { http, recorder, .. } = self.session.settings.clone();
        let (mut replica, mut silent_until) = ((1, http_address(1)), Duration::ZERO);
        while recorder.now() < until {
            if self.session.random.percent(60) {
                replica = self.session.random.pick(&http()).clone();
            }
            let now = recorder.now();
            let call = self.session.choose_retry(now < silent_until).unwrap_or_else(|| {
                if self.session.random.percent(1) {
                    silent_until = now + SILENCE;
                    self.silences.fetch_add(1, Ordering::Relaxed);
                }
                let mut call = self.session.choose(&MIX, &names(), now < silent_until);
                if let Call::Write(RouteCommand::Register(register)) = &mut call {
                    self.enlarge_at_times(register);
                }
                call
            });
            self.session.call(&replica, call, PATIENCE).await;
            sleep(self.session.random.millis(0, self.pause_ms)).await;
        }
    }

    /// Sends a new registration until it is acknowledged, then reads everything at every replica; returns
    /// whether it got both done by these virtual times.
    pub(crate) async fn audit(mut self, registered_by: Duration, read_by: Duration) -> bool {
        let mut register = self.session.register(&names().topics, false);
        self.enlarge_at_times(&mut register);
        self.session.insist(RouteCommand::Register(register), backoff, registered_by).await
            && self.session.settings.recorder.now() <= registered_by
            && self.session.audit(&names(), Duration::ZERO, read_by).await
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
}

/// An attempt's timeout, and the pause after it. Early attempts soon give up on a replica that cannot reach a leader.
/// Later attempts give slow replicas more time.
fn backoff(attempt: u32, _: &mut Random) -> (Duration, Duration) {
    (Duration::from_millis(300) * attempt.min(3), Duration::from_millis(10) * attempt.min(10))
}
