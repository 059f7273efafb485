//! A wrapper around read-index rounds, which holds two [planted bugs](signpost_raft::planted). Without a bug it passes
//! each call on.

use std::sync::LazyLock;

use signpost_raft::machine::Index;
use signpost_raft::planted::{Bug, planted};
use signpost_raft::replica::RunningReplica;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Role, Round, RoundFuture};

/// As the index of early tables, this makes every read believe that it need not wait.
static EVERY_INDEX: LazyLock<watch::Sender<Index>> =
    LazyLock::new(|| watch::Sender::new(Index::MAX));

/// See [`Log::read_index`](super::Log::read_index).
pub(super) fn read_index<'a>(
    replica: &'a RunningReplica,
    deadline: Instant,
    early: Option<&'a watch::Sender<Index>>,
) -> RoundFuture<'a> {
    if planted(Bug::ReadIndexWithoutQuorum) {
        let (status, now) = (replica.status(), Instant::now());
        if status.role == Role::Leader && status.caught_up {
            let (term, leader) = (status.term, status.node_id);
            return Box::pin(async move { Ok(Round { index: 0, term, leader, started: now }) });
        }
    }
    let early = if planted(Bug::ReadWithoutWaiting) { Some(&*EVERY_INDEX) } else { early };
    replica.read_index(deadline, early)
}
