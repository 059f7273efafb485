//! A leader shows that it is alive, and hands its leadership over.

use std::sync::Arc;

use futures_util::StreamExt as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::machine::NodeId;
use crate::members::MemberError;
use crate::reach::ping::answering;
use crate::shared::Core;
use crate::status::types::{MemberRole, Status};

/// A leader that [`may_block_an_election`] sends heartbeats during only one of this many election timeouts.
const PROBE_CYCLE: u32 = 5;

/// Sends heartbeats while this replica leads.
///
/// Openraft uses one setting as both the heartbeat interval and the timeout for the answer. Between distant replicas
/// (60 ms for an answer, say) the timeout must be longer than the interval. So the setting is chosen as the timeout,
/// and this task triggers the heartbeats.
pub(crate) async fn send_heartbeats(core: Arc<Core>) {
    let metrics = core.raft.server_metrics();
    let mut ticks = interval(core.config.heartbeat_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (timeout, mut cycle_began) = (core.config.election_timeout_max, Instant::now());
    loop {
        ticks.tick().await;
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        if !(leads && may_block_an_election(&core)) || cycle_began.elapsed() > timeout * PROBE_CYCLE
        {
            cycle_began = Instant::now();
        }
        let is_due = leads && cycle_began.elapsed() <= timeout;
        if is_due && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Whether this leader has lost its quorum but may still reach a follower. As long as that follower gets heartbeats, it
/// votes for nobody else. With three members, the leader and that follower are a quorum, unless the leader is removing itself.
pub(crate) fn may_block_an_election(core: &Core) -> bool {
    let status = core.status.borrow();
    status.leader.is_none() && (status.members.len() > 3 || core.peer(status.node_id).is_none())
}

/// Asks a voter to take over the leadership, and waits for the next leader. Returns that leader, which is this
/// replica if it was elected again.
pub(crate) async fn transfer(
    core: &Core,
    to: NodeId,
    deadline: Instant,
) -> Result<NodeId, MemberError> {
    let term = core.status.borrow().term;
    core.raft.trigger().transfer_leader(to).await.map_err(|_| MemberError::Stopped)?;
    let mut status = core.status.subscribe();
    let next = |now: &Status| now.leader.filter(|id| *id != now.node_id || now.term > term);
    let waited = timeout_at(deadline, status.wait_for(|status| next(status).is_some())).await;
    let late = |_| MemberError::Unknown(format!("replica {to} has not taken over in time"));
    let seen = waited.map_err(late)?;
    seen.ok().and_then(|status| next(&status)).ok_or(MemberError::Stopped)
}

/// The voter with the longest log among the others that answer now, except those to `skip`. `None`: none answers, or this
/// replica does not lead.
async fn successor(core: &Core, skip: &[NodeId]) -> Option<NodeId> {
    let replication = core.raft.metrics().borrow_watched().replication.clone()?;
    let replicated = |id: &NodeId| replication.get(id)?.as_ref().map(|last| last.index());
    let mut others: Vec<NodeId> = core.status.borrow().ids_with(MemberRole::Voter).collect();
    others.retain(|id| *id != core.node_id() && !skip.contains(id));
    let longest = others.iter().map(replicated).max()?;
    let mut alive = answering(core, &others, Instant::now() + core.round_timeout());
    let mut behind = Vec::new();
    while let Some(id) = alive.next().await {
        if replicated(&id) == longest {
            return Some(id);
        }
        behind.push(id);
    }
    behind.into_iter().max_by_key(replicated)
}

/// Hands the leadership over, if this replica leads and has a [`successor`]. Those that were `tried` are skipped until no
/// other is left, because one that has handed the leadership back is stopping too.
pub(crate) async fn hand_over(core: &Core, tried: &mut Vec<NodeId>) {
    let Some(successor) = successor(core, tried).await else {
        if core.status.borrow().leader == Some(core.node_id()) {
            tried.clear();
        }
        return;
    };
    tried.push(successor);
    let deadline = Instant::now() + core.config.election_timeout_max * 2;
    match transfer(core, successor, deadline).await {
        Ok(leader) if leader != core.node_id() => {
            tracing::info!(successor, "handed leadership over");
        }
        _ => tracing::info!(successor, "nobody has taken over the leadership in time"),
    }
}
