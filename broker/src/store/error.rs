//! The errors of the store, and whether the messages may be stored anyway.

use std::io;
use std::sync::Arc;

use signpost_remoting::message::MessageError;
use tokio::sync::oneshot::error::RecvError;

/// Why an operation of the store has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The disk is full; nothing of the append is stored. Later ones may succeed.
    #[error("the disk is full: {0}")]
    Full(Arc<io::Error>),
    /// The disk is fuller than the retention allows; nothing of the append is stored.
    #[error(
        "service not available now: {used:.0}% of the broker's disk are used, above {limit:.0}% no \
         message is taken; the broker already removes its oldest segments, so remove other files or enlarge the disk"
    )]
    DiskUsed {
        /// Used share, in percent.
        used: f64,
        /// The limit, in percent.
        limit: f64,
    },
    /// Too much is waiting to be synced; nothing of the append is stored.
    #[error("{pending} bytes wait to be synced, the limit is {limit}")]
    Busy {
        /// Bytes that wait, this append's included.
        pending: usize,
        /// The limit.
        limit: usize,
    },
    /// The message cannot be stored at all.
    #[error("the message cannot be stored: {0}")]
    Illegal(#[from] MessageError),
    /// The append is larger than a segment, or than any append may be.
    #[error("{bytes} bytes do not fit a segment, at most {limit} do")]
    TooLarge {
        /// Bytes of the append's records.
        bytes: usize,
        /// What fits.
        limit: usize,
    },
    /// The store has been closed; nothing of the append is stored.
    #[error("the store is closed")]
    Closed,
    /// The broker is not the master of its group; nothing of the append is stored.
    #[error("this broker is not the master of its group")]
    NotMaster,
    /// The log does not fit what its group asks for. Nothing has been changed.
    #[error("the commit log does not fit its group: {0}")]
    Diverged(String),
    /// The messages are stored here, but it is not known whether the other members of the group have them.
    #[error("the message is stored, but its copies are not confirmed")]
    NotConfirmed,
    /// After a failed write or sync, nobody knows what is on the disk. The store takes no more messages. A restart
    /// reads what is there.
    #[error("the store failed, restart the broker: {0}")]
    Failed(Arc<str>),
    /// Reading files, preparing them at the start, or ending a segment has failed.
    #[error("cannot {what} in the store: {source}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// What the system said.
        source: Arc<io::Error>,
    },
    /// Messages that were acknowledged cannot be read. Nothing has been changed.
    #[error(
        "the commit log is damaged at offset {offset} (file {file}): {reason}. Nothing was cut, because \
         acknowledged messages could be lost. If the broker's file `checkpoint` was renamed, rename it back: the \
         broker then starts, and passes over what cannot be read. If you have put a segment back, or want to go on \
         with an older copy, rename `checkpoint`. Else restore the file from a complete copy. If good segments follow the \
         fault, you can give up the older messages: keep only those segments, and rename `checkpoint`; a queue without later \
         messages may then begin again at offset 0. If the fault is in the last segment and there is no file `replica`, you can give up the newer messages: \
         copy that file elsewhere, truncate it to this offset minus the number in its name, and rename `checkpoint`. \
         To start empty, move all that is in the data directory elsewhere"
    )]
    Damaged {
        /// Name of the segment file.
        file: String,
        /// Offset in the log.
        offset: u64,
        /// What is wrong there.
        reason: String,
    },
    /// The log was written under another identity. It is unchanged.
    #[error(
        "identity.json does not belong to the commit log, which has \"logId\": {log_id} at offset {offset}. The log is \
         unchanged. If identity.json was lost, a start has made a new one: put the former one back, or write that logId \
         into the new one. If this broker was in a group, put its file `replica` back. Else move all that is in the data \
         directory elsewhere to start empty"
    )]
    OtherLog {
        /// Offset of the first commit mark with that id.
        offset: u64,
        /// The id in that mark.
        log_id: u64,
    },
}

impl StoreError {
    /// Whether surely nothing of the append is stored.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Failed(_) | Self::NotConfirmed)
    }
}

impl From<RecvError> for StoreError {
    fn from(_: RecvError) -> Self {
        Self::Failed("the writer has gone".into())
    }
}

/// Converts an error of the system.
pub(super) fn io_error(what: &'static str, source: io::Error) -> StoreError {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StoreError::Full(Arc::new(source))
        }
        _ => StoreError::Io { what, source: Arc::new(source) },
    }
}

/// Adds to an I/O error what was being tried.
pub(super) trait IoContext<T> {
    fn context(self, what: &'static str) -> Result<T, StoreError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, what: &'static str) -> Result<T, StoreError> {
        self.map_err(|source| io_error(what, source))
    }
}
