//! The log of one replica for tests. It drives the real route machine, and confirms, delays, refuses and forgets as the test
//! says. It is built only with the feature `fake-log`.

#![expect(missing_docs, reason = "only tests use this")]

mod groups;
mod samples;
#[cfg(test)]
mod scene;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use signpost_raft::machine::{Index, Machine, NodeId, Term};
use signpost_raft::replica::CallHandler;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

#[cfg(test)]
pub(crate) use self::samples::status;
pub use self::samples::{
    by, expiry, mapping, master, put_kv, queues, registration, stock_master, unregistration,
};
#[cfg(test)]
pub(crate) use self::scene::{Scene, secrets_key_file};
use crate::config::NodeConfig;
use crate::log::{
    AdminFuture, Applied, CallError, Log, Member, MemberError, MemberRole, ProposeError,
    ProposeFuture, ReadError, Role, Round, RoundFuture, Status,
};
use crate::machine::RouteMachine;
use crate::node::Assembly;
use crate::routes::command::{RouteCommand, RouteOutcome};
use crate::routes::pace::at_once;
use crate::service::NameService;

/// What the log does with read-index rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rounds {
    Confirm,
    Delay(Duration),
    /// Rounds wait until this changes.
    Hold,
    /// Like `Hold`, except for callers that accept early tables.
    OnlyEarly,
    Fail(ReadError),
}

/// What the log does with proposals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proposals {
    Apply,
    /// Proposals wait for [`FakeLog::decide`].
    Hold,
    Overload,
    /// Proposals are made again after this time, so later ones may overtake them.
    Delay(Duration),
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

type HeldProposal = (RouteCommand, oneshot::Sender<Result<Applied<RouteOutcome>, ProposeError>>);

struct State {
    machine: RouteMachine,
    last_index: Index,
    rounds: Rounds,
    proposals: Proposals,
    held: Vec<HeldProposal>,
    proposed: Vec<RouteCommand>,
    /// How many of its leader's proposals this log has applied.
    replicated: usize,
    calls: Calls,
    peer: Option<CallHandler>,
    peers: BTreeMap<NodeId, CallHandler>,
}

pub struct FakeLog {
    state: Mutex<State>,
    status: watch::Sender<Status>,
    changed: Notify,
    /// With this many held proposals, further ones with a deadline are refused, as by the real log.
    proposals_max: usize,
}

impl FakeLog {
    /// The log and the name service of the leader of three replicas, in term 1. `change` adjusts the default settings.
    pub fn lead(id: NodeId, change: impl FnOnce(&mut NodeConfig)) -> (Arc<Self>, Arc<NameService>) {
        let mut config = NodeConfig::new(id, "test");
        change(&mut config);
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
                replicated: 0,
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

    /// Appends and publishes an entry without a command.
    pub fn append_blank(&self) -> Index {
        let mut state = self.state.lock();
        state.last_index += 1;
        let index = state.last_index;
        state.machine.publish(index);
        index
    }

    /// Appends, applies and publishes a command, whoever proposed it.
    pub fn apply(&self, command: RouteCommand) -> Applied<RouteOutcome> {
        let mut state = self.state.lock();
        state.last_index += 1;
        let index = state.last_index;
        let outcome = state.machine.apply(index, command);
        state.machine.publish(index);
        Applied { index, outcome }
    }

    /// Begins a command with many topics. From now on proposals are held, and only early tables show the command.
    pub fn begin_applying(&self, command: RouteCommand) {
        let state = &mut *self.state.lock();
        state.last_index += 1;
        at_once(state.machine.apply_in_steps(state.last_index, command));
        (state.rounds, state.proposals) = (Rounds::OnlyEarly, Proposals::Hold);
    }

    /// Replaces the tables with those of another replica.
    pub fn install_snapshot_of(&self, other: &Self) {
        let (mut state, other) = (self.state.lock(), other.state.lock());
        state.last_index = other.last_index;
        state.machine.restore(other.last_index, &mut other.machine.freeze()).expect("a snapshot");
        state.machine.publish(other.last_index);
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
        self.state.lock().rounds = rounds;
        self.changed.notify_waiters();
    }

    pub fn set_proposals(&self, proposals: Proposals) {
        self.state.lock().proposals = proposals;
    }

    pub fn set_calls(&self, calls: Calls) {
        self.state.lock().calls = calls;
    }

    /// Delivers calls to `peer`, for every replica that has no handler of its own.
    pub fn set_peer(&self, peer: CallHandler) {
        self.state.lock().peer = Some(peer);
    }

    /// Delivers the calls for replica `to` to `peer`.
    pub fn set_peer_of(&self, to: NodeId, peer: CallHandler) {
        self.state.lock().peers.insert(to, peer);
    }

    /// How many proposals are held.
    pub fn held(&self) -> usize {
        self.state.lock().held.len()
    }

    /// Decides the proposal that has been held longest. `false` means that none is held.
    pub fn decide(&self, decision: Decision) -> bool {
        self.decide_at(0, decision)
    }

    /// Decides the held proposal at this position; 0 is the oldest.
    pub(crate) fn decide_at(&self, place: usize, decision: Decision) -> bool {
        if self.held() <= place {
            return false;
        }
        let (command, reply) = self.state.lock().held.remove(place);
        let outcome = match decision {
            Decision::Apply => Ok(self.apply(command)),
            Decision::Fail(error) => Err(error),
        };
        // The proposer may have given up.
        reply.send(outcome).ok();
        true
    }

    /// All commands that were proposed, in order.
    pub fn proposed(&self) -> Vec<RouteCommand> {
        self.state.lock().proposed.clone()
    }

    /// How many expiries were proposed.
    pub fn expiries(&self) -> usize {
        use RouteCommand::{Expire, ExpireAt};
        self.proposed().iter().filter(|one| matches!(one, Expire(_) | ExpireAt { .. })).count()
    }

    /// Applies what the leader has proposed since the last call.
    pub fn catch_up_with(&self, leader: &Self) {
        let proposed = leader.proposed();
        let applied = std::mem::replace(&mut self.state.lock().replicated, proposed.len());
        proposed.into_iter().skip(applied).for_each(|command| drop(self.apply(command)));
    }

    pub fn last_index(&self) -> Index {
        self.state.lock().last_index
    }

    /// The digest of the tables.
    pub fn digest(&self) -> u128 {
        self.state.lock().machine.digest()
    }

    async fn confirm(&self, deadline: Instant, is_early: bool) -> Result<Round, ReadError> {
        let started = Instant::now();
        if self.status.borrow().removed {
            return Err(ReadError::Removed);
        }
        self.status.borrow().leader.ok_or(ReadError::NoLeader)?;
        loop {
            let changed = self.changed.notified();
            let rounds = self.state.lock().rounds;
            match rounds {
                Rounds::Confirm => break,
                Rounds::Fail(error) => return Err(error),
                Rounds::Delay(delay) => {
                    timeout_at(deadline, sleep(delay)).await.map_err(|_| ReadError::NoQuorum)?;
                    break;
                }
                Rounds::OnlyEarly if is_early => break,
                Rounds::Hold | Rounds::OnlyEarly => {
                    timeout_at(deadline, changed).await.map_err(|_| ReadError::NoQuorum)?
                }
            }
        }
        let status = self.status.borrow();
        let leader = status.leader.ok_or(ReadError::NoLeader)?;
        let index = self.last_index();
        Ok(Round { index, term: status.term, leader, started })
    }

    /// A change of the membership is an entry in the log.
    fn change_members(&self, change: impl FnOnce(&mut Vec<Member>)) -> AdminFuture<'_> {
        self.status.send_modify(|status| change(&mut status.members));
        Box::pin(ready(Ok(self.append_blank())))
    }
}

impl Log for FakeLog {
    fn propose(
        &self,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> ProposeFuture<'_> {
        if self.held() >= self.proposals_max {
            return Box::pin(async { Err(ProposeError::Overloaded) });
        }
        let proposed = self.propose_until_known(command, term);
        let late = |_| Err(ProposeError::Unknown);
        Box::pin(async move { timeout_at(deadline, proposed).await.unwrap_or_else(late) })
    }

    fn propose_until_known(&self, command: RouteCommand, term: Option<Term>) -> ProposeFuture<'_> {
        if term.is_some_and(|term| term != self.status.borrow().term) {
            return Box::pin(async { Err(ProposeError::NotLeader { leader: None }) });
        }
        let leader = self.status.borrow().leader;
        if leader != Some(self.status.borrow().node_id) {
            return Box::pin(ready(Err(ProposeError::NotLeader { leader })));
        }
        self.state.lock().proposed.push(command.clone());
        let proposals = self.state.lock().proposals;
        let outcome = match proposals {
            Proposals::Apply => Ok(self.apply(command)),
            Proposals::Hold => {
                let (reply, decided) = oneshot::channel();
                self.state.lock().held.push((command, reply));
                return Box::pin(async { decided.await.unwrap_or(Err(ProposeError::Unknown)) });
            }
            Proposals::Delay(delay) => {
                return Box::pin(async move {
                    sleep(delay).await;
                    self.propose_until_known(command, term).await
                });
            }
            Proposals::Overload => Err(ProposeError::Overloaded),
            Proposals::ApplyAndForget => {
                self.apply(command);
                Err(ProposeError::Unknown)
            }
        };
        Box::pin(ready(outcome))
    }

    fn read_index<'a>(
        &'a self,
        deadline: Instant,
        early: Option<&watch::Sender<Index>>,
    ) -> RoundFuture<'a> {
        Box::pin(self.confirm(deadline, early.is_some()))
    }

    fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    fn watch(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    fn round_trips(&self) -> BTreeMap<NodeId, Option<Duration>> {
        BTreeMap::from([(2, Some(Duration::from_millis(1))), (3, None)])
    }

    fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        let from = self.status.borrow().node_id;
        let state = self.state.lock();
        let (calls, peer) = (state.calls, state.peers.get(&to).or(state.peer.as_ref()).cloned());
        Box::pin(async move {
            let unreachable = || CallError::NotSent("connection refused".into());
            let peer = peer.filter(|_| calls != Calls::Refuse).ok_or_else(unreachable)?;
            let answer = timeout_at(deadline, peer(from, request)).await;
            match (calls, answer) {
                (Calls::Deliver, Ok(answer)) => Ok(answer),
                _ => Err(CallError::Unknown("connection lost".into())),
            }
        })
    }

    fn add_learner(&self, id: NodeId, peer: String, _deadline: Instant) -> AdminFuture<'_> {
        let learner = samples::member(id, &format!("http-{id}:8876"));
        let learner = Member { role: MemberRole::Learner, peer, ..learner };
        self.change_members(|members| members.push(learner))
    }

    fn promote(&self, id: NodeId, _deadline: Instant) -> AdminFuture<'_> {
        match self.status().members.iter().position(|member| member.id == id) {
            Some(place) => self.change_members(|members| members[place].role = MemberRole::Voter),
            None => Box::pin(ready(Err(MemberError::Refused(format!("no member {id}"))))),
        }
    }

    fn remove(&self, id: NodeId, _deadline: Instant) -> AdminFuture<'_> {
        self.change_members(|members| members.retain(|member| member.id != id))
    }

    fn look_for<'a>(&'a self, _id: NodeId, _peer: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn transfer(&self, to: NodeId, _deadline: Instant) -> BoxFuture<'_, Result<(), MemberError>> {
        let term = self.status.borrow().term + 1;
        self.begin_term(term, to);
        Box::pin(async { Ok(()) })
    }

    fn snapshot(&self, _deadline: Instant) -> AdminFuture<'_> {
        Box::pin(ready(Ok(self.last_index())))
    }
}
