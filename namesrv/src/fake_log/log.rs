//! The log as the name service sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use signpost_raft::machine::{Index, NodeId, Term};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::samples::member;
use super::{Calls, FakeLog, HeldProposal, Proposals, ProposedOutcome, Rounds};
use crate::log::{
    AdminFuture, CallError, Log, Member, MemberError, MemberRole, ProposeError, ProposeFuture,
    ReadError, Round, RoundFuture, Status,
};
use crate::routes::command::RouteCommand;

impl FakeLog {
    async fn confirm(&self, deadline: Instant) -> Result<Round, ReadError> {
        let started = Instant::now();
        {
            let status = self.status.borrow();
            if status.removed {
                return Err(ReadError::Removed);
            }
            if status.leader.is_none() {
                return Err(ReadError::NoLeader);
            }
        }
        loop {
            let changed = self.changed.notified();
            let rounds = self.lock().rounds;
            match rounds {
                Rounds::Confirm => break,
                Rounds::Fail(error) => return Err(error),
                Rounds::Delay(delay) => {
                    timeout_at(deadline, sleep(delay)).await.map_err(|_| ReadError::NoQuorum)?;
                    break;
                }
                Rounds::Hold => {
                    timeout_at(deadline, changed).await.map_err(|_| ReadError::NoQuorum)?
                }
            }
        }
        let status = self.status.borrow();
        let leader = status.leader.ok_or(ReadError::NoLeader)?;
        let index = self.lock().last_index;
        Ok(Round { index, term: status.term, leader, started, ended: Instant::now() })
    }

    fn begin(&self, command: RouteCommand) -> oneshot::Receiver<ProposedOutcome> {
        let (reply, proposed) = oneshot::channel();
        let leader = self.status.borrow().leader;
        if leader != Some(self.status.borrow().node_id) {
            reply.send(Err(ProposeError::NotLeader { leader })).ok();
            return proposed;
        }
        let mode = {
            let mut state = self.lock();
            state.proposed.push(command.clone());
            state.proposals
        };
        let outcome = match mode {
            Proposals::Apply => Ok(self.apply(command)),
            Proposals::Hold => {
                self.lock().held.push(HeldProposal { command, reply });
                return proposed;
            }
            Proposals::Overload => Err(ProposeError::Overloaded),
            Proposals::ApplyAndForget => {
                self.apply(command);
                Err(ProposeError::Unknown)
            }
        };
        reply.send(outcome).ok();
        proposed
    }

    /// A change of the membership is an entry in the log.
    fn done(&self) -> AdminFuture<'_> {
        let index = self.append_blank();
        Box::pin(async move { Ok(index) })
    }
}

impl Log for FakeLog {
    fn propose(
        &self,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> ProposeFuture<'_> {
        if term.is_some_and(|term| term != self.status.borrow().term) {
            return Box::pin(async { Err(ProposeError::NotLeader { leader: None }) });
        }
        if self.held() >= self.proposals_max {
            return Box::pin(async { Err(ProposeError::Overloaded) });
        }
        let proposed = self.propose_until_known(command);
        let late = |_| Err(ProposeError::Unknown);
        Box::pin(async move { timeout_at(deadline, proposed).await.unwrap_or_else(late) })
    }

    fn propose_until_known(&self, command: RouteCommand) -> ProposeFuture<'_> {
        let proposed = self.begin(command);
        Box::pin(async move { proposed.await.unwrap_or(Err(ProposeError::Unknown)) })
    }

    fn read_index<'a>(
        &'a self,
        deadline: Instant,
        _: Option<&watch::Sender<Index>>,
    ) -> RoundFuture<'a> {
        Box::pin(self.confirm(deadline))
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
        let (calls, peer) = {
            let state = self.lock();
            (state.calls, state.peers.get(&to).or(state.peer.as_ref()).cloned())
        };
        Box::pin(async move {
            let unreachable = || CallError::NotSent("connection refused".into());
            let peer = peer.filter(|_| calls != Calls::Refuse).ok_or_else(unreachable)?;
            let answer = timeout_at(deadline, peer.handle(from, request)).await;
            match (calls, answer) {
                (Calls::Deliver, Ok(answer)) => Ok(answer),
                _ => Err(CallError::Unknown("connection lost".into())),
            }
        })
    }

    fn add_learner(&self, id: NodeId, peer: String, _deadline: Instant) -> AdminFuture<'_> {
        let learner = member(id, &format!("http-{id}:8876"));
        let learner = Member { role: MemberRole::Learner, peer, ..learner };
        self.status.send_modify(|status| status.members.push(learner));
        self.done()
    }

    fn promote(&self, id: NodeId, _deadline: Instant) -> AdminFuture<'_> {
        let mut found = false;
        self.status.send_modify(|status| {
            for member in status.members.iter_mut().filter(|member| member.id == id) {
                member.role = MemberRole::Voter;
                found = true;
            }
        });
        match found {
            true => self.done(),
            false => Box::pin(async move { Err(MemberError::Refused(format!("no member {id}"))) }),
        }
    }

    fn remove(&self, id: NodeId, _deadline: Instant) -> AdminFuture<'_> {
        self.status.send_modify(|status| status.members.retain(|member| member.id != id));
        self.done()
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
        let index = self.last_index();
        Box::pin(async move { Ok(index) })
    }
}
