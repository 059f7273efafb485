//! What a read gets from a read-index round.

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::lifecycle::NOT_A_MEMBER;
use crate::machine::{Index, NodeId, Term};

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
    /// No quorum has confirmed the round in time.
    #[error("no quorum confirmed the read in time")]
    NoQuorum,
    /// A quorum has confirmed the round, but this replica has not applied the round's index in time.
    #[error("this replica has applied up to {applied}, not yet {min_index}")]
    Behind {
        /// The last index that this replica has applied.
        applied: Index,
        /// The round's index.
        min_index: Index,
    },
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
pub(crate) type Waiter = oneshot::Sender<Result<Round, ReadError>>;
