//! What every client of the name service does, in real clusters and in simulated ones: it owns a broker, makes
//! calls, records what came of them, and remembers what its next calls need.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use signpost_local::http::{Caller, Connect, Request};
use signpost_namesrv::routes::command::{
    BrokerKey, Claim, DataVersion, Patch, Protocol, QueueConfig, Register, RouteCommand, Unregister,
};
use signpost_raft::machine::{Index, NodeId};

use super::recorder::Recorder;
use super::requests;
use crate::access::proofs::ClientProof;
use crate::history::{Answer, Call, Heartbeat, Operation, Outcome, Read, ReadTarget};
use crate::random::Random;

/// How many keys a client remembers.
const KEYS_MAX: usize = 64;

/// Who a client is.
#[derive(Debug, Clone)]
pub struct ClientIdentity {
    /// Its number.
    pub id: u64,
    /// The broker that it owns.
    pub broker: BrokerKey,
    /// The lease of that broker.
    pub lease_ttl: Duration,
    /// The namespace of the keys that it writes.
    pub namespace: String,
    /// What it shows with its calls.
    pub proof: ClientProof,
}

/// A client, and what it remembers.
pub struct ClientSession<C> {
    identity: ClientIdentity,
    caller: Caller<C>,
    /// The history of the run.
    pub recorder: Recorder,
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

impl<C: Connect> ClientSession<C> {
    /// A client that has made no call. `incarnation` must be above that of any former run against this cluster.
    #[must_use]
    pub fn new(
        identity: ClientIdentity,
        caller: Caller<C>,
        recorder: Recorder,
        random: Random,
        incarnation: u64,
    ) -> ClientSession<C> {
        ClientSession {
            identity,
            caller,
            recorder,
            random,
            claim: Claim { incarnation, seq: 0 },
            epoch: None,
            retry: None,
            seen: 0,
            modified: BTreeMap::new(),
            values: 0,
        }
    }

    /// A new registration with some of these topics. One in five is by a new process of the broker, if
    /// `may_restart`.
    pub fn register(&mut self, topics: &[String], may_restart: bool) -> Register {
        if may_restart && self.random.percent(20) {
            self.claim = Claim { incarnation: self.claim.incarnation + 1, seq: 0 };
        }
        let claim = self.next_claim();
        let mut chosen = BTreeMap::new();
        for topic in topics {
            if self.random.percent(60) {
                chosen.insert(topic.clone(), self.queues());
            }
        }
        registration(self.identity.broker.clone(), claim, self.identity.lease_ttl, chosen)
    }

    /// A change of one of these topics, or its removal from the broker.
    pub(super) fn patch(&mut self, epoch: Index, topics: &[String]) -> RouteCommand {
        let claim = self.next_claim();
        let topic = self.random.pick(topics).clone();
        let queues = self.random.percent(75).then(|| self.queues());
        let (key, topics) = (self.identity.broker.clone(), BTreeMap::from([(topic, queues)]));
        RouteCommand::Patch(Patch { key, claim, epoch, data_version: None, topics })
    }

    /// The end of the broker's registration.
    pub(super) fn unregister(&mut self, epoch: Index) -> RouteCommand {
        let (key, claim) = (self.identity.broker.clone(), Some(self.next_claim()));
        RouteCommand::Unregister(Unregister { key, claim, epoch: Some(epoch) })
    }

    /// A change of the broker's write permission.
    pub(super) fn set_write_permission(&mut self) -> RouteCommand {
        let BrokerKey { cluster, name, .. } = self.identity.broker.clone();
        let writable = self.random.percent(50);
        RouteCommand::SetWritePermission { cluster: Some(cluster), broker_name: name, writable }
    }

    /// A heartbeat of the broker.
    pub(super) fn heartbeat(&self, epoch: Index) -> Call {
        let (key, incarnation) = (self.identity.broker.clone(), self.claim.incarnation);
        Call::Heartbeat(Heartbeat { key, incarnation, epoch })
    }

    /// A write or deletion of one of these keys; half of them only if the key has not changed.
    pub(super) fn write_key(&mut self, keys: &[String]) -> RouteCommand {
        let key = self.random.pick(keys).clone();
        let known = self.modified.get(&key).copied();
        let if_index = known.filter(|_| self.random.percent(50));
        let namespace = self.identity.namespace.clone();
        if self.random.percent(15) {
            return RouteCommand::DeleteKv { namespace, key, if_index };
        }
        self.values += 1;
        let value = format!("{}-{}", self.identity.id, self.values);
        RouteCommand::PutKv { namespace, key, value, if_index }
    }

    /// The namespace of the keys that the client writes.
    pub(super) fn namespace(&self) -> &str {
        &self.identity.namespace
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

    /// Makes a call at a replica and records what came of it. Returns the answer, if the call was done.
    pub async fn call(
        &mut self,
        replica: NodeId,
        address: impl Display + Send,
        call: Call,
        patience: Duration,
    ) -> Option<Answer> {
        let request = requests::of(&call)?;
        let request = Request { token: self.identity.proof.token(&call), ..request };
        let began = self.recorder.now();
        let reply = self.caller.ask(address, &request, patience).await;
        let outcome = requests::outcome(&call, reply);
        let ended = self.recorder.now();
        let operation =
            Operation { client: self.identity.id, replica, began, ended, call, outcome };
        self.learn(&operation);
        let answer = operation.answer().cloned();
        self.recorder.add(operation);
        answer
    }

    fn learn(&mut self, operation: &Operation) {
        self.seen = self.seen.max(operation.index().unwrap_or(0));
        match (&operation.call, &operation.outcome) {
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
            (Call::Write(RouteCommand::PutKv { key, .. }), Outcome::Answered(answer)) => {
                self.modified.insert(key.clone(), answer.index);
            }
            (
                Call::Write(RouteCommand::PutKv { key, .. } | RouteCommand::DeleteKv { key, .. }),
                _,
            ) => {
                self.modified.remove(key);
            }
            (Call::Read(Read { what: ReadTarget::Kv(_, key), .. }), Outcome::Answered(answer)) => {
                let body: serde_json::Value =
                    serde_json::from_slice(&answer.body).unwrap_or_default();
                // An index of 0 requires that the key does not exist.
                self.modified.insert(key.clone(), body["modified"].as_u64().unwrap_or(0));
            }
            _ => {}
        }
        if self.modified.len() > KEYS_MAX {
            self.modified.clear();
        }
    }
}

/// A registration as a client's broker sends it.
#[must_use]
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
        ha_address: String::new(),
        data_version: DataVersion::default(),
        lease_ttl_ms: lease_ttl.as_millis() as u64,
        filter_servers: None,
        enable_acting_master: None,
        zone: None,
        base: None,
        topics: topics.into_iter().collect(),
        gone: Vec::new(),
        takeover: false,
        mappings: BTreeMap::new(),
    }
}
