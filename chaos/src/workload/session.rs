//! What every client of the name service does, in real clusters and in simulated ones: it owns a broker, makes calls,
//! records their outcomes, and remembers what its next calls need.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_local::http::{Caller, Request};
use signpost_namesrv::routes::command::{
    BrokerKey, Claim, Patch, Protocol, QueueConfig, Register, RouteCommand, Unregister,
};
use signpost_raft::machine::Index;
use tokio::time::sleep;

use super::requests;
use super::settings::{ClientSettings, Replica, SharedNames};
use crate::access::proofs::ClientProof;
use crate::history::{Answer, Call, FIRST_INTRUDER, Heartbeat, Outcome, Read, ReadTarget};
use crate::random::Random;

/// How long a replica may take to answer.
pub const PATIENCE: Duration = Duration::from_secs(1);
/// How many keys a client remembers.
const KEYS_MAX: usize = 64;

/// A client, and what it remembers.
pub struct ClientSession {
    id: u64,
    broker: BrokerKey,
    caller: Caller,
    /// What it shares with the other clients.
    pub settings: ClientSettings,
    /// All its choices come from here.
    pub random: Random,
    /// The broker's claim, as of its latest write.
    claim: Claim,
    /// The registration that the broker holds, as far as the client knows.
    pub(super) epoch: Option<Index>,
    /// A registration with an unknown outcome, to be repeated unchanged.
    pub(super) retry: Option<Register>,
    /// The highest index in any answer.
    pub(super) seen: Index,
    /// The index of each key's last change, as far as the client knows.
    modified: BTreeMap<String, Index>,
    values: u64,
}

impl ClientSession {
    /// A client that has made no call. Its number and the seed determine its choices.
    pub fn new(id: u64, seed: u64, settings: &ClientSettings) -> ClientSession {
        ClientSession {
            id,
            broker: settings.names.broker(id),
            caller: settings.dialer.caller(),
            settings: settings.clone(),
            random: Random::fork(seed, 100 + id),
            claim: Claim { incarnation: settings.incarnation, seq: 0 },
            epoch: None,
            retry: None,
            seen: 0,
            modified: BTreeMap::new(),
            values: 0,
        }
    }

    /// Clients that may not do what they try, because they present the wrong credentials.
    pub fn intruders(seed: u64, settings: &ClientSettings) -> impl Iterator<Item = ClientSession> {
        (FIRST_INTRUDER..).zip(ClientProof::OF_INTRUDERS).map(move |(id, proof)| {
            ClientSession::new(id, seed, &ClientSettings { proof, ..settings.clone() })
        })
    }

    /// A new registration with some of these topics. One in five is by a new process of the broker, if
    /// `may_restart`.
    pub fn register(&mut self, topics: &[String], may_restart: bool) -> Register {
        if may_restart && self.random.percent(20) {
            self.claim = Claim { incarnation: self.claim.incarnation + 1, seq: 0 };
        }
        let claim = self.next_claim();
        let choose =
            |topic: &String| self.random.percent(60).then(|| (topic.clone(), self.queues()));
        let chosen = topics.iter().filter_map(choose).collect();
        registration(self.broker.clone(), claim, self.settings.lease_ttl, chosen)
    }

    /// A change of one of these topics, or its removal from the broker.
    pub(super) fn patch(&mut self, epoch: Index, topics: &[String]) -> RouteCommand {
        let claim = self.next_claim();
        let topic = self.random.pick(topics).clone();
        let queues = self.random.percent(75).then(|| self.queues());
        let (key, topics) = (self.broker.clone(), BTreeMap::from([(topic, queues)]));
        RouteCommand::Patch(Patch { key, claim, epoch, data_version: None, topics })
    }

    pub(super) fn unregister(&mut self, epoch: Index) -> RouteCommand {
        let (key, claim) = (self.broker.clone(), Some(self.next_claim()));
        RouteCommand::Unregister(Unregister { key, claim, epoch: Some(epoch) })
    }

    pub(super) fn set_write_permission(&mut self) -> RouteCommand {
        let BrokerKey { cluster, name, .. } = self.broker.clone();
        let writable = self.random.percent(50);
        RouteCommand::SetWritePermission { cluster: Some(cluster), broker_name: name, writable }
    }

    pub(super) fn heartbeat(&self, epoch: Index) -> Call {
        let (key, incarnation) = (self.broker.clone(), self.claim.incarnation);
        Call::Heartbeat(Heartbeat { key, incarnation, epoch })
    }

    /// A write or deletion of one of these keys. If the key's version is known, half of them are conditional on it.
    pub(super) fn write_key(&mut self, keys: &[String]) -> RouteCommand {
        let key = self.random.pick(keys).clone();
        let known = self.modified.get(&key).copied();
        let if_index = known.filter(|_| self.random.percent(50));
        let namespace = self.settings.names.namespace.clone();
        if self.random.percent(15) {
            return RouteCommand::DeleteKv { namespace, key, if_index };
        }
        self.values += 1;
        let value = format!("{}-{}", self.id, self.values);
        RouteCommand::PutKv { namespace, key, value, if_index }
    }

    fn next_claim(&mut self) -> Claim {
        self.claim.seq += 1;
        self.claim
    }

    /// Random numbers of queues.
    pub fn queues(&mut self) -> QueueConfig {
        let read_queues = 1 + self.random.below(16) as u32;
        let write_queues = 1 + self.random.below(16) as u32;
        QueueConfig { read_queues, write_queues, perm: 6, sys_flag: 0, order: false }
    }

    /// Makes a call at a replica and records its outcome. Returns the answer, if the call was done.
    pub async fn call(&mut self, at: &Replica, call: Call, patience: Duration) -> Option<Answer> {
        let request = Request { token: self.settings.proof.token(&call), ..requests::of(&call)? };
        let ((node, address), began) = (at, self.settings.recorder.now());
        let outcome = requests::outcome(&call, self.caller.ask(address, &request, patience).await);
        self.learn(&call, &outcome);
        self.settings.recorder.record(self.id, *node, began, call, outcome.clone());
        if let Outcome::Answered(answer) = outcome { Some(answer) } else { None }
    }

    /// Makes a call at a random replica and records its outcome.
    pub(super) async fn call_any(&mut self, call: Call, patience: Duration) -> Option<Answer> {
        let replicas = (self.settings.http)();
        let replica = replicas.get(self.random.below(replicas.len()))?;
        self.call(replica, call, patience).await
    }

    /// Repeats a write until it is answered; the name service applies it only once. Returns whether it was done in time.
    /// `backoff` says for each attempt, from 1, how long it may take and how long the pause after it is.
    pub async fn insist(
        &mut self,
        command: RouteCommand,
        backoff: fn(u32, &mut Random) -> (Duration, Duration),
        deadline: Duration,
    ) -> bool {
        let mut attempt = 0;
        while self.settings.recorder.now() < deadline {
            attempt += 1;
            let (patience, pause) = backoff(attempt, &mut self.random);
            if self.call_any(Call::Write(command.clone()), patience).await.is_some() {
                return true;
            }
            sleep(pause).await;
        }
        false
    }

    /// Reads every route, every key and the list of brokers at every replica, with a pause after each failure. Returns
    /// whether all was answered in time.
    pub async fn audit(mut self, names: &SharedNames, pause: Duration, deadline: Duration) -> bool {
        let routes = names.topics.iter().cloned().map(ReadTarget::Route);
        let namespace = &self.settings.names.namespace;
        let keys = names.keys.iter().map(|key| ReadTarget::Kv(namespace.clone(), key.clone()));
        let all = routes.chain(keys).chain([ReadTarget::Brokers]);
        let reads: Vec<Call> = all.map(|what| Call::Read(Read::linearizable(what))).collect();
        for replica in (self.settings.http)() {
            for read in &reads {
                // The first attempt may go to a connection that a partition has stalled.
                while self.call(&replica, read.clone(), PATIENCE).await.is_none() {
                    if self.settings.recorder.now() >= deadline {
                        return false;
                    }
                    // Even a sleep of zero may wait for the next tick of the timer.
                    if !pause.is_zero() {
                        sleep(pause).await;
                    }
                }
            }
        }
        true
    }

    /// Reads the list of brokers again and again. Returns whether an answer was the awaited one before time was up.
    pub async fn watch_brokers(
        mut self,
        is_awaited: impl Fn(Answer) -> bool,
        pause: Duration,
        deadline: Duration,
    ) -> bool {
        while self.settings.recorder.now() < deadline {
            let look = Call::Read(Read::linearizable(ReadTarget::Brokers));
            if self.call_any(look, PATIENCE).await.is_some_and(&is_awaited) {
                return true;
            }
            sleep(pause).await;
        }
        false
    }

    fn learn(&mut self, call: &Call, outcome: &Outcome) {
        use RouteCommand::{DeleteKv, PutKv};
        if let (Call::Write(_) | Call::Read(_), Outcome::Answered(answer)) = (call, outcome) {
            self.seen = self.seen.max(answer.index);
        }
        match (call, outcome) {
            (Call::Write(RouteCommand::Register(_)), Outcome::Answered(answer)) => {
                self.epoch = answer.epoch;
            }
            (Call::Write(RouteCommand::Register(register)), Outcome::Unknown(_)) => {
                self.retry = Some(register.clone());
            }
            (Call::Write(RouteCommand::Unregister(_)), Outcome::Answered(_)) => self.epoch = None,
            (Call::Heartbeat(_), Outcome::Refused(why))
                if why.starts_with("410") || why.starts_with("409") =>
            {
                self.epoch = None;
            }
            (Call::Write(PutKv { key, .. }), Outcome::Answered(answer)) => {
                self.modified.insert(key.clone(), answer.index);
            }
            (Call::Write(PutKv { key, .. } | DeleteKv { key, .. }), _) => {
                self.modified.remove(key);
            }
            (Call::Read(Read { what: ReadTarget::Kv(_, key), .. }), Outcome::Answered(answer)) => {
                // An index of 0 requires that the key does not exist.
                self.modified.insert(key.clone(), answer.json()["modified"].as_u64().unwrap_or(0));
            }
            _ => {}
        }
        if self.modified.len() > KEYS_MAX {
            self.modified.clear();
        }
    }
}

/// A registration as a client's broker sends it.
pub fn registration(
    key: BrokerKey,
    claim: Claim,
    lease_ttl: Duration,
    topics: BTreeMap<String, QueueConfig>,
) -> Register {
    Register {
        address: format!("{}.chaos:10911", key.name),
        key,
        protocol: Protocol::Http,
        claim: Some(claim),
        lease_ttl_ms: lease_ttl.as_millis() as u64,
        topics: topics.into_iter().collect(),
        ..Register::default()
    }
}
