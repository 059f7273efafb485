//! [`Table`]: a map that takes little memory.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::fmt;
use std::ops::Index;

use serde::ser::{Serialize, Serializer};
use smart_default::SmartDefault;

/// A sorted map for tables that are read once. Its entries are in one list without gaps, while a `BTreeMap` may
/// take twice their size, and space for eleven entries if there is one. Inserting an entry takes linear time.
#[derive(Clone, SmartDefault, PartialEq, Eq, derive_more::IntoIterator)]
pub struct Table<K, V>(Vec<(K, V)>);

impl<K: Ord, V> Table<K, V> {
    /// Bytes of each entry while [`Table::of_listed`] runs.
    pub(super) const ENTRY_BYTES: usize = size_of::<(K, V)>() + size_of::<u32>();

    /// Sorts the entries. If a key occurs twice, the last value counts. This takes four bytes for each entry for a
    /// while.
    ///
    /// # Panics
    /// There are more than 2^32 entries, which no list here may have.
    pub(super) fn of_listed(mut entries: Vec<(K, V)>) -> Self {
        if !entries.is_sorted_by(|(before, _), (after, _)| before < after) {
            sort(&mut entries);
            entries.dedup_by(|(key, _), (kept, _)| key == kept);
        }
        Self(entries)
    }

    /// The value with this key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.find(key).ok().map(|at| &self.0[at].1)
    }

    /// The value with this key, which can be changed.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.find(key).ok().map(|at| &mut self.0[at].1)
    }

    /// Sets a value and returns the former one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.0.insert(at, (key, value));
                None
            }
        }
    }

    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        self.0.binary_search_by(|(one, _)| one.borrow().cmp(key))
    }
}

impl<K, V> Table<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the table is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries, sorted by key.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    /// The keys, sorted.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    /// The values, sorted by key.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// The values, which can be changed.
    pub fn values_mut(&mut self) -> impl ExactSizeIterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    /// Removes all entries for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        self.0.retain(|(key, value)| keep(key, value));
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// Sorts in place, so that the last of equal keys comes first. The stable sort of `std` would need a buffer of the
/// same size.
fn sort<K: Ord, V>(entries: &mut [(K, V)]) {
    let count = u32::try_from(entries.len()).expect("lists are bounded far below");
    let mut order: Vec<u32> = (0..count).collect();
    order.sort_unstable_by_key(|at| (&entries[*at as usize].0, Reverse(*at)));
    for to in 0..entries.len() {
        let mut from = order[to] as usize;
        // Entries before `to` have been moved from their original positions.
        while from < to {
            from = order[from] as usize;
        }
        order[to] = u32::try_from(from).expect("an index as it was");
        entries.swap(to, from);
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self::of_listed(entries.into_iter().collect())
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for Table<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::of_listed(Vec::from(entries))
    }
}

impl<K: Ord + Borrow<Q>, V, Q: Ord + ?Sized> Index<&Q> for Table<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("a key of the table")
    }
}

impl<K: Serialize, V: Serialize> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_table_holds_what_a_map_holds(
            listed in prop::collection::vec((0_u8..40, any::<u16>()), 0..60), more: u16, at in 0_u8..40,
        ) {
            let mut table: Table<u8, u16> = listed.iter().copied().collect();
            let mut map: BTreeMap<u8, u16> = listed.iter().copied().collect();
            prop_assert!(table.iter().eq(map.iter()));
            prop_assert_eq!(table.get(&at), map.get(&at));
            prop_assert_eq!(table.insert(at, more), map.insert(at, more));
            *table.get_mut(&at).unwrap() ^= 1;
            *map.get_mut(&at).unwrap() ^= 1;
            table.retain(|key, _| key % 3 != 0);
            map.retain(|key, _| key % 3 != 0);
            prop_assert!(table.keys().eq(map.keys()) && table.values().eq(map.values()));
            prop_assert_eq!(serde_json::to_string(&table).unwrap(), serde_json::to_string(&map).unwrap());
            prop_assert!(table.into_iter().eq(map));
        }
    }
}
