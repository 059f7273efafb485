//! The rows that are not in sled yet, over those that are.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use itertools::{EitherOrBoth, merge_join_by};

use super::database::RowChange;
use super::wal::Change;
use crate::disk::{KeyRange, Table};

/// Changed rows by key. `None` means that the row was removed.
pub(super) type ChangedRows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The changed rows of all tables.
#[derive(Debug, Default)]
pub(super) struct Tables([ChangedRows; Table::ALL.len()]);

impl Tables {
    fn rows(&self, table: Table) -> &ChangedRows {
        &self.0[table as usize]
    }

    /// The last change of each row.
    pub(super) fn changes(&self) -> impl Iterator<Item = RowChange<'_>> {
        Table::ALL.into_iter().flat_map(|table| {
            self.rows(table).iter().map(move |(key, value)| (table, &**key, value.as_deref()))
        })
    }
}

impl FromIterator<Change> for Tables {
    fn from_iter<I: IntoIterator<Item = Change>>(changes: I) -> Tables {
        let mut tables = Tables::default();
        for (table, key, value) in changes {
            tables.0[table as usize].insert(key, value);
        }
        tables
    }
}

/// The changes that sled does not have yet.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    /// The rows of the write-ahead log's current generation.
    current: Tables,
    /// Their bytes in the write-ahead log.
    pub(super) current_bytes: u64,
    /// The rows before, on their way into sled.
    pub(super) flushing: Option<Arc<Tables>>,
    /// Changes that are not in the write-ahead log yet, encoded for it.
    pub(super) unwritten: Vec<u8>,
}

impl Overlay {
    /// Puts a row, or removes it.
    pub(super) fn change(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let before = self.unwritten.len();
        super::wal::add(&mut self.unwritten, table, key, value);
        self.current_bytes += (self.unwritten.len() - before) as u64;
        self.current.0[table as usize].insert(key.to_vec(), value.map(<[u8]>::to_vec));
    }

    /// Begins a generation; what there is goes into sled.
    pub(super) fn rotate(&mut self) {
        self.flushing = Some(Arc::new(std::mem::take(&mut self.current)));
        self.current_bytes = 0;
    }

    /// The row under `key` if it is here: a value, or None for a removed one.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let flushing = || self.flushing.as_ref().and_then(|older| older.rows(table).get(key));
        self.current.rows(table).get(key).or_else(flushing).cloned()
    }

    /// Up to `limit` rows of `keys`, in order, and the removed ones among them.
    pub(super) fn range(&self, table: Table, keys: &KeyRange, limit: usize) -> ChangedRows {
        let mut found = ChangedRows::new();
        let newer = self.current.rows(table).range(keys.clone());
        let older = self.flushing.iter().flat_map(|older| older.rows(table).range(keys.clone()));
        let mut rows = merge_join_by(newer, older, |(key, _), (other, _)| key.cmp(other));
        let mut present = 0;
        while present < limit
            && let Some((key, value)) = rows.next().map(EitherOrBoth::into_left)
        {
            present += usize::from(value.is_some());
            found.insert(key.clone(), value.clone());
        }
        found
    }

    /// The last row here whose key is within `end`, removed or not.
    pub(super) fn last(
        &self,
        table: Table,
        end: Bound<&Vec<u8>>,
    ) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let last = |rows: &ChangedRows| {
            let last = rows.range::<Vec<u8>, _>((Bound::Unbounded, end)).next_back();
            last.map(|(key, value)| (key.clone(), value.clone()))
        };
        let newer = last(self.current.rows(table));
        let older = self.flushing.as_ref().and_then(|older| last(older.rows(table)));
        // Of equal keys this takes the later one, which is the newer.
        older.into_iter().chain(newer).max_by(|(key, _), (other, _)| key.cmp(other))
    }
}
