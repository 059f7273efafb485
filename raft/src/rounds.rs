//! Read-index rounds: a quorum confirms the leader once for all reads that are waiting when the round begins (Raft
//! thesis, 6.4).
//!
//! A read never joins a round that has begun: the round's index may miss a write that was acknowledged just before the
//! read arrived. On the leader, openraft runs the round. On a follower, a round is one request to the leader, and there
//! is never more than one such request in progress. After the confirmation each reader waits until this replica has
//! applied the log up to the round's index. The next round does not wait for these readers.
//!
//! A follower's request carries its vote (its term, and whom it accepts as leader), read after the round began. Like an
//! answer to a heartbeat, this proves that the follower had voted for no later leader. So if leader and follower are a
//! quorum, as in a cluster of three, the leader asks nobody else.

pub(crate) mod types;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use self::types::Waiter;
pub use self::types::{ReadError, Round};
use crate::machine::{Index, NodeId, Term};
use crate::peer::calls::CallError;
use crate::peer::message::{PeerRequest, PeerResponse};
use crate::quorum::is_quorum;
use crate::running::RunningReplica;
use crate::shared::Core;
use crate::types::{LogId, Vote};
use crate::{leadership, lifecycle};

/// The largest number of callers that wait for a round to begin. The application should set a lower limit of its own,
/// because only it knows which callers matter most.
pub const WAITING_MAX: usize = 262_144;

/// How many times to yield before a round, so that more reads can join it.
const YIELDS_MAX: usize = 8;

/// The pause before a round is retried, if it has failed while a large entry was being replicated.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

impl RunningReplica {
    /// Waits for a read-index round that begins after this call, and until this replica has applied the log up to the
    /// round's index. What the tables say then is linearizable. Any replica can do this.
    ///
    /// It also returns when `early` has reached the round's index. The application sets `early` to an entry's index if it
    /// can show that entry's result before it is fully applied.
    pub fn read_index<'a>(
        &'a self,
        deadline: Instant,
        early: Option<&'a watch::Sender<Index>>,
    ) -> BoxFuture<'a, Result<Round, ReadError>> {
        Box::pin(async move {
            if self.core.status.borrow().removed {
                return Err(ReadError::Removed);
            }
            let round = confirm_with_retries(&self.core, deadline).await?;
            self.core.wait_until_applied(round.index, early, deadline).await?;
            self.core.note_caught_up();
            Ok(round)
        })
    }
}

impl Core {
    /// Waits for a round that begins after this call. It does not wait until this replica has applied the round's index.
    pub(crate) async fn join_next_round(&self, deadline: Instant) -> Result<Round, ReadError> {
        let (waiter, round) = oneshot::channel();
        self.next_round.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        // A timer would double the cost of a read. None is needed if the deadline is more than three round timeouts
        // away, because the current round and the next one both end before it.
        if deadline > Instant::now() + self.round_timeout() * 3 {
            return round.await.unwrap_or(Err(ReadError::Stopped));
        }
        match timeout_at(deadline, round).await {
            Ok(round) => round.unwrap_or(Err(ReadError::Stopped)),
            Err(_) => Err(ReadError::NoQuorum),
        }
    }

    /// Waits until this replica has applied the log up to `index`, or until `early` has reached `index`.
    pub(crate) async fn wait_until_applied(
        &self,
        index: Index,
        early: Option<&watch::Sender<Index>>,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let mut progress = self.raft.watch_apply_progress();
        let is_applied =
            |applied: &Option<LogId>| applied.is_some_and(|applied| applied.index() >= index);
        if is_applied(&progress.get()) {
            return Ok(());
        }
        let early = async {
            let Some(early) = early else { return false };
            early.subscribe().wait_for(|early| *early >= index).await.is_ok()
        };
        let reached = async {
            tokio::select! {
                applied = progress.wait_until(is_applied) => applied.map(drop).map_err(|_| ReadError::Stopped),
                true = early => Ok(()),
            }
        };
        timeout_at(deadline, reached).await.unwrap_or_else(|_| {
            let applied = progress.get().map_or(0, |applied| applied.index());
            Err(ReadError::Behind { applied, min_index: index })
        })
    }
}

/// Waits for a round that begins after this call. If one fails while the followers may be syncing a large entry, this
/// waits for another.
pub(crate) async fn confirm_with_retries(
    core: &Core,
    deadline: Instant,
) -> Result<Round, ReadError> {
    loop {
        match core.join_next_round(deadline).await {
            Err(ReadError::NoQuorum)
                if core.store.log.large_entries().are_in_flight()
                    && Instant::now() + RETRY_PAUSE < deadline =>
            {
                sleep(RETRY_PAUSE).await;
            }
            confirmed => return confirmed,
        }
    }
}

/// Runs rounds, one at a time, for the waiting reads.
pub(crate) async fn run(core: Arc<Core>, mut waiting: mpsc::Receiver<Waiter>) {
    let mut joined = Vec::new();
    while let Some(first) = waiting.recv().await {
        joined.push(first);
        // A round costs the same for any number of reads. So this task yields as long as that brings in more reads.
        for _ in 0..YIELDS_MAX {
            tokio::task::yield_now().await;
            let before = joined.len();
            while let Ok(next) = waiting.try_recv() {
                joined.push(next);
            }
            if joined.len() == before {
                break;
            }
        }
        let round = run_round(&core).await;
        for waiter in joined.drain(..) {
            waiter.send(round).ok();
        }
    }
}

async fn run_round(core: &Core) -> Result<Round, ReadError> {
    let started = Instant::now();
    let deadline = started + core.round_timeout();
    let (leader, peer) = core.leader().ok_or(ReadError::NoLeader)?;
    let confirmed = |index, term| Round { index, term, leader, started };
    if leader == core.node_id() {
        let (index, term) = confirmed_by_heartbeats(core, deadline).await?;
        return Ok(confirmed(index, term));
    }
    let vote = timeout_at(deadline, core.read_state(|state| *state.vote_ref())).await;
    let vote = vote.map_err(|_| ReadError::NoQuorum)?.ok_or(ReadError::Stopped)?;
    let request = PeerRequest::ReadIndex { vote };
    match core.calls.request(leader, &peer, &request, deadline).await {
        Ok(PeerResponse::ReadIndex { index, term }) => Ok(confirmed(index, term)),
        Ok(PeerResponse::Removed { membership_index })
            if lifecycle::was_removed_by(core, membership_index) =>
        {
            Err(ReadError::Removed)
        }
        Ok(PeerResponse::Removed { .. }) => Err(ReadError::NotMember),
        Ok(PeerResponse::NotLeader) => Err(ReadError::NoLeader),
        Ok(PeerResponse::Overloaded) => Err(ReadError::Overloaded),
        Err(CallError::NotSent(_)) => Err(ReadError::LeaderUnreachable(leader)),
        Ok(_) | Err(_) => Err(ReadError::NoQuorum),
    }
}

/// Gets the read index on the leader.
async fn confirmed_by_heartbeats(
    core: &Core,
    deadline: Instant,
) -> Result<(Index, Term), ReadError> {
    let wait = deadline.saturating_duration_since(Instant::now());
    // A maximum age of zero rules out openraft's leader lease: only heartbeats that are sent from now on count.
    let sends_heartbeats = !leadership::may_block_an_election(core);
    let option =
        LinearizerOption::new(Some(Duration::ZERO), sends_heartbeats).with_wait_timeout(wait);
    match timeout_at(deadline, core.raft.get_read_linearizer(option)).await {
        // This is the committed index, or the first entry of the leader's term if that is later.
        Ok(Ok(linearizer)) => {
            let read = linearizer.read_log_id();
            Ok((read.index(), read.committed_leader_id().term))
        }
        Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
            Err(ReadError::NoLeader)
        }
        Ok(Err(RaftError::Fatal(_))) => Err(ReadError::Stopped),
        Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
            Err(ReadError::NoQuorum)
        }
    }
}

/// Returns the read index without sending heartbeats, if the `vote` in the request of this `follower` is enough to
/// confirm this replica as the leader. `None` means that a round is necessary.
pub(crate) async fn confirmed_by_vote(
    core: &Core,
    follower: NodeId,
    vote: Vote,
) -> Option<(Index, Term)> {
    let this = core.node_id();
    // The closure runs on openraft's task, so it reads the vote and the committed index at the same moment.
    let confirmed = core.read_state(move |state| {
        let leadership = Leadership {
            vote: *state.vote_ref(),
            committed: state.local_committed().copied(),
            voters: state.membership_state.effective().membership().get_joint_config(),
        };
        leadership.confirmed_by(this, follower, vote)
    });
    confirmed.await.flatten()
}

/// What a replica knows about its leadership at one moment.
struct Leadership<'s> {
    vote: Vote,
    committed: Option<LogId>,
    /// The voters of the effective membership: one set, or two while they are being changed.
    voters: &'s [BTreeSet<NodeId>],
}

impl Leadership<'_> {
    /// Returns the read index, if the `vote` of `follower` confirms this replica as the leader. Every write that was
    /// acknowledged before `follower` read its vote is at or below that index.
    ///
    /// A later leader needs the votes of a quorum. `follower` had not voted for a later leader when it read its vote, and
    /// this replica has not voted for one now. Both votes were read after the client's read began. Any two quorums
    /// overlap. So if these two replicas are a quorum, no later leader was elected before the client's read began.
    fn confirmed_by(&self, this: NodeId, follower: NodeId, vote: Vote) -> Option<(Index, Term)> {
        let leads = vote == self.vote && vote.committed && vote.leader_id.voted_for == this;
        // A leader knows what earlier leaders have committed only after it has committed an entry of its own term.
        let term = vote.leader_id.term;
        let committed =
            self.committed.filter(|log_id| log_id.committed_leader_id().term == term)?;
        let quorum = is_quorum(self.voters, |voter| [this, follower].contains(voter));
        (leads && quorum).then(|| (committed.index(), term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum;
    use crate::types::{LeaderId, log_id};

    const LEADER: NodeId = 1;
    const FOLLOWER: NodeId = 2;
    const TERM: Term = 7;
    const LEADS: Vote = vote(TERM, LEADER, true);

    const fn vote(term: Term, voted_for: NodeId, committed: bool) -> Vote {
        Vote { leader_id: LeaderId { term, voted_for }, committed }
    }

    fn confirmed(
        configs: &[&[NodeId]],
        committed: Option<LogId>,
        ours: Vote,
        theirs: Vote,
    ) -> Option<(Index, Term)> {
        let leadership = Leadership { vote: ours, committed, voters: &quorum::configs(configs) };
        leadership.confirmed_by(LEADER, FOLLOWER, theirs)
    }

    #[test]
    fn a_follower_that_completes_a_quorum_has_confirmed_the_leader() {
        let committed = Some(log_id(TERM, 40));
        let joint: &[&[NodeId]] = &[&[1, 2, 3], &[1, 2, 4]];
        for voters in [joint, &[&[1, 2, 3]], &[&[1, 2]], &[&[2]]] {
            assert_eq!(confirmed(voters, committed, LEADS, LEADS), Some((40, TERM)), "{voters:?}");
        }
    }

    #[test]
    fn whatever_else_the_follower_says_confirms_nothing() {
        let committed = Some(log_id(TERM, 40));
        let three = [&[1, 2, 3][..]];
        let others = [
            vote(TERM + 1, 3, true),
            vote(TERM + 1, 3, false),
            vote(TERM, LEADER, false),
            vote(TERM - 1, LEADER, true),
        ];
        for theirs in others {
            assert_eq!(confirmed(&three, committed, LEADS, theirs), None, "follower: {theirs:?}");
            assert_eq!(confirmed(&three, committed, theirs, LEADS), None, "leader: {theirs:?}");
        }
        // Both agree, but not on a leadership of this replica.
        for same in [vote(TERM, 3, true), vote(TERM, LEADER, false)] {
            assert_eq!(confirmed(&three, committed, same, same), None, "{same:?}");
        }
    }

    #[test]
    fn two_are_no_quorum_of_more_than_three_nor_is_a_learner_one_of_them() {
        let committed = Some(log_id(TERM, 40));
        let configs: [&[&[NodeId]]; 6] = [
            &[&[1, 2, 3, 4]],
            &[&[1, 2, 3, 4, 5]],
            &[&[1, 3, 4]],
            &[&[2, 3, 4]],
            &[&[1, 2, 3], &[1, 3, 4]],
            &[],
        ];
        for voters in configs {
            assert_eq!(confirmed(voters, committed, LEADS, LEADS), None, "{voters:?}");
        }
    }

    #[test]
    fn a_leader_without_a_committed_entry_of_its_term_does_not_know_the_index() {
        for committed in [None, Some(log_id(TERM - 1, 40))] {
            assert_eq!(confirmed(&[&[1, 2, 3]], committed, LEADS, LEADS), None, "{committed:?}");
        }
    }
}
