//! The log of one replica for tests. It drives the real route machine, and confirms, delays, refuses and forgets as the test
//! says. It is built only with the feature `fake-log`.

#![expect(missing_docs, reason = "only tests use this")]

mod groups;
mod log;
mod samples;
#[cfg(test)]
mod scene;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use signpost_raft::machine::{Index, Machine, NodeId, Term};
use signpost_raft::replica::CallHandler;
use tokio::sync::{Notify, oneshot, watch};

#[cfg(test)]
pub(crate) use self::samples::status;
pub use self::samples::{by, expiry, master, put_kv, queues, registration, unregistration};
#[cfg(test)]
pub(crate) use self::scene::Scene;
use crate::config::NodeConfig;
use crate::log::{Applied, Log, ProposeError, ReadError, Role, Status};
use crate::machine::RouteMachine;
use crate::mutex::lock;
use crate::node::Assembly;
use crate::routes::command::{RouteCommand, RouteOutcome};
use crate::service::NameService;

/// What the log does with read-index rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rounds {
    Confirm,
    Delay(Duration),
    /// Rounds wait until this changes.
    Hold,
    Fail(ReadError),
}

/// What the log does with proposals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proposals {
    Apply,
    /// Proposals wait for [`FakeLog::decide`].
    Hold,
    Overload,
    /// Applies the command and loses the answer.
    ApplyAndForget,
}

/// What the log does with a held proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Apply,
    Fail(ProposeError),
}

/// What the log does with calls to another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Calls {
    Deliver,
    /// They are never sent.
    Refuse,
    LoseAnswer,
}

type ProposedOutcome = Result<Applied<RouteOutcome>, ProposeError>;

struct HeldProposal {
    command: RouteCommand,
    reply: oneshot::Sender<ProposedOutcome>,
}

struct State {
    machine: RouteMachine,
    last_index: Index,
    rounds: Rounds,
    proposals: Proposals,
    held: Vec<HeldProposal>,
    proposed: Vec<RouteCommand>,
    calls: Calls,
    peer: Option<Arc<dyn CallHandler>>,
    peers: BTreeMap<NodeId, Arc<dyn CallHandler>>,
}

pub struct FakeLog {
    state: Mutex<State>,
    status: watch::Sender<Status>,
    changed: Notify,
    /// With so many held proposals, further ones with a deadline are refused, as by the real log.
    proposals_max: usize,
}

impl FakeLog {
    /// The log of a replica that leads term 1 of three, and its name service.
    pub fn lead(config: NodeConfig) -> (Arc<Self>, Arc<NameService>) {
        Self::lead_with(config, Vec::new())
    }

    /// Like [`Self::lead`], but these commands are already in the log when the service starts.
    pub(crate) fn lead_with(
        config: NodeConfig,
        commands: Vec<RouteCommand>,
    ) -> (Arc<Self>, Arc<NameService>) {
        let (assembly, machine) = Assembly::new(config.clone()).expect("the test's settings");
        let status = Status {
            cluster_name: config.cluster_name.clone(),
            role: Role::Leader,
            leader: Some(config.node_id),
            ..samples::status(config.node_id, &["http-1:8876", "http-2:8876", "http-3:8876"])
        };
        let log = Arc::new(Self {
            state: Mutex::new(State {
                machine,
                last_index: 0,
                rounds: Rounds::Confirm,
                proposals: Proposals::Apply,
                held: Vec::new(),
                proposed: Vec::new(),
                calls: Calls::Deliver,
                peer: None,
                peers: BTreeMap::new(),
            }),
            status: watch::Sender::new(status),
            changed: Notify::new(),
            proposals_max: config.limits.proposals_in_flight,
        });
        // The first entry of an initialized cluster is its membership.
        log.append_blank();
        for command in commands {
            log.apply(command);
        }
        let service = assembly.start(Arc::clone(&log) as Arc<dyn Log>);
        (log, service)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Appends and publishes an entry without a command.
    pub fn append_blank(&self) -> Index {
        let mut state = self.lock();
        state.last_index += 1;
        let index = state.last_index;
        state.machine.publish(index);
        index
    }

    /// Appends, applies and publishes a command, whoever proposed it.
    pub fn apply(&self, command: RouteCommand) -> Applied<RouteOutcome> {
        let mut state = self.lock();
        state.last_index += 1;
        let index = state.last_index;
        let outcome = state.machine.apply(index, command);
        state.machine.publish(index);
        Applied { index, outcome }
    }

    /// A leader, this replica or another, begins a term with its first entry.
    pub fn begin_term(&self, term: Term, leader: NodeId) {
        self.append_blank();
        self.status.send_modify(|status| {
            status.term = term;
            status.leader = Some(leader);
            status.role = if leader == status.node_id { Role::Leader } else { Role::Follower };
        });
    }

    /// Changes what the replica knows of itself.
    pub fn set_status(&self, change: impl FnOnce(&mut Status)) {
        self.status.send_modify(change);
    }

    pub fn set_rounds(&self, rounds: Rounds) {
        self.lock().rounds = rounds;
        self.changed.notify_waiters();
    }

    pub fn set_proposals(&self, proposals: Proposals) {
        self.lock().proposals = proposals;
    }

    pub fn set_calls(&self, calls: Calls) {
        self.lock().calls = calls;
    }

    /// Sends calls to this replica, whichever they are for.
    pub fn set_peer(&self, peer: Arc<dyn CallHandler>) {
        self.lock().peer = Some(peer);
    }

    /// Sends the calls for replica `to` to this one.
    pub fn set_peer_of(&self, to: NodeId, peer: Arc<dyn CallHandler>) {
        self.lock().peers.insert(to, peer);
    }

    /// How many proposals are held.
    pub fn held(&self) -> usize {
        self.lock().held.len()
    }

    /// Decides the proposal that has been held longest. `false` means that none is held.
    pub fn decide(&self, decision: Decision) -> bool {
        self.decide_at(0, decision)
    }

    /// Decides a later one first.
    pub(crate) fn decide_at(&self, place: usize, decision: Decision) -> bool {
        if self.held() <= place {
            return false;
        }
        let held = self.lock().held.remove(place);
        let outcome = match decision {
            Decision::Apply => Ok(self.apply(held.command)),
            Decision::Fail(error) => Err(error),
        };
        // The proposer may have given up.
        held.reply.send(outcome).ok();
        true
    }

    /// All commands that were proposed, in order.
    pub fn proposed(&self) -> Vec<RouteCommand> {
        self.lock().proposed.clone()
    }

    pub fn last_index(&self) -> Index {
        self.lock().last_index
    }

    /// The digest of the tables.
    pub fn digest(&self) -> u128 {
        self.lock().machine.digest()
    }
}
