//! Which fault when, how long, and with which choices: a pure function of the seed, so that a seed
//! names a run. Which replica a fault affects depends on its choices and on who leads at that moment.

use std::time::Duration;

use super::kind::{FaultKind, Lane};
use crate::random::Random;

/// Access control is to be enforced most of the time, so its changes are so many times as far apart as other faults.
const ACCESS_GAPS: u64 = 10;

/// A fault to come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PlannedFault {
    pub(super) kind: FaultKind,
    /// How long after the end of the one before in its lane.
    pub(super) gap: Duration,
    /// How long it lasts.
    pub(super) hold: Duration,
    /// Decides among several replicas or brokers.
    pub(super) choice: u64,
}

/// The faults of one lane, without end.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    random: Random,
    kinds: Vec<FaultKind>,
    /// Kinds still to come before any comes again.
    deck: Vec<FaultKind>,
    gap_ms: (u64, u64),
}

impl Schedule {
    /// The faults of one lane, of these kinds; one that is listed twice comes twice as often. So many
    /// milliseconds, from and to, lie between two of them.
    pub(crate) fn new(seed: u64, lane: Lane, kinds: &[FaultKind], gap_ms: (u64, u64)) -> Schedule {
        let random = Random::fork(seed, 10 + lane as u64);
        let kinds: Vec<FaultKind> =
            kinds.iter().copied().filter(|kind| kind.lane() == lane).collect();
        let gaps = if lane == Lane::Access { ACCESS_GAPS } else { 1 };
        let gap_ms = (gap_ms.0 * gaps, gap_ms.1 * gaps);
        Schedule { random, kinds, deck: Vec::new(), gap_ms }
    }
}

impl Iterator for Schedule {
    type Item = PlannedFault;

    fn next(&mut self) -> Option<PlannedFault> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
            self.random.shuffle(&mut self.deck);
        }
        let kind = self.deck.pop()?;
        let gap = self.random.millis(self.gap_ms.0, self.gap_ms.1);
        let (from, to) = kind.hold_ms();
        let hold = self.random.millis(from, to);
        Some(PlannedFault { kind, gap, hold, choice: self.random.next() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const GAP_MS: (u64, u64) = (100, 900);

    fn planned(seed: u64, lane: Lane, kinds: &[FaultKind], count: usize) -> Vec<PlannedFault> {
        Schedule::new(seed, lane, kinds, GAP_MS).take(count).collect()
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
        assert_eq!(Schedule::new(3, Lane::Members, &[FaultKind::KillAll], GAP_MS).next(), None);
    }

    #[test]
    fn times_are_within_their_bounds() {
        for planned in Schedule::new(9, Lane::Cluster, FaultKind::ALL, GAP_MS).take(500) {
            let (from, to) = planned.kind.hold_ms();
            let bounds = Duration::from_millis(from)..Duration::from_millis(to);
            assert!(bounds.contains(&planned.hold), "{planned:?}");
            let gap = Duration::from_millis(GAP_MS.0)..Duration::from_millis(GAP_MS.1);
            assert!(gap.contains(&planned.gap), "{planned:?}");
        }
    }
}
