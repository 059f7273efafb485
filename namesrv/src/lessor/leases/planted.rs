//! A wrapper around [`Leases::confirm`], which holds two [planted bugs](signpost_raft::planted).

use signpost_raft::machine::Term;
use signpost_raft::planted::{Bug, planted};
use tokio::time::Instant;

use super::{Leases, RoundEffect};

/// See [`Leases::confirm`]. With a bug, the leases keep the deadlines that they had before.
pub(in crate::lessor) fn confirm(
    leases: &mut Leases,
    term: Term,
    started: Instant,
    now: Instant,
) -> RoundEffect {
    let bug = if term > leases.term { Bug::NoFullTtlInNewTerm } else { Bug::NoFullTtlAfterCutOff };
    if !planted(bug) {
        return leases.confirm(term, started, now);
    }
    let before: Vec<_> =
        leases.by_key.values().map(|lease| (lease.deadline, lease.suspected)).collect();
    let confirmation = leases.confirm(term, started, now);
    for (lease, before) in leases.by_key.values_mut().zip(before) {
        (lease.deadline, lease.suspected) = before;
    }
    confirmation
}
