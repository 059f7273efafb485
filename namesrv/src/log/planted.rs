//! Two [planted bugs](signpost_raft::planted) of read-index rounds.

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

/// Returns a faulty round, or `None` if no bug applies.
pub(super) fn round_with_bug(
    replica: &RunningReplica,
    deadline: Instant,
) -> Option<RoundFuture<'_>> {
    if planted(Bug::ReadIndexWithoutQuorum) {
        let (status, now) = (replica.status(), Instant::now());
        if status.role == Role::Leader && status.caught_up {
            let (term, leader) = (status.term, status.node_id);
            let round = Round { index: 0, term, leader, started: now, ended: now };
            return Some(Box::pin(async move { Ok(round) }));
        }
    }
    planted(Bug::ReadWithoutWaiting)
        .then(|| replica.read_index_early(deadline, Some(&*EVERY_INDEX)))
}
