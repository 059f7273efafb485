//! A leader shows that it is alive, and hands its leadership over.

use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::machine::NodeId;
use crate::members::MemberError;
use crate::shared::Core;
use crate::status::types::{MemberRole, Status};

/// Sends heartbeats while this replica leads.
///
/// Openraft uses one setting as both the heartbeat interval and the timeout for the answer. Between distant replicas
/// (60 ms for an answer, say) the timeout must be longer than the interval. So the setting is chosen as the timeout,
/// and this task triggers the heartbeats.
pub(crate) async fn send_heartbeats(core: Arc<Core>) {
    let metrics = core.raft.server_metrics();
    let mut ticks = interval(core.config.heartbeat_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        if leads && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Asks a voter to take over the leadership, and waits until another replica leads. Returns that replica.
pub(crate) async fn transfer(
    core: &Core,
    to: NodeId,
    deadline: Instant,
) -> Result<NodeId, MemberError> {
    core.raft.trigger().transfer_leader(to).await.map_err(|_| MemberError::Stopped)?;
    let mut status = core.status.subscribe();
    let other = |status: &Status| status.leader.filter(|leader| *leader != status.node_id);
    match timeout_at(deadline, status.wait_for(|status| other(status).is_some())).await {
        Ok(Ok(status)) => other(&status).ok_or(MemberError::Stopped),
        Ok(Err(_)) => Err(MemberError::Stopped),
        Err(_) => Err(MemberError::Unknown("it has not taken over in time".into())),
    }
}

/// Hands the leadership to the voter with the longest log, if this replica leads and there is another voter.
pub(crate) async fn hand_over(core: &Core) {
    let successor = {
        let metrics = core.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.current_leader != Some(core.node_id()) {
            return;
        }
        let replicated =
            |id: NodeId| metrics.replication.as_ref()?.get(&id)?.as_ref().map(|id| id.index());
        let status = core.status.borrow();
        let others = status.ids_with(MemberRole::Voter).filter(|id| *id != core.node_id());
        others.max_by_key(|id| replicated(*id))
    };
    let Some(successor) = successor else { return };
    let deadline = Instant::now() + core.config.election_timeout_max * 2;
    match transfer(core, successor, deadline).await {
        Ok(_) => tracing::info!(successor, "handed leadership over"),
        Err(_) => tracing::info!(successor, "nobody has taken over the leadership in time"),
    }
}
