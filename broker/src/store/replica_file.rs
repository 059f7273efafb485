//! The file `replica`, which a store has from the moment that it takes part in a broker group.
//!
//! Such a log holds what other masters have written: commit marks of other logs, or none at all, and batches that a new
//! master has cut in two. So a start judges its records one by one. A sector that a power cut has lost reads as zeros.
//! The sizes and the checksum of a record show that, except in its topic and properties, which [`may_be_torn`] checks.

use serde::{Deserialize, Serialize};
use signpost_remoting::message::StoredMessage;

use super::disk::Disk;
use super::epochs::Epochs;
use super::{IoContext, StoreError, io_error};
use crate::durable;

/// Name of the file in the data directory.
const REPLICA_FILE: &str = "replica";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReplicaFile {
    /// Each epoch is saved here before its first record is written.
    pub(super) epochs: Epochs,
    /// The log is synced up to this offset at least. So a record before it is whole, however it looks, and a log that
    /// ends before it is damaged.
    pub(super) trusted_to: u64,
    /// Consumers could read up to this offset at least.
    pub(super) confirmed: u64,
    /// The log is being cut at this offset. A start finishes that.
    pub(super) cut_at: Option<u64>,
}

impl ReplicaFile {
    /// `None` means that the store has never been in a group.
    pub(super) fn read(disk: &dyn Disk) -> Result<Option<Self>, StoreError> {
        let what = "read the file `replica`";
        let Some(bytes) = disk.read(REPLICA_FILE).context(what)? else { return Ok(None) };
        durable::read_line(&bytes).map(Some).ok_or_else(|| {
            let why = "it is damaged. If `signpost groups` shows another member as the master, move the contents of \
                       the data directory elsewhere, and this broker copies that master's log. Otherwise leave them: \
                       they may hold the only copy of acknowledged messages";
            io_error(what, std::io::Error::new(std::io::ErrorKind::InvalidData, why))
        })
    }

    pub(super) fn write(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        let written =
            durable::checked_line(self).and_then(|line| disk.replace(REPLICA_FILE, &line));
        written.context("write the file `replica`")
    }

    /// This state, limited to a log that ends at this offset.
    pub(super) fn up_to(&self, end: u64) -> Self {
        Self {
            epochs: self.epochs.up_to(end),
            trusted_to: self.trusted_to.min(end),
            confirmed: self.confirmed.min(end),
            cut_at: None,
        }
    }
}

/// Whether a record looks as if a part of it was lost in a power cut. An intact record can match too.
pub(super) fn may_be_torn(message: &StoredMessage) -> bool {
    message.topic.contains('\0') || message.properties.contains('\0')
}
