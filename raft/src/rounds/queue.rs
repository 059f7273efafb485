//! The reads that wait for a read-index round.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::lifecycle::NOT_A_MEMBER;
use crate::machine::{Index, NodeId, Term};

/// The largest number of reads that wait for a round to begin.
const WAITING_MAX: usize = 65_536;

/// A confirmed round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Round {
    /// Everything that was acknowledged before the round began is at or below this log index.
    pub index: Index,
    /// The term of the leader.
    pub term: Term,
    /// The leader.
    pub leader: NodeId,
    /// When this replica began the round.
    pub started: Instant,
    /// When this replica learned that a quorum has confirmed it.
    pub ended: Instant,
}

/// Why there is no confirmed round. Nothing was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader is known, or the known one no longer leads.
    #[error("no leader is known")]
    NoLeader,
    /// This follower knows the leader, and has no connection to it.
    #[error("the leader, replica {0}, cannot be reached")]
    LeaderUnreachable(NodeId),
    /// No quorum has confirmed the round in time, or this replica has not applied its index in time.
    #[error("no quorum confirmed the read in time")]
    NoQuorum,
    /// Too many reads wait on this replica or on the leader.
    #[error("too many reads wait")]
    Overloaded,
    /// The leader's membership lacks this replica, and this replica knows of no earlier membership
    /// to which it belonged.
    #[error("{NOT_A_MEMBER}")]
    NotMember,
    /// This replica was removed from the cluster.
    #[error("this replica was removed from the cluster")]
    Removed,
    /// This replica is stopping.
    #[error("this replica is stopping")]
    Stopped,
}

/// The channel on which a waiting read gets the result of its round.
pub(super) type Waiter = oneshot::Sender<Result<Round, ReadError>>;

/// The queue of the reads that wait for the next round.
pub(crate) struct RoundQueue {
    waiters: mpsc::Sender<Waiter>,
    round_timeout: Duration,
}

impl RoundQueue {
    /// The receiver is for [`run`](super::run), which runs the rounds. Each takes at most `round_timeout`.
    pub(crate) fn new(round_timeout: Duration) -> (RoundQueue, mpsc::Receiver<Waiter>) {
        let (waiters, waiting) = mpsc::channel(WAITING_MAX);
        (RoundQueue { waiters, round_timeout }, waiting)
    }

    /// Waits for a round that begins after this call. It does not wait until this replica has applied the round's index.
    pub(crate) async fn join_next_round(&self, deadline: Instant) -> Result<Round, ReadError> {
        let (waiter, round) = oneshot::channel();
        self.waiters.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        // Each round has its own timeout. If the deadline is more than three such timeouts away, the current round and
        // the next one both end before it. Then the read needs no timer of its own. A timer would double the cost of the
        // read.
        if deadline > Instant::now() + self.round_timeout * 3 {
            return round.await.unwrap_or(Err(ReadError::Stopped));
        }
        match timeout_at(deadline, round).await {
            Ok(round) => round.unwrap_or(Err(ReadError::Stopped)),
            Err(_) => Err(ReadError::NoQuorum),
        }
    }
}
