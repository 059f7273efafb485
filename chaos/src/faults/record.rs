//! Which fault affected which replicas, and when. Recorded as it happens.

use std::time::Duration;

use signpost_raft::machine::{NodeId, Term};

use super::kind::FaultKind;

/// A fault that was made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultRecord {
    /// What was done.
    pub kind: FaultKind,
    /// The replicas concerned.
    pub(crate) nodes: Vec<NodeId>,
    /// Term and number of the leader when it began, by that replica's own status.
    pub(crate) leader: Option<(Term, NodeId)>,
    /// When it began, since the run's start.
    pub(crate) began: Duration,
    /// When it ended; `None` while it goes on.
    pub ended: Option<Duration>,
    /// What happened, in words.
    pub(crate) note: String,
    /// It could not be made as planned, and does not count.
    pub(crate) failed: bool,
}

impl FaultRecord {
    /// A fault that has just begun.
    pub(crate) fn new(kind: FaultKind, leader: Option<(Term, NodeId)>, began: Duration) -> Self {
        let (nodes, note) = (Vec::new(), String::new());
        FaultRecord { kind, nodes, leader, began, ended: None, note, failed: false }
    }

    /// Whether it went on at some moment from `from` to `until`, both included.
    pub(crate) fn overlaps(&self, from: Duration, until: Duration) -> bool {
        self.began <= until && self.ended.is_none_or(|ended| from <= ended)
    }

    /// Whether the replica that led when the fault began is among the replicas concerned.
    pub(crate) fn is_on_leader(&self) -> bool {
        self.leader.is_some_and(|(_, leader)| self.nodes.contains(&leader))
    }
}
