//! Which role each replica had, and when: what `watch` sees and the checkers judge.

use std::time::Duration;

use signpost_raft::machine::{NodeId, Term};

/// The role of a replica that was replaced or removed.
pub(crate) const GONE: &str = "gone";

/// A moment from which on a replica had a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleChange {
    /// When the replica was asked, since the run began.
    pub at: Duration,
    /// Which replica.
    pub node: NodeId,
    /// The role in its status; `silent` when it did not answer, `gone` when it was replaced or removed.
    pub role: String,
    /// Its term.
    pub term: Term,
}

/// A time through which a replica said that it led one term. In this time every read-index round was confirmed
/// soon enough, by the replica's own count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) node: NodeId,
    pub(crate) term: Term,
    /// How often it had to grant all leases anew, because no quorum confirmed it for a while.
    pub(crate) rounds_missed: u64,
    /// When the first such answer had come.
    pub(crate) from: Duration,
    /// When the last such answer was asked for.
    pub(crate) until: Duration,
}
