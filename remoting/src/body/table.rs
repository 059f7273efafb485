//! [`Table`]: a map that takes little memory.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::fmt;
use std::ops::Index;

use derive_more::{Deref, DerefMut, IntoIterator};
use litemap::LiteMap;
use serde::ser::{Serialize, Serializer};
use smart_default::SmartDefault;

/// A sorted map for tables that are read once. Its entries are in one list without gaps, while a `BTreeMap` may
/// take twice their size, and space for eleven entries if there is one. Inserting an entry takes linear time.
///
/// A bare [`LiteMap`] would not do: it needs a buffer to sort, and writes an empty table as `[]`.
#[derive(Clone, SmartDefault, PartialEq, Eq, Deref, DerefMut, IntoIterator)]
pub struct Table<K, V>(LiteMap<K, V>);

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
        Self(LiteMap::from_sorted_store_unchecked(entries))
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
            prop_assert_eq!(serde_json::to_string(&table).unwrap(), serde_json::to_string(&map).unwrap());
            prop_assert!(table.into_iter().eq(map));
        }
    }
}
