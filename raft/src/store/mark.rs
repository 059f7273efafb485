//! The mark: what the disk must hold. It names the vote and the end of the log as of the last sync, and is stored apart
//! from the tables ([`Disk::put_mark`](crate::disk::Disk::put_mark)).
//!
//! Sled drops damaged data near the end of its file, because it looks like a write that a crash has interrupted. The
//! tables alone do not show the loss. A replica that started from them would have forgotten entries that it had
//! acknowledged, and perhaps its vote. The mark reveals that.
//!
//! The mark never says more than the tables hold. It is written after a sync has made its content durable, and before
//! that content is acknowledged. Before a truncation makes the log shorter, the mark is lowered and synced. So after
//! any crash the tables hold at least what the mark says, unless they are damaged. After a power cut the mark may be a
//! tenth of a second old, because [`flusher`](super::flusher) syncs it only that often.

use std::cmp::Ordering;
use std::io;

use serde::{Deserialize, Serialize};

use super::record::{DiskLogId, DiskVote, checked_body, with_checksum};
use super::{damaged, untrusted};
use crate::codec;
use crate::disk::{Disk, MARK_BYTES_MAX, Table};
use crate::types::{LogId, Vote};

pub(super) const KEY: &[u8] = b"mark";

/// What a disk must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Mark {
    pub(super) vote: Option<Vote>,
    /// The last entry, or what the log is purged up to.
    pub(super) last: Option<LogId>,
    /// What was known to be committed. Only a restart uses it. It is at most `last`.
    pub(super) committed: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
struct DiskMark {
    vote: Option<DiskVote>,
    last: Option<DiskLogId>,
    committed: Option<DiskLogId>,
}

impl Mark {
    pub(super) fn put(&self, disk: &dyn Disk) -> io::Result<()> {
        let mark = DiskMark {
            vote: self.vote.as_ref().map(Into::into),
            last: self.last.as_ref().map(Into::into),
            committed: self.committed.as_ref().map(Into::into),
        };
        let body = codec::encode(&mark).map_err(io::Error::other)?;
        debug_assert!(body.len() + 5 <= MARK_BYTES_MAX);
        disk.put_mark(&with_checksum(Table::Meta, KEY, &[&body]))
    }

    /// Reads the disk's mark. A disk without one need not hold anything.
    pub(super) fn get(disk: &dyn Disk) -> io::Result<Mark> {
        let Some(value) = disk.mark() else { return Ok(Mark::default()) };
        let body = checked_body(Table::Meta, KEY, &value)?;
        let mark: DiskMark =
            codec::decode(body).map_err(|error| damaged(Table::Meta, KEY, error))?;
        Ok(Mark {
            vote: mark.vote.map(Into::into),
            last: mark.last.map(Into::into),
            committed: mark.committed.map(Into::into),
        })
    }

    /// Checks that the tables, which hold `held`, lack nothing that this mark names.
    ///
    /// # Errors
    /// `InvalidData` if something is missing.
    pub(super) fn check(&self, held: &Mark) -> io::Result<()> {
        // Votes of one term for two candidates compare as `None`. Then the disk has lost the marked vote, too.
        if held.vote.partial_cmp(&self.vote).is_none_or(Ordering::is_lt) {
            return Err(untrusted(format_args!(
                "the data on this disk is damaged or incomplete: its last vote is {}, but this replica has voted {}",
                held.vote_text(),
                self.vote_text()
            )));
        }
        if held.last < self.last {
            return Err(untrusted(format_args!(
                "the data on this disk is damaged or incomplete: its log ends with {}, but this replica \
                 has acknowledged {}",
                held.last_text(),
                self.last_text()
            )));
        }
        Ok(())
    }

    fn vote_text(&self) -> String {
        let Some(Vote { leader_id, committed }) = self.vote else { return "missing".to_owned() };
        let role = if committed { "leader" } else { "candidate" };
        format!("for {role} {} in term {}", leader_id.voted_for, leader_id.term)
    }

    fn last_text(&self) -> String {
        let Some(last) = self.last else { return "no entry".to_owned() };
        format!("entry {} of term {}", last.index, last.leader_id.term)
    }
}
