//! openraft's log storage: entries, vote, and how far the log is committed and purged.

pub(super) mod contents;
mod open;
mod reading;
mod sizes;
mod tail;

use std::io;
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::storage::RaftLogStorage;

use self::contents::RaftLog;
use super::convert::{DiskLogId, DiskVote};
use super::entries;
use super::flusher::Flusher;
use super::index_of;
use super::record::{Meta, put_meta};
use super::sweeper::Sweeper;
use crate::codec::RECORD_BYTES_MAX;
use crate::disk::{Disk as _, Table};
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
    sweeper: Sweeper,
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

impl LogStore {
    /// Wraps `log` for openraft, and asks the sweeper to remove purged rows.
    pub(in crate::store) fn new(
        log: Arc<RaftLog>,
        flusher: Flusher,
        sweeper: Sweeper,
    ) -> io::Result<LogStore> {
        let log = LogStore { log, flusher, sweeper };
        log.sweep_purged()?;
        Ok(log)
    }

    /// Writes a vote, which the next sync makes durable.
    pub(super) fn put_vote(&self, vote: &Vote) -> io::Result<()> {
        self.log.write_out()?;
        let mut contents = self.log.contents();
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

    /// Appends entries, which the next sync makes durable.
    pub(super) fn put_entries(&self, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
        for entry in entries {
            let last = self.log.contents().last;
            if last.is_some_and(|last| entry.log_id.index != last.index + 1 || entry.log_id <= last)
            {
                return Err(refused(format!(
                    "entry {} must not follow {last:?}: the log would have a hole",
                    entry.log_id
                )));
            }
            self.log.append(entry);
        }
        Ok(())
    }

    /// Asks the sweeper to remove all rows that hold only purged entries.
    fn sweep_purged(&self) -> io::Result<()> {
        let (purged, last) = {
            let contents = self.log.contents();
            (contents.purged, contents.last)
        };
        let Some(purged) = purged else { return Ok(()) };
        let upto = if last > Some(purged) {
            entries::last_key_before(&*self.log.disk, purged.index + 1)?
        } else {
            Some(entries::end_key(purged.index))
        };
        if let Some(upto) = upto {
            self.sweeper.remove(Table::Log, entries::head_key(0), upto);
        }
        Ok(())
    }

    /// What the log has done since it was opened.
    pub(crate) fn counters(&self) -> LogCounters {
        let contents = self.log.contents();
        LogCounters {
            appended_entries: contents.appended_entries,
            appended_bytes: contents.appended_bytes,
            syncs: self.flusher.syncs(),
            last_index: index_of(contents.last.as_ref()).unwrap_or(0),
            purged_index: index_of(contents.purged.as_ref()).unwrap_or(0),
        }
    }

    /// The bytes of all entries that are not purged, roughly.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.log.contents().sizes.total()
    }

    /// The large entries that this replica has appended, or is about to.
    pub(crate) fn large_entries(&self) -> &LargeEntries {
        &self.log.large_entries
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let contents = self.log.contents();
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
        self.log.contents().committed = Some(committed);
        self.flusher.sync_lazily();
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.contents().committed)
    }

    async fn append<I>(&mut self, entries: I, appended: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.put_entries(entries)?;
        self.flusher.complete(appended);
        if self.log.contents().unwritten_bytes > UNWRITTEN_BYTES_MAX {
            self.flusher.sync().await?;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let first = next_index(kept.as_ref());
        {
            let contents = self.log.contents();
            if first >= next_index(contents.last.as_ref()) {
                return Ok(());
            }
            if let Some(committed) = &contents.committed
                && first <= committed.index
            {
                return Err(refused(format!(
                    "entry {first} must not be truncated: the log is committed up to {committed}"
                )));
            }
        }
        self.log.write_out()?;
        {
            let mut contents = self.log.contents();
            contents.tail.truncate(first);
            contents.sizes.truncate(first);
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
        if self.log.contents().purged.is_some_and(|purged| purged >= upto) {
            return Ok(());
        }
        // First this record is written. The purged rows are removed later.
        let record = || put_meta(&*self.log.disk, Meta::Purged, &DiskLogId::from(&upto));
        let is_busy = self.large_entries().are_in_flight() || self.log.disk.is_behind();
        if is_busy && self.log.contents().is_written(upto) {
            // Waiting for the sync would hold up the heartbeats. A crash that loses the record loses the removals, too.
            record()?;
            self.flusher.sync_lazily();
        } else {
            self.log.write_out()?;
            record()?;
            self.flusher.sync().await?;
        }
        {
            let mut contents = self.log.contents();
            contents.purged = Some(upto);
            contents.first = contents.first.max(upto.index + 1);
            contents.tail.purge(upto.index);
            contents.sizes.purge(upto.index);
            if contents.last.is_none_or(|last| last < upto) {
                contents.last = Some(upto);
            }
        }
        self.sweep_purged()
    }
}

fn next_index(log_id: Option<&LogId>) -> Index {
    log_id.map_or(0, |log_id| log_id.index + 1)
}

fn refused(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}
