//! When an index was applied, as far as the answers to clients show.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_raft::machine::Index;

use crate::history::Operation;

/// Between which moments each index was applied.
pub(super) struct Moments<'a> {
    /// By index: the latest beginning of a linearizable read that saw no higher one.
    not_yet: BTreeMap<Index, Duration>,
    /// By index: the call that saw it, or a higher one, and ended first.
    seen: BTreeMap<Index, &'a Operation>,
}

impl<'a> Moments<'a> {
    pub(super) fn new(operations: &'a [Operation]) -> Moments<'a> {
        let mut not_yet: BTreeMap<Index, Duration> = BTreeMap::new();
        let mut seen: BTreeMap<Index, &Operation> = BTreeMap::new();
        for operation in operations {
            let Some(index) = operation.index() else { continue };
            if operation.is_linearizable_read() {
                let latest = not_yet.entry(index).or_default();
                *latest = operation.began.max(*latest);
            }
            let first = seen.entry(index).or_insert(operation);
            if operation.ended < first.ended {
                *first = operation;
            }
        }
        let mut latest = Duration::ZERO;
        for moment in not_yet.values_mut() {
            latest = latest.max(*moment);
            *moment = latest;
        }
        let mut higher: Option<&Operation> = None;
        for first in seen.values_mut().rev() {
            if let Some(higher) = higher.filter(|higher| higher.ended < first.ended) {
                *first = higher;
            }
            higher = Some(*first);
        }
        Moments { not_yet, seen }
    }

    /// When an index had not been applied yet: the latest such moment that is known.
    pub(super) fn not_yet(&self, index: Index) -> Option<Duration> {
        self.not_yet.range(..index).next_back().map(|(_, moment)| *moment)
    }

    /// The first call to end that showed that an index had been applied.
    pub(super) fn seen(&self, index: Index) -> Option<&'a Operation> {
        self.seen.range(index..).next().map(|(_, operation)| *operation)
    }
}
