//! openraft's log storage: entries, vote, and how far the log is committed and purged.
//!
//! An entry becomes durable on this path: [`LogStore::put_entries`], the [`Flusher`]'s task, [`RaftLog::write_out`],
//! [`entries::put`], and the disk's `put` and `sync`.
//!
//! An appended entry can be read at once, from memory. When the next sync begins, all entries that
//! wait are written together, in one row if they fit. Waiting entries are also written before a
//! vote, a purge or a truncation, so that the disk keeps the order of the calls.
//!
//! Writing a large entry may take longer than an election timeout. So the contents are not locked
//! meanwhile, and openraft's task, which also sends and receives the heartbeats, goes on.

mod open;
mod reading;
mod tail;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::storage::RaftLogStorage;
use openraft::{LogIdOptionExt as _, OptionalSend};
use parking_lot::Mutex;

use self::tail::Tail;
use super::flusher::{Flusher, Unsynced};
use super::mark::Mark;
use super::record::{DiskLogId, DiskVote, Meta, end_key, head_key, put_meta};
use super::sweeper::Sweeper;
use super::{entries, index_of};
use crate::blocking::{LARGE_BYTES, run_blocking, run_blocking_if};
use crate::codec::RECORD_BYTES_MAX;
use crate::disk::{Disk as _, FailStopDisk, Table};
use crate::large::LargeEntries;
use crate::machine::Index;
use crate::types::{Entry, IoFlushed, LogId, LogState, TypeConfig, Vote};

/// An append waits for the disk if more than this is unwritten. The followers can commit without their leader's disk, so
/// nothing else would limit the memory of a leader whose disk hangs.
const UNWRITTEN_BYTES_MAX: u64 = 2 * RECORD_BYTES_MAX;

/// The log on a disk. Clones share it; each is also a reader.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: Arc<RaftLog>,
    pub(super) flusher: Flusher,
    pub(super) sweeper: Sweeper,
}

/// What the log has done since it was opened, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogCounters {
    /// Entries appended.
    pub appended_entries: u64,
    /// Their encoded bytes.
    pub appended_bytes: u64,
    /// Syncs of the disk, whoever asked for them: `appended_entries / syncs` is the group size.
    pub syncs: u64,
    /// The index of the last entry, 0 if there has been none.
    pub last_index: Index,
    /// The index up to which the log is purged, 0 if it is not.
    pub purged_index: Index,
}

/// The log's state in memory, and the disk to which its entries are written.
pub(super) struct RaftLog {
    pub(super) disk: Arc<FailStopDisk>,
    contents: Mutex<LogContents>,
    /// Held while entries are written. Code that needs both locks takes this one before `contents`.
    writing: Mutex<()>,
    large_entries: LargeEntries,
    /// How often the flusher has synced the disk.
    pub(super) syncs: AtomicU64,
    pub(super) unsynced: Mutex<Unsynced>,
}

#[derive(Debug, Default)]
struct LogContents {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The index of the first entry: the one after the last purged entry, or else 0.
    first: Index,
    /// The last entry, or `purged` if there is none.
    last: Option<LogId>,
    tail: Tail,
    /// The last entries, which are not completely written yet. They are in the tail, too.
    unwritten: Vec<Entry>,
    unwritten_bytes: u64,
    /// How many entries and bytes were written since the log was opened.
    appended_entries: u64,
    appended_bytes: u64,
}

impl RaftLog {
    /// The last entry, or the one up to which the log is purged.
    pub(super) fn last(&self) -> Option<LogId> {
        self.contents.lock().last
    }

    /// Writes all entries that wait, and returns what the disk will hold after a sync.
    pub(super) fn write_out(&self) -> io::Result<Mark> {
        let _writing =
            self.writing.try_lock().unwrap_or_else(|| run_blocking(|| self.writing.lock()));
        let (unwritten, mark) = {
            let contents = self.contents.lock();
            let LogContents { vote, committed, last, .. } = *contents;
            (contents.unwritten.clone(), Mark { vote, last, committed: committed.min(last) })
        };
        let in_memory: u64 = unwritten.iter().map(tail::entry_bytes).sum();
        let is_long = in_memory >= LARGE_BYTES as u64;
        let bytes = run_blocking_if(is_long, || entries::put(&*self.disk, &unwritten))?;
        let mut contents = self.contents.lock();
        contents.unwritten.drain(..unwritten.len());
        contents.unwritten_bytes -= in_memory;
        contents.appended_entries += unwritten.len() as u64;
        contents.appended_bytes += bytes;
        Ok(mark)
    }
}

impl LogContents {
    fn is_written(&self, entry: LogId) -> bool {
        self.last >= Some(entry)
            && self.unwritten.first().is_none_or(|first| first.log_id.index > entry.index)
    }
}

impl LogStore {
    /// Wraps `log` for openraft, and asks the sweeper to remove purged rows.
    pub(super) fn new(log: Arc<RaftLog>, flusher: Flusher, sweeper: Sweeper) -> io::Result<Self> {
        let log = LogStore { log, flusher, sweeper };
        log.sweep_purged()?;
        Ok(log)
    }

    /// Removes a deposed leader's uncommitted entries, if the snapshot has a higher index but an earlier term. Log ids
    /// compare by term first, so the log would seem to reach beyond the snapshot.
    pub(super) async fn truncate_replaced(&mut self, snapshot: Option<LogId>) -> io::Result<()> {
        let LogContents { purged, committed, last, .. } = *self.log.contents.lock();
        if last > snapshot && last.next_index() < snapshot.next_index() {
            self.truncate_after(committed.max(purged)).await?;
        }
        Ok(())
    }

    /// Writes a vote, which the next sync makes durable.
    pub(super) fn put_vote(&self, vote: &Vote) -> io::Result<()> {
        self.log.write_out()?;
        let mut contents = self.log.contents.lock();
        // If a vote went back, one term could have two leaders. Votes of one term for two candidates compare as `None`.
        if let Some(current) = &contents.vote
            && !matches!(vote.partial_cmp(current), Some(order) if order.is_ge())
        {
            return Err(refused(format!("a vote must not go back from {current} to {vote}")));
        }
        put_meta(&*self.log.disk, Meta::Vote, &DiskVote::from(vote))?;
        contents.vote = Some(*vote);
        Ok(())
    }

    /// Appends entries, which the next sync makes durable. This never waits for the disk.
    pub(super) fn put_entries(&self, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
        for entry in entries {
            let mut contents = self.log.contents.lock();
            let last = contents.last;
            if last.is_some_and(|last| entry.log_id.index != last.index + 1 || entry.log_id <= last)
            {
                return Err(refused(format!(
                    "entry {} must not follow {last:?}: the log would have a hole",
                    entry.log_id
                )));
            }
            if last.is_none() {
                contents.first = entry.log_id.index;
            }
            contents.last = Some(entry.log_id);
            let bytes = tail::entry_bytes(&entry);
            self.log.large_entries.note(bytes as usize);
            contents.unwritten_bytes += bytes;
            contents.unwritten.push(entry.clone());
            let unwritten = contents.unwritten.len();
            contents.tail.push(entry, unwritten);
        }
        Ok(())
    }

    /// Asks the sweeper to remove all rows that hold only purged entries.
    fn sweep_purged(&self) -> io::Result<()> {
        let LogContents { purged, last, .. } = *self.log.contents.lock();
        let Some(purged) = purged else { return Ok(()) };
        let upto = if last > Some(purged) {
            entries::last_key_before(&*self.log.disk, purged.index + 1)?
        } else {
            Some(end_key(purged.index))
        };
        if let Some(upto) = upto {
            self.sweeper.remove(Table::Log, head_key(0)..=upto);
        }
        Ok(())
    }

    pub(crate) fn counters(&self) -> LogCounters {
        let contents = self.log.contents.lock();
        LogCounters {
            appended_entries: contents.appended_entries,
            appended_bytes: contents.appended_bytes,
            syncs: self.log.syncs.load(Ordering::Relaxed),
            last_index: index_of(contents.last),
            purged_index: index_of(contents.purged),
        }
    }

    /// The bytes of all entries that are not purged, roughly.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.log.contents.lock().tail.log_bytes
    }

    /// The bytes of the committed entries after `index`, roughly.
    pub(crate) fn committed_bytes_after(&self, index: Index) -> u64 {
        let contents = self.log.contents.lock();
        contents.tail.bytes_between(index, index_of(contents.committed))
    }

    /// For how long the oldest entry that is not durable has waited for the disk. Zero if there is none.
    pub(crate) fn sync_delay(&self) -> Duration {
        self.log.unsynced.lock().delay()
    }

    /// The large entries that this replica has appended, or is about to.
    pub(crate) fn large_entries(&self) -> &LargeEntries {
        &self.log.large_entries
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let contents = self.log.contents.lock();
        Ok(LogState { last_purged_log_id: contents.purged, last_log_id: contents.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    /// Durable when it returns (Raft paper, figure 2: votes are persisted before answering).
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.put_vote(vote)?;
        self.flusher.sync().await
    }

    /// Does not wait for the disk: the committed index is saved soon, with the next mark
    /// (`mark.rs`). If a crash loses it, local reads after the restart begin at an older index. The
    /// entries themselves are still in the log.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.log.contents.lock().committed = Some(committed);
        self.flusher.sync_lazily();
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.contents.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, appended: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.put_entries(entries)?;
        self.log.unsynced.lock().note_append();
        self.flusher.complete(appended);
        if self.log.contents.lock().unwritten_bytes > UNWRITTEN_BYTES_MAX {
            self.flusher.sync().await?;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let first = kept.next_index();
        let LogContents { last, committed, .. } = *self.log.contents.lock();
        if first >= last.next_index() {
            return Ok(());
        }
        if let Some(committed) = committed.filter(|committed| first <= committed.index) {
            return Err(refused(format!(
                "entry {first} must not be truncated: the log is committed up to {committed}"
            )));
        }
        self.log.write_out()?;
        {
            let mut contents = self.log.contents.lock();
            contents.tail.truncate(first);
            contents.last = kept.or(contents.purged);
        }
        // First the mark is lowered and synced, because the disk will hold less.
        self.flusher.sync_and_mark().await?;
        // Entries are removed from the last one backwards, so that a crash leaves no gap in the log.
        loop {
            let _no_readers = self.sweeper.removing();
            if entries::truncate_step(&*self.log.disk, first)? {
                break;
            }
        }
        self.flusher.sync().await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if self.log.contents.lock().purged.is_some_and(|purged| purged >= upto) {
            return Ok(());
        }
        self.truncate_replaced(Some(upto)).await?;
        // First this record is written. The purged rows are removed later.
        let record = || put_meta(&*self.log.disk, Meta::Purged, &DiskLogId::from(&upto));
        let is_busy = self.large_entries().are_in_flight() || self.log.disk.is_behind();
        if is_busy && self.log.contents.lock().is_written(upto) {
            // Waiting for the sync would hold up the heartbeats. A crash that loses the record loses the removals, too.
            record()?;
            self.flusher.sync_lazily();
        } else {
            self.log.write_out()?;
            record()?;
            self.flusher.sync().await?;
        }
        {
            let mut contents = self.log.contents.lock();
            contents.purged = Some(upto);
            contents.first = contents.first.max(upto.index + 1);
            contents.tail.purge(upto.index);
            contents.last = contents.last.max(Some(upto));
        }
        self.sweep_purged()
    }
}

fn refused(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}
