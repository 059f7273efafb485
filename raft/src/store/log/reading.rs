//! Reads the log for peers and for the machine: the last entries from memory, and older ones from the disk.

use std::io;
use std::ops::{Bound, RangeBounds};

use futures_util::{Stream, stream};
use itertools::Itertools as _;
use openraft::LogIdOptionExt as _;
use openraft::storage::RaftLogReader;

use super::{LogStore, tail};
use crate::blocking::run_blocking;
use crate::disk::Table;
use crate::machine::Index;
use crate::store::damaged;
use crate::store::entries::Entries;
use crate::store::record::head_key;
use crate::types::{Entry, TypeConfig, Vote};

/// One read for a peer or for the machine ends after this many entries, or after this many bytes.
const READ_ENTRIES_MAX: u64 = 512;
const READ_BYTES_MAX: u64 = 1024 * 1024;

impl LogStore {
    /// The entries of the log with `first ≤ index < end`. With `limited`, it may return only a prefix of them.
    fn read(&self, first: Index, end: Index, limited: bool) -> io::Result<Vec<Entry>> {
        let _whole_entries = self.sweeper.hold_off();
        let (first, end, cached) = {
            let contents = self.log.contents.lock();
            let first = first.max(contents.first);
            let mut end = end.min(contents.last.next_index());
            if limited {
                end = end.min(first.saturating_add(READ_ENTRIES_MAX));
            }
            (first, end, contents.tail.range(first, end))
        };
        let uncached_end = cached.first().map_or(end, |entry| entry.log_id.index);
        let mut read = Vec::new();
        let mut bytes = 0;
        if first < uncached_end {
            run_blocking(|| {
                let mut on_disk = Entries::new(&*self.log.disk, first, uncached_end - 1)?;
                while !(limited && bytes >= READ_BYTES_MAX)
                    && let Some((entry, entry_bytes)) = on_disk.next()?
                {
                    read.push(entry);
                    bytes += entry_bytes;
                }
                io::Result::Ok(())
            })?;
        }
        for entry in cached {
            if limited && bytes >= READ_BYTES_MAX {
                break;
            }
            bytes += tail::entry_bytes(&entry);
            read.push(entry);
        }
        // A very large entry is sent alone. With those before it, the append might not fit into a record.
        if limited && read.len() > 1 && bytes > crate::codec::RECORD_BYTES_MAX / 2 {
            read.pop();
        }
        // No entry may be missing, neither at the beginning nor in between.
        let in_order = (first..).zip(&read).take_while(|(at, entry)| entry.log_id.index == *at);
        let whole = in_order.count();
        let read_end = first + whole as u64;
        let may_stop_early = limited && whole > 0;
        if whole < read.len() || (read_end < end && !may_stop_early) {
            return Err(damaged(Table::Log, &head_key(read_end), "it is missing"));
        }
        Ok(read)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let (first, end) = bounds(&range);
        self.read(first, end, false)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, true)
    }

    async fn entries_stream<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> {
        let (mut next, end) = bounds(&range);
        let log = self.clone();
        // The entries are read in steps of bounded size, until a step finds none or fails.
        let steps = std::iter::from_fn(move || {
            let read = log.read(next, end, true);
            next = match &read {
                Ok(entries) => entries.last()?.log_id.index + 1,
                Err(_) => end,
            };
            Some(read)
        });
        stream::iter(steps.flatten_ok())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.contents.lock().vote)
    }
}

/// A range of indices as `first..end`.
fn bounds(range: &impl RangeBounds<u64>) -> (Index, Index) {
    let first = match range.start_bound() {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => Index::MAX,
    };
    (first, end)
}
