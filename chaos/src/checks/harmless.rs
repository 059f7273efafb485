//! Faults that must neither cost the leader its place nor delay clients: a load balancer that starts again,
//! brokers that crash, a registration of megabytes.

use std::time::Duration;

use super::findings::{Judged, Violation};
use crate::faults::record::FaultRecord;
use crate::history::Operation;
use crate::roles::RoleChange;

const CHECK: &str = "calm";

/// How long it may take until the next write goes through, on a busy machine.
const GAP_MAX: Duration = Duration::from_secs(2);
/// How long the cluster may take to recover after a fault of another kind.
const RECOVERY: Duration = Duration::from_secs(3);

/// Judges each of these faults, if no fault of another kind went on or had just ended: the leader must not be lost,
/// and no write may wait.
#[must_use]
pub fn check(
    faults: &[FaultRecord],
    role_changes: &[RoleChange],
    operations: &[Operation],
) -> Judged {
    let written = operations.iter().filter(|one| one.is_acknowledged_write());
    let mut written: Vec<Duration> = written.map(|one| one.ended).collect();
    written.sort_unstable();
    let mut found = Judged::default();
    for record in faults.iter().filter(|record| record.kind.is_harmless() && !record.failed) {
        let Some(until) = record.ended else { continue };
        let from = record.began;
        let disturbs = |other: &FaultRecord| {
            !other.kind.is_harmless()
                && other.began <= until
                && other.ended.is_none_or(|ended| from <= ended + RECOVERY)
        };
        if faults.iter().any(disturbs) {
            continue;
        }
        found.judged += 1;
        let mut complain = |what: String| {
            let text = format!("{} from {from:?} until {until:?}: {what}", record.kind);
            found.violations.push(Violation::new(CHECK, text));
        };
        // The term must have begun during the fault; a slow replica may report an older one late.
        let known =
            role_changes.iter().filter(|change| change.at <= from).map(|change| change.term).max();
        let newer = role_changes.iter().find(|change| {
            (from..until).contains(&change.at) && known.is_none_or(|known| change.term > known)
        });
        if let Some(newer) = newer {
            complain(format!("replica {} came to term {}", newer.node, newer.term));
        }
        let (gap, at) = longest_gap(&written, from, until);
        if gap > GAP_MAX {
            complain(format!("no write went through for {gap:?} from {at:?} on"));
        }
    }
    found
}

/// The longest time in which nothing was acknowledged, and when it began.
fn longest_gap(written: &[Duration], from: Duration, until: Duration) -> (Duration, Duration) {
    let within = written.iter().copied().filter(|at| (from..until).contains(at));
    let mut longest = (Duration::ZERO, from);
    let mut last = from;
    for at in within.chain([until]) {
        longest = longest.max((at - last, last));
        last = at;
    }
    longest
}
