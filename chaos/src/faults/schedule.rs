//! Which fault comes when, how long it lasts, and its random choices. This is a pure function of the seed, so a seed
//! identifies a run. Which replica a fault affects depends on its choices and on who leads at that moment.

use std::time::Duration;

use super::kind::{FaultKind, Lane};
use crate::random::Random;

/// Access control is to be enforced most of the time, so its changes are this many times as far apart as other faults.
const ACCESS_GAPS: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PlannedFault {
    pub(super) kind: FaultKind,
    /// The pause between the end of the previous fault in its lane and its start.
    pub(super) gap: Duration,
    /// How long it lasts.
    pub(super) hold: Duration,
    /// Decides among several replicas or brokers.
    pub(super) choice: u64,
}

/// An endless sequence of those of `kinds` that belong to this lane. A kind that is listed twice comes twice as often.
/// `gap_ms` is the range of the pause between two faults.
pub(crate) fn schedule(
    seed: u64,
    lane: Lane,
    kinds: &[FaultKind],
    gap_ms: (u64, u64),
) -> impl Iterator<Item = PlannedFault> + use<> {
    let kinds: Vec<FaultKind> = kinds.iter().copied().filter(|kind| kind.lane() == lane).collect();
    let (mut random, mut deck) = (Random::fork(seed, 10 + lane as u64), Vec::new());
    let gaps = if lane == Lane::Access { ACCESS_GAPS } else { 1 };
    std::iter::from_fn(move || {
        let kind = random.deal(&mut deck, &kinds)?;
        let gap = random.millis(gap_ms.0 * gaps, gap_ms.1 * gaps);
        let (from, to) = kind.hold_ms();
        Some(PlannedFault { kind, gap, hold: random.millis(from, to), choice: random.next() })
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const GAP_MS: (u64, u64) = (100, 900);

    fn planned(seed: u64, lane: Lane, kinds: &[FaultKind], count: usize) -> Vec<PlannedFault> {
        schedule(seed, lane, kinds, GAP_MS).take(count).collect()
    }

    fn kinds_of(lane: Lane) -> Vec<FaultKind> {
        FaultKind::ALL.iter().copied().filter(|kind| kind.lane() == lane).collect()
    }

    #[test]
    fn a_seed_names_a_schedule() {
        let first = |seed| planned(seed, Lane::Cluster, FaultKind::ALL, 100);
        assert_eq!(first(7), first(7));
        assert_ne!(first(7), first(8));
    }

    #[test]
    fn every_kind_comes_before_any_comes_again() {
        for lane in Lane::ALL {
            let first = planned(1, lane, FaultKind::ALL, kinds_of(lane).len());
            let first: BTreeSet<FaultKind> = first.iter().map(|planned| planned.kind).collect();
            assert_eq!(first, BTreeSet::from_iter(kinds_of(lane)));
        }
    }

    #[test]
    fn lanes_do_not_move_each_other_and_an_empty_one_ends() {
        let of_brokers = |kinds: &[FaultKind]| planned(3, Lane::Brokers, kinds, 20);
        assert_eq!(of_brokers(FaultKind::ALL), of_brokers(&kinds_of(Lane::Brokers)));
        assert_eq!(schedule(3, Lane::Members, &[FaultKind::KillAll], GAP_MS).next(), None);
    }

    #[test]
    fn times_are_within_their_bounds() {
        for planned in schedule(9, Lane::Cluster, FaultKind::ALL, GAP_MS).take(500) {
            let (from, to) = planned.kind.hold_ms();
            let bounds = Duration::from_millis(from)..Duration::from_millis(to);
            assert!(bounds.contains(&planned.hold), "{planned:?}");
            let gap = Duration::from_millis(GAP_MS.0)..Duration::from_millis(GAP_MS.1);
            assert!(gap.contains(&planned.gap), "{planned:?}");
        }
    }
}
