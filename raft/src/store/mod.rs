//! What a replica keeps on its disk: log, vote, snapshots and its own identity.
//!
//! | module | holds |
//! | --- | --- |
//! | [`record`] | the stored format: keys, the frame with version and checksum, the types of the bodies |
//! | [`flusher`] | group commit: one sync for all that wait |
//! | [`sweeper`] | removes what is obsolete, in small steps |
//! | [`entries`] | log entries as rows |
//! | [`log`] | openraft's log storage |
//! | [`mark`] | a separate record of the synced vote and end of the log, which reveals lost data |
//! | [`snapshot`] | snapshots as chunks: building, receiving, reading |
//! | [`machine`] | openraft's state machine around a [`Machine`](crate::machine::Machine) |
//! | [`identity`] | whose disk this is |
//! | [`journal`] | what was applied, for checkers to replay |
//! | [`planted`] | wrappers around log and machine, with bugs for tests |
//!
//! After a crash the disk holds a prefix of what was written ([`crate::disk`]). The order of all writes here relies on
//! that promise, and on no stronger one.

mod entries;
mod flusher;
pub(crate) mod identity;
pub mod journal;
pub mod log;
pub(crate) mod machine;
mod mark;
pub(crate) mod planted;
mod record;
pub(crate) mod snapshot;
mod sweeper;

use std::io;
use std::sync::Arc;

use uuid::Uuid;

use crate::disk::{ADVICE_IF_DAMAGED, Disk, FailStopDisk, Table, invalid_data};
use crate::types::LogId;

use flusher::Flusher;
use identity::IdentityStore;
use log::{LogStore, RaftLog};
use snapshot::SnapshotStore;
use sweeper::Sweeper;

/// All that is kept on one disk.
pub(crate) struct Store {
    /// Log and vote, for openraft.
    pub(crate) log: LogStore,
    /// Snapshots, for the machine and for the transfer between replicas.
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// Whose disk this is.
    pub(crate) identity: IdentityStore,
    disk: Arc<FailStopDisk>,
}

impl Store {
    /// Opens what is on `disk`: verifies every record of log, vote and snapshot, and finishes removals that
    /// a crash has interrupted. `fresh_disk_id` becomes the disk's identity if it has none yet.
    /// Spawns two tasks that end when the last handle is gone.
    ///
    /// # Errors
    /// `InvalidData`, with what is wrong and what to do, when a record is damaged, the log has a
    /// hole, there is a gap between snapshot and log, or something that was acknowledged is missing;
    /// otherwise the disk's error.
    pub(crate) async fn open(device: Arc<dyn Disk>, fresh_disk_id: Uuid) -> io::Result<Store> {
        let disk = Arc::new(FailStopDisk::new(Arc::clone(&device)));
        // Before anything is written or removed: the disk must hold what its mark says.
        let log = Arc::new(RaftLog::open(Arc::clone(&disk))?);
        let flusher = Flusher::start(Arc::clone(&log));
        let sweeper = Sweeper::start(disk.clone());
        let snapshots = SnapshotStore::open(&disk, &flusher, &sweeper)?;
        log.check_against_snapshot(snapshots.last_log_id())?;
        snapshots.current().map(|current| current.snapshot.read(|_| ())).transpose()?;
        if log.last().is_some() || snapshots.current().is_some() {
            identity::require_home(&*disk)?;
        }
        // This empties the write-ahead log, which a repair may need. So the store's checks come before it.
        device.finish_recovery()?;
        let mut log = LogStore::new(log, flusher.clone(), sweeper)?;
        log.truncate_replaced(snapshots.last_log_id()).await?;
        let identity = IdentityStore::open(&disk, &flusher, fresh_disk_id).await?;
        Ok(Store { log, snapshots, identity, disk })
    }

    /// Makes everything durable and ends the syncs. Nothing may be written after this.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.log.flusher.close().await
    }

    /// Why the disk has failed, if it has. It stays failed: the replica must stop.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        self.disk.failure()
    }

    /// Whether a task of the store has ended: the store was closed, the disk has failed, or the task has panicked.
    pub(crate) fn has_ended(&self) -> bool {
        self.log.flusher.has_ended() || self.log.sweeper.has_ended()
    }

    /// Bytes in use on the disk.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.disk.size_bytes()
    }
}

/// An error that says which record is wrong and what to do about it.
fn damaged(table: Table, key: &[u8], what: impl std::fmt::Display) -> io::Error {
    untrusted(format_args!("the {} on this disk is damaged: {what}", record::readable(table, key)))
}

/// An error that says what is wrong with the disk's content and what to do about it.
fn untrusted(what: impl std::fmt::Display) -> io::Error {
    invalid_data(format!("{what}. This replica's data cannot be trusted. {ADVICE_IF_DAMAGED}"))
}

/// The index of an entry, or 0 if there is none.
pub(crate) fn index_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}

#[cfg(test)]
pub(crate) mod tests;
