//! What is remembered of brokers and topics that are gone. Their number is bounded. The one that was removed longest ago
//! is forgotten first. All replicas remember the same brokers; each has its own list of topics.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use signpost_raft::machine::Index;

/// How many removed brokers are remembered (docs/GUARANTEES.md, claim 5).
pub(super) const FENCES_MAX: usize = 100_000;
/// How many deleted topics are remembered.
pub(super) const DELETIONS_MAX: usize = 65_536;

/// A key, with the index at which it was removed and what is remembered of it.
pub(super) type Removal<K, V> = (K, (Index, V));

/// The latest removals.
#[derive(Debug, Clone)]
pub(super) struct Removed<K: Ord, V> {
    by_key: OrdMap<K, (Index, V)>,
    /// Derived: the order in which they are forgotten.
    by_index: OrdSet<(Index, K)>,
    /// Removals at or below this index may have been forgotten.
    pub(super) floor: Index,
    pub(super) max: usize,
}

impl<K: Ord + ?Sized, V: Copy> Removed<Arc<K>, V> {
    pub(super) fn new(max: usize) -> Self {
        Self { by_key: OrdMap::new(), by_index: OrdSet::new(), floor: 0, max }
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn get(&self, key: &K) -> Option<(Index, V)> {
        self.by_key.get(key).copied()
    }

    /// The keys, the latest first.
    pub(super) fn latest(&self) -> impl Iterator<Item = &Arc<K>> {
        self.by_index.iter().rev().map(|(_, key)| key)
    }

    /// Records a removal. Returns the oldest one if there is no room for it any more. That may be the new one.
    pub(super) fn add(&mut self, key: Arc<K>, at: Index, value: V) -> Option<Removal<Arc<K>, V>> {
        if let Some((before, _)) = self.by_key.insert(key.clone(), (at, value)) {
            self.by_index.remove(&(before, key.clone()));
        }
        self.by_index.insert((at, key));
        if self.len() <= self.max {
            return None;
        }
        let (index, oldest) = self.by_index.get_min()?.clone();
        self.floor = self.floor.max(index);
        self.forget(&oldest)
    }

    pub(super) fn forget(&mut self, key: &K) -> Option<Removal<Arc<K>, V>> {
        let (key, (index, value)) = self.by_key.remove_with_key(key)?;
        self.by_index.remove(&(index, key.clone()));
        Some((key, (index, value)))
    }

    /// All removals, sorted by key.
    pub(super) fn into_sorted(self) -> impl Iterator<Item = Removal<Arc<K>, V>> {
        self.by_key.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::RouteTables;

    #[test]
    fn the_oldest_deletion_is_forgotten_and_raises_the_floor() {
        let mut tables = RouteTables::new();
        tables.deletions = Removed { floor: 3, ..Removed::new(2) };
        let of_abc = |tables: &RouteTables| ["a", "b", "c"].map(|of| tables.absent_modified(of));
        tables.deletions.add("a".into(), 5, ());
        tables.deletions.add("b".into(), 6, ());
        tables.deletions.add("a".into(), 7, ());
        assert_eq!(of_abc(&tables), [7, 6, 3]);
        tables.deletions.add("c".into(), 8, ());
        assert_eq!((tables.deletions_floor(), of_abc(&tables)), (6, [7, 6, 8]));
        tables.deletions.forget("a");
        tables.deletions.add("d".into(), 9, ());
        assert_eq!((tables.deletions_floor(), of_abc(&tables)), (6, [6, 6, 8]));
    }
}
