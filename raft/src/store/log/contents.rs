//! What the log holds, kept in memory, and the entries that are not written yet.
//!
//! An appended entry can be read at once, from memory. When the next sync begins, all entries that
//! wait are written together, in one row if they fit. Waiting entries are also written before a
//! vote, a purge or a truncation, so that the disk keeps the order of the calls.
//!
//! Writing a large entry may take longer than an election timeout. So the contents are not locked
//! meanwhile, and openraft's task, which also sends and receives the heartbeats, goes on.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::sizes::EntrySizes;
use super::tail::{self, Tail};
use crate::blocking::{LARGE_BYTES, run_blocking, run_blocking_if};
use crate::large::LargeEntries;
use crate::machine::Index;
use crate::store::entries;
use crate::store::fail_stop::FailStopDisk;
use crate::store::lock;
use crate::store::mark::Mark;
use crate::types::{Entry, LogId, Vote};

/// The log's state in memory, and the disk to which its entries are written.
pub(in crate::store) struct RaftLog {
    pub(super) disk: Arc<FailStopDisk>,
    contents: Mutex<LogContents>,
    /// Held while entries are written. Code that needs both locks takes this one before `contents`.
    writing: Mutex<()>,
    pub(super) large_entries: LargeEntries,
}

#[derive(Debug, Default)]
pub(super) struct LogContents {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The index of the first entry: the one after the last purged entry, or else 0.
    pub(super) first: Index,
    /// The last entry, or `purged` if there is none.
    pub(super) last: Option<LogId>,
    pub(super) tail: Tail,
    pub(super) sizes: EntrySizes,
    /// The last entries, which are not completely written yet. They are in the tail, too.
    pub(super) unwritten: Vec<Entry>,
    pub(super) unwritten_bytes: u64,
    /// How many entries and bytes were written since the log was opened.
    pub(super) appended_entries: u64,
    pub(super) appended_bytes: u64,
}

impl RaftLog {
    pub(super) fn new(disk: Arc<FailStopDisk>, contents: LogContents) -> RaftLog {
        let contents = Mutex::new(contents);
        RaftLog {
            disk,
            contents,
            writing: Mutex::default(),
            large_entries: LargeEntries::default(),
        }
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, LogContents> {
        lock(&self.contents)
    }

    /// The disk that it is written to.
    pub(in crate::store) fn disk(&self) -> &Arc<FailStopDisk> {
        &self.disk
    }

    /// Appends an entry that follows the last one. This never waits for the disk.
    pub(super) fn append(&self, entry: Entry) {
        let mut contents = self.contents();
        if contents.last.is_none() {
            contents.first = entry.log_id.index;
        }
        contents.last = Some(entry.log_id);
        let bytes = tail::entry_bytes(&entry);
        self.large_entries.note(bytes as usize);
        contents.sizes.push(entry.log_id.index, bytes);
        contents.unwritten_bytes += bytes;
        contents.unwritten.push(entry.clone());
        let unwritten = contents.unwritten.len();
        contents.tail.push(entry, unwritten);
    }

    /// Writes all entries that wait, and returns what the disk will hold after a sync.
    pub(in crate::store) fn write_out(&self) -> io::Result<Mark> {
        let _writing =
            self.writing.try_lock().unwrap_or_else(|_| run_blocking(|| lock(&self.writing)));
        let (unwritten, mark) = {
            let contents = self.contents();
            let LogContents { vote, committed, last, .. } = *contents;
            (contents.unwritten.clone(), Mark { vote, last, committed: committed.min(last) })
        };
        let in_memory: u64 = unwritten.iter().map(tail::entry_bytes).sum();
        let is_long = in_memory >= LARGE_BYTES as u64;
        let bytes = run_blocking_if(is_long, || entries::put(&*self.disk, &unwritten))?;
        let mut contents = self.contents();
        contents.unwritten.drain(..unwritten.len());
        contents.unwritten_bytes -= in_memory;
        contents.appended_entries += unwritten.len() as u64;
        contents.appended_bytes += bytes;
        Ok(mark)
    }
}

impl LogContents {
    /// Whether the log has this entry, and it is written.
    pub(super) fn is_written(&self, entry: LogId) -> bool {
        self.last >= Some(entry)
            && self.unwritten.first().is_none_or(|first| first.log_id.index > entry.index)
    }
}
