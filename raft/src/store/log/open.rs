//! Opens a log: verifies every record, and finishes what a crash has left unfinished.

use std::io;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;

use super::{LogContents, RaftLog};
use crate::disk::{Disk, FailStopDisk, Table};
use crate::machine::Index;
use crate::store::damaged;
use crate::store::entries::Entries;
use crate::store::mark::{self, Mark};
use crate::store::record::{DiskLogId, DiskVote, Meta, get_meta, head_key, number_at};
use crate::types::LogId;

impl RaftLog {
    /// Reads the log on a disk.
    ///
    /// # Errors
    /// `InvalidData` when a record is damaged, the log has a hole, or something is missing that was
    /// acknowledged; otherwise the disk's error.
    pub(in crate::store) fn open(disk: Arc<FailStopDisk>) -> io::Result<RaftLog> {
        let mark = Mark::get(&*disk)?;
        let purged = get_meta::<DiskLogId>(&*disk, Meta::Purged)?.map(LogId::from);
        let vote: Option<DiskVote> = get_meta(&*disk, Meta::Vote)?;
        let mut contents = LogContents {
            vote: vote.map(Into::into),
            committed: mark.committed,
            purged,
            first: purged.next_index(),
            last: purged,
            ..LogContents::default()
        };
        let orphans = read_entries(&*disk, &mut contents)?;
        mark.check(&Mark { vote: contents.vote, last: contents.last, committed: None })?;
        for key in orphans {
            // The rest of an entry whose append or removal a crash has cut short.
            disk.remove(Table::Log, &key)?;
        }
        let (writing, large_entries, syncs, unsynced) = Default::default();
        Ok(RaftLog { disk, contents: contents.into(), writing, large_entries, syncs, unsynced })
    }

    /// Checks that the snapshot covers all purged entries, and that the last committed entry is in the snapshot or the log.
    ///
    /// # Errors
    /// `InvalidData` when an entry is missing.
    pub(in crate::store) fn check_against_snapshot(
        &self,
        snapshot: Option<LogId>,
    ) -> io::Result<()> {
        let LogContents { purged, committed, last, .. } = *self.contents.lock();
        // `Mark::check` compares terms first, so it accepts the mark of a longer log of an earlier term. So the committed
        // index is compared with the end of the log here.
        if committed > snapshot && committed.index() > last.index() {
            let (committed, last) = (display(committed), display(last));
            let what =
                format!("it says that entry {committed} is committed, but the log ends at {last}");
            return Err(damaged(Table::Meta, mark::KEY, what));
        }
        if purged > snapshot {
            let (purged, snapshot) = (display(purged), display(snapshot));
            let what = format!(
                "the log is purged up to {purged}, but the snapshot reaches {snapshot} only"
            );
            return Err(damaged(Table::Meta, Meta::Purged.key(), what));
        }
        Ok(())
    }
}

fn display(log_id: Option<LogId>) -> String {
    log_id.map_or_else(|| "the beginning".to_owned(), |log_id| log_id.index.to_string())
}

/// Verifies all entries after the purged ones, fills the tail, and returns the keys of parts without a head.
fn read_entries(disk: &dyn Disk, contents: &mut LogContents) -> io::Result<Vec<Vec<u8>>> {
    let mut entries = Entries::new(disk, contents.first, Index::MAX)?;
    while let Some((entry, _)) = entries.next()? {
        let wanted = contents.last.next_index();
        if entry.log_id.index != wanted {
            let what = format!("it is missing, although entry {} is there", entry.log_id.index);
            return Err(damaged(Table::Log, &head_key(wanted), what));
        }
        if contents.last.is_some_and(|last| entry.log_id < last) {
            let what =
                format!("its term {} is older than the previous one", entry.log_id.leader_id);
            return Err(damaged(Table::Log, &head_key(wanted), what));
        }
        contents.last = Some(entry.log_id);
        contents.tail.push(entry, 0);
    }
    let end = contents.last.next_index();
    if let Some(key) = entries.orphans.iter().find(|key| number_at(key) < Some(end)) {
        return Err(damaged(Table::Log, key, "its head is missing"));
    }
    Ok(entries.orphans)
}
