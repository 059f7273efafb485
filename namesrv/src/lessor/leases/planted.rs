//! Two [planted bugs](signpost_raft::planted) of [`Leases::confirm`].

use signpost_raft::machine::Term;
use signpost_raft::planted::{Bug, planted};
use tokio::time::Instant;

use super::{Leases, RoundEffect};

/// Like [`Leases::confirm`], but the leases keep their deadlines. Without a bug it does nothing, and returns `None`.
pub(in crate::lessor) fn confirm_with_bug(
    leases: &mut Leases,
    term: Term,
    started: Instant,
    now: Instant,
) -> Option<RoundEffect> {
    let bug = if term > leases.term { Bug::NoFullTtlInNewTerm } else { Bug::NoFullTtlAfterCutOff };
    if !planted(bug) {
        return None;
    }
    let before: Vec<_> =
        leases.by_key.values().map(|lease| (lease.deadline, lease.suspected)).collect();
    let confirmation = leases.confirm(term, started, now);
    for (lease, before) in leases.by_key.values_mut().zip(before) {
        (lease.deadline, lease.suspected) = before;
    }
    Some(confirmation)
}
