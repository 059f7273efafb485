//! One client: it owns a broker, shares topics and keys with the others, and writes and reads at any replica.

use std::time::Duration;

use signpost_client::types::BrokerList;
use signpost_namesrv::routes::command::{BrokerKey, RouteCommand};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use super::dialer::ReplicaDialer;
use super::mix::{CallKind, Mix, ReadKind, SharedNames};
use super::names::Names;
use super::recorder::Recorder;
use super::session::{ClientIdentity, ClientSession};
use crate::access::proofs::ClientProof;
use crate::history::{Answer, Call, FIRST_INTRUDER, Read, ReadTarget};
use crate::random::Random;
use crate::scenario::Scenario;

/// How long a replica may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long it may take at the first of many tries: one that has nobody to ask is left soon.
const FIRST_PATIENCE: Duration = Duration::from_millis(300);
/// Calls in flight when the clients are stopped have ended after this time.
const LAST_CALLS: Duration = Duration::from_secs(5);
/// How many heartbeats a broker sends in its ttl.
const BEATS_PER_TTL: u32 = 4;
/// Between two looks at the list of brokers.
const LOOK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a broker stays silent after its lease has ended, at least: long enough to see it gone in time.
const SILENCE: Duration = Duration::from_secs(4);
/// The longest pause of an intruder between two calls. Most of these calls take no effect, so a few are enough.
const INTRUDER_PAUSE_MS: u64 = 1_000;

/// Heartbeats are not in it, because they are sent by the clock.
const MIX: Mix = Mix {
    calls: &[
        (46, CallKind::LinearizableRead),
        (16, CallKind::LocalRead),
        (27, CallKind::WriteKey),
        (1, CallKind::DeleteTopic),
        (1, CallKind::SetWritePermission),
        (1, CallKind::Unregister),
        (5, CallKind::Patch),
        (3, CallKind::Register),
    ],
    while_silent: CallKind::ListBrokers,
    reads: &[
        (25, ReadKind::Route),
        (5, ReadKind::ThreeRoutes),
        (19, ReadKind::Key),
        (1, ReadKind::Brokers),
    ],
    waiting_percent: 3,
};

/// What all clients of a run share.
#[derive(Clone)]
pub(crate) struct ClientSettings {
    pub(crate) replicas: Replicas,
    pub(crate) dialer: ReplicaDialer,
    pub(crate) recorder: Recorder,
    pub(crate) names: Names,
    /// What they show with their calls.
    pub(super) proof: ClientProof,
    /// The lease of each client's broker.
    pub(super) lease_ttl: Duration,
    /// In how many of a thousand choices a client stops the heartbeats of its broker until that has expired.
    pub(super) silences_per_mille: u64,
    /// The longest pause between two calls, in milliseconds.
    pub(super) pause_ms: u64,
}

impl ClientSettings {
    /// Those of a run that begins now. All names begin with `prefix`.
    pub(crate) fn new(
        scenario: &Scenario,
        replicas: Replicas,
        prefix: String,
        proof: ClientProof,
    ) -> ClientSettings {
        ClientSettings {
            replicas,
            dialer: ReplicaDialer::default(),
            recorder: Recorder::new(scenario.operations_max),
            names: Names { prefix },
            proof,
            lease_ttl: scenario.lease_ttl(),
            silences_per_mille: scenario.silences_per_mille,
            pause_ms: scenario.pause_ms,
        }
    }

    /// The same settings, with another way to the replicas.
    pub(crate) fn with_dialer(self, dialer: ReplicaDialer) -> ClientSettings {
        ClientSettings { dialer, ..self }
    }

    /// The topics that clients use at this moment.
    pub(crate) fn topics(&self) -> Vec<String> {
        self.names.topics(Names::period(self.recorder.now()))
    }

    /// The topics and keys that clients use at this moment.
    fn shared_names(&self) -> SharedNames {
        self.names.shared(Names::period(self.recorder.now()))
    }
}

/// Clients at work, and whoever works beside them.
pub(crate) struct Workers {
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: JoinSet<()>,
}

impl Workers {
    /// Starts `count` clients. The seed determines their choices.
    pub(crate) fn start(count: u64, seed: u64, settings: &ClientSettings) -> Workers {
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        for id in 0..count {
            tasks.spawn(Client::new(id, seed, settings.clone()).work(stop.clone()));
        }
        Workers { stop, tasks }
    }

    /// Starts clients that may not do what they try. They do the same as all others, but show the wrong credentials.
    pub(crate) fn add_intruders(&mut self, seed: u64, settings: &ClientSettings) {
        for (id, proof) in (FIRST_INTRUDER..).zip(ClientProof::OF_INTRUDERS) {
            let pause_ms = INTRUDER_PAUSE_MS;
            let settings = ClientSettings { proof, pause_ms, ..settings.clone() };
            self.tasks.spawn(Client::new(id, seed, settings).work(self.stop.clone()));
        }
    }

    /// Lets all of them end their last calls.
    pub(crate) async fn finish(mut self) {
        self.stop.cancel();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        let _ = timeout(LAST_CALLS, ended).await;
        self.tasks.shutdown().await;
    }
}

pub(crate) struct Client {
    settings: ClientSettings,
    session: ClientSession<ReplicaDialer>,
    next_heartbeat: Duration,
    /// Until then the client's broker sends no heartbeats.
    silent_until: Duration,
}

impl Client {
    /// A client with a number of its own.
    pub(crate) fn new(id: u64, seed: u64, settings: ClientSettings) -> Client {
        let identity = ClientIdentity {
            id,
            broker: settings.names.broker(id),
            lease_ttl: settings.lease_ttl,
            namespace: settings.names.namespace(),
            proof: settings.proof,
        };
        // Above that of any former run against the same cluster.
        let clock = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let incarnation = clock.map_or(1, |since| since.as_millis() as u64);
        let (recorder, random) = (settings.recorder.clone(), Random::fork(seed, 100 + id));
        Client {
            session: ClientSession::new(
                identity,
                settings.dialer.caller(),
                recorder,
                random,
                incarnation,
            ),
            settings,
            next_heartbeat: Duration::ZERO,
            silent_until: Duration::ZERO,
        }
    }

    /// Works until it is stopped.
    async fn work(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let call = self.choose();
            self.call(call, PATIENCE).await;
            sleep(self.session.random.millis(0, self.settings.pause_ms)).await;
        }
    }

    /// Registers the client's broker with some of these topics. Returns whether that was acknowledged in time.
    pub(crate) async fn register(&mut self, topics: &[String], deadline: Duration) -> bool {
        let register = self.session.register(topics, false);
        self.insist(RouteCommand::Register(register), deadline).await
    }

    /// Unregisters the client's broker, if it was registered.
    pub(super) async fn unregister(mut self, deadline: Duration) {
        if let Some(epoch) = self.session.epoch {
            let unregister = self.session.unregister(epoch);
            self.insist(unregister, deadline).await;
        }
    }

    /// Makes the same write again and again, which the name service does once. Returns whether it was done in time.
    async fn insist(&mut self, command: RouteCommand, deadline: Duration) -> bool {
        let mut attempt = 0_u32;
        while self.settings.recorder.now() < deadline {
            attempt += 1;
            let patience = FIRST_PATIENCE * attempt.min(6);
            if self.call(Call::Write(command.clone()), patience).await.is_some() {
                return true;
            }
            sleep(self.session.random.millis(10, 60 * u64::from(attempt.min(10)))).await;
        }
        false
    }

    /// Reads everything of the last period at every replica; answers whether all was answered by
    /// then.
    pub(crate) async fn audit(mut self, period: u64, deadline: Duration) -> bool {
        let reads = self.session.final_reads(&self.settings.names.shared(period));
        for (node, address) in (self.settings.replicas)() {
            for read in &reads {
                while self.session.call(node, address, read.clone(), PATIENCE).await.is_none() {
                    if self.settings.recorder.now() >= deadline {
                        return false;
                    }
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
        true
    }

    /// Reads the list of brokers again and again until this one is gone, or time is up; answers whether it
    /// is.
    pub(super) async fn until_gone(mut self, key: &BrokerKey, deadline: Duration) -> bool {
        while self.settings.recorder.now() < deadline {
            let look = Call::Read(Read::linearizable(ReadTarget::Brokers));
            let answer = self.call(look, PATIENCE).await;
            let list = answer.and_then(|answer| serde_json::from_slice(&answer.body).ok());
            let is_gone = |list: BrokerList| list.brokers.iter().all(|one| one.name != key.name);
            if list.is_some_and(is_gone) {
                return true;
            }
            sleep(LOOK_INTERVAL).await;
        }
        false
    }

    /// Reads a route and a key again and again, and writes nothing: a write would wait for a large registration.
    pub(crate) async fn keep_reading(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let SharedNames { topics, keys } = self.settings.shared_names();
            let random = &mut self.session.random;
            let what = match random.percent(75) {
                true => ReadTarget::Route(random.pick(&topics).clone()),
                false => {
                    ReadTarget::Kv(self.settings.names.namespace(), random.pick(&keys).clone())
                }
            };
            self.call(Call::Read(Read::linearizable(what)), 2 * PATIENCE).await;
            sleep(LOOK_INTERVAL).await;
        }
    }

    fn choose(&mut self) -> Call {
        let (now, lease_ttl) = (self.settings.recorder.now(), self.settings.lease_ttl);
        let session = &mut self.session;
        if let Some(retry) = session.choose_retry(now < self.silent_until) {
            return retry;
        }
        if now >= self.silent_until
            && session.epoch.is_some()
            && session.random.below(1000) < self.settings.silences_per_mille
        {
            self.silent_until = now + (lease_ttl * 3).max(lease_ttl + SILENCE);
        }
        let silent = now < self.silent_until;
        if let (false, Some(epoch)) = (silent, session.epoch)
            && now >= self.next_heartbeat
        {
            self.next_heartbeat = now + lease_ttl / BEATS_PER_TTL;
            return session.heartbeat(epoch);
        }
        session.choose(&MIX, &self.settings.shared_names(), silent)
    }

    /// Makes a call at any replica. Returns the answer, if the call was done.
    async fn call(&mut self, call: Call, patience: Duration) -> Option<Answer> {
        let replicas = (self.settings.replicas)();
        if replicas.is_empty() {
            return None;
        }
        let (node, address) = *self.session.random.pick(&replicas);
        let registers = matches!(call, Call::Write(RouteCommand::Register(_)));
        let began = self.settings.recorder.now();
        let answer = self.session.call(node, address, call, patience).await;
        if registers && answer.is_some() {
            self.next_heartbeat = began + self.settings.lease_ttl / BEATS_PER_TTL;
        }
        answer
    }
}
