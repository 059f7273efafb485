//! Claim 10: when the faults are gone there is soon one leader, equal tables everywhere, and a new
//! registration is acknowledged. How soon is measured where the simulation waits for it.

use std::time::Duration;

use signpost_raft::machine::{Index, NodeId};

/// The state of the replicas after faults had ended.
#[derive(Debug, Clone)]
pub struct Convergence {
    /// The name of this moment, for messages.
    pub when: String,
    /// When the replicas had converged, or the wait was given up; since the run began.
    pub at: Duration,
    /// Why the replicas did not converge in time, if they did not.
    pub failed: Option<String>,
    /// All replicas of the cluster.
    pub replicas: Vec<ReplicaState>,
}

/// The state of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaState {
    /// Its number.
    pub node: NodeId,
    /// The leader as it knows it.
    pub leader: Option<NodeId>,
    /// The index that it has applied.
    pub applied: Index,
    /// The digest of its tables at that index.
    pub digest: u128,
}

/// Whether all have the same leader, index and tables.
pub fn is_uniform(replicas: &[ReplicaState]) -> bool {
    let state = |replica: &ReplicaState| (replica.leader, replica.applied, replica.digest);
    let Some(first) = replicas.first() else { return false };
    first.leader.is_some() && replicas.iter().all(|other| state(other) == state(first))
}

/// Judges each time that the replicas had to converge.
pub(super) fn check(convergences: &[Convergence]) -> Vec<String> {
    let failed = convergences.iter().filter_map(|rest| {
        let Convergence { when, failed, replicas, .. } = rest;
        let why = match failed {
            Some(why) => why.as_str(),
            None if is_uniform(replicas) => return None,
            None => "the replicas differ",
        };
        Some(format!("{when}: {why}: {replicas:?}"))
    });
    failed.collect()
}
