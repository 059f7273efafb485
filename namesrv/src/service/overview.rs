//! The state of all replicas, as each of them reports it.

use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::machine::NodeId;
use tokio::time::Instant;

use super::NameService;
use super::request::{Answer, Request};
pub(crate) use crate::answers::ReplicaState;

/// How long a replica has to answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a replica has to answer if it has not answered lately. It is short, so that a frozen replica does not delay
/// every overview.
const PATIENCE_IF_SILENT: Duration = Duration::from_millis(150);

/// Why the state of a replica is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoState {
    Silent,
    EarlierRelease,
}

impl NameService {
    pub(super) fn replica_state(&self) -> ReplicaState {
        let (status, view) = (self.status(), self.published.load());
        let mut problems = self.alarms.own_problems();
        problems.extend((!status.disk_ok).then(|| "its disk cannot be written".to_owned()));
        ReplicaState {
            role: status.role.to_string(),
            term: status.term,
            applied: view.applied,
            digest: format!("{:032x}", view.tables.digest()),
            disk_bytes: self.log.disk_bytes(),
            problems,
        }
    }

    /// The states of these replicas, in the same order.
    pub(crate) async fn replica_states(
        &self,
        ids: &[NodeId],
    ) -> Vec<Result<ReplicaState, NoState>> {
        let round_trips = &self.log.round_trips();
        let state = |id: NodeId| async move {
            if id == self.config.node_id {
                return Ok(self.replica_state());
            }
            let is_silent = round_trips.get(&id) == Some(&None);
            let deadline = Instant::now() + if is_silent { PATIENCE_IF_SILENT } else { PATIENCE };
            match self.send(id, Request::ReplicaState, deadline).await {
                Ok(Ok(Answer::ReplicaState(state))) => Ok(state),
                Ok(Err(error)) if error.is_unreadable_call() => Err(NoState::EarlierRelease),
                _ => Err(NoState::Silent),
            }
        };
        join_all(ids.iter().copied().map(state)).await
    }
}
