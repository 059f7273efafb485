//! The last entries of the log, kept in memory: replication and apply read what was just appended.
//! For older entries, only the sizes are kept.

use std::collections::VecDeque;

use crate::machine::Index;
use crate::types::{Entry, EntryPayload};

const ENTRIES_MAX: usize = 8192;
const BYTES_MAX: u64 = 16 * 1024 * 1024;
/// A larger entry counts as this size, so that the tail holds one entry of any size. Otherwise the largest entries would
/// be read from the disk again, for each follower and for the machine.
const COUNTED_BYTES_MAX: u64 = BYTES_MAX / 4 * 3;

/// A run of entries without holes that ends with the log's last one.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<Entry>,
    bytes: u64,
    /// The index and the size of each entry of the whole log.
    sizes: VecDeque<(Index, u64)>,
    /// The sum of these sizes.
    pub(super) log_bytes: u64,
}

/// Roughly what an entry takes in memory.
pub(super) fn entry_bytes(entry: &Entry) -> u64 {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Membership(membership) => 256 * membership.nodes().count(),
    };
    (payload + size_of::<Entry>()) as u64
}

fn counted_bytes(entry: &Entry) -> u64 {
    entry_bytes(entry).min(COUNTED_BYTES_MAX)
}

impl Tail {
    /// Adds an entry, and forgets old ones if the tail is full. The last `unwritten` entries stay in any case, because
    /// they cannot be read from the disk.
    pub(super) fn push(&mut self, entry: Entry, unwritten: usize) {
        debug_assert!(
            self.entries.back().is_none_or(|last| last.log_id.index + 1 == entry.log_id.index)
        );
        self.sizes.push_back((entry.log_id.index, entry_bytes(&entry)));
        self.log_bytes += entry_bytes(&entry);
        self.bytes += counted_bytes(&entry);
        self.entries.push_back(entry);
        while (self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX)
            && self.entries.len() > unwritten
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= counted_bytes(&oldest);
        }
    }

    /// The cached entries in `first..end`. A prefix of that range may be missing.
    pub(super) fn range(&self, first: Index, end: Index) -> Vec<Entry> {
        self.entries.range(self.position(first)..self.position(end.max(first))).cloned().collect()
    }

    /// The size of the entries with `after < index ≤ last`, in memory or not.
    pub(super) fn bytes_between(&self, after: Index, last: Index) -> u64 {
        let from = self.sizes.partition_point(|(index, _)| *index <= after);
        let between = self.sizes.range(from..).take_while(|(index, _)| *index <= last);
        between.map(|(_, bytes)| bytes).sum()
    }

    /// Drops `first` and all after it.
    pub(super) fn truncate(&mut self, first: Index) {
        self.remove(first, Index::MAX);
    }

    /// Drops everything up to `last`.
    pub(super) fn purge(&mut self, last: Index) {
        self.remove(0, last + 1);
    }

    fn remove(&mut self, first: Index, end: Index) {
        let removed = self.entries.drain(self.position(first)..self.position(end));
        self.bytes -= removed.map(|entry| counted_bytes(&entry)).sum::<u64>();
        let [from, to] =
            [first, end].map(|at| self.sizes.partition_point(|(index, _)| *index < at));
        self.log_bytes -= self.sizes.drain(from..to).map(|(_, bytes)| bytes).sum::<u64>();
    }

    /// How many of the entries in memory are before `index`.
    fn position(&self, index: Index) -> usize {
        let base = self.entries.front().map_or(0, |entry| entry.log_id.index);
        index.saturating_sub(base).min(self.entries.len() as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::toy::command_entry;

    fn entry(index: Index, bytes: usize) -> Entry {
        command_entry(1, index, vec![0; bytes].into())
    }

    fn indices(tail: &Tail, first: Index, end: Index) -> Vec<Index> {
        tail.range(first, end).iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn it_holds_a_run_of_the_last_entries() {
        let mut tail = Tail::default();
        assert!(indices(&tail, 0, 10).is_empty());
        for index in 5..10 {
            tail.push(entry(index, 1 << index), 0);
        }
        assert_eq!(indices(&tail, 0, 8), [5, 6, 7]);
        assert_eq!(indices(&tail, 7, 100), [7, 8, 9]);
        assert!(indices(&tail, 0, 5).is_empty());
        assert!(indices(&tail, 10, 12).is_empty());
        tail.purge(5);
        tail.truncate(8);
        assert_eq!(indices(&tail, 0, 100), [6, 7]);
        assert_eq!(tail.log_bytes, 64 + 128 + 2 * size_of::<Entry>() as u64);
        tail.truncate(0);
        assert_eq!((tail.entries.len(), tail.bytes), (0, 0));
    }

    #[test]
    fn it_is_bounded_by_count_and_by_bytes() {
        let mut tail = Tail::default();
        for index in 0..ENTRIES_MAX as Index + 10 {
            tail.push(entry(index, 1), 0);
        }
        assert_eq!(tail.entries.len(), ENTRIES_MAX);
        for index in 0..20 {
            tail.push(entry(ENTRIES_MAX as Index + 10 + index, 1 << 20), 0);
        }
        assert!(tail.bytes <= BYTES_MAX && tail.entries.len() == 15, "{}", tail.entries.len());
        assert!(tail.log_bytes > 20 << 20, "entries that are not in memory count too");
        // A snapshot from the leader may reach beyond the log.
        tail.purge(100_000);
        assert_eq!(tail.log_bytes, 0);
    }

    #[test]
    fn it_holds_one_entry_of_any_size_and_all_that_are_unwritten() {
        let huge = 2 * BYTES_MAX as usize;
        let mut tail = Tail::default();
        for (index, bytes, unwritten, held) in [
            (0, huge, 0, 0..1),
            (1, 100, 0, 0..2),
            (2, huge, 0, 1..3),
            (3, huge, 2, 2..4),
            (4, 100, 1, 3..5),
        ] {
            tail.push(entry(index, bytes), unwritten);
            assert_eq!(indices(&tail, 0, 10), Vec::from_iter(held), "after entry {index}");
        }
    }
}
