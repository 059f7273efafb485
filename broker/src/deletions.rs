//! Where in the log topics were deleted. A delayed message waits outside its topic, and is not deleted with it. This
//! table keeps it out of a later topic of the same name.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::refused::Refused;
use crate::table_file::{Table, TableFile};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeletionTable {
    /// Grows with each change.
    version: i64,
    /// The physical offset of each deletion, under the key `topic offset`. A topic's earlier deletions are kept, because
    /// its last one may be cut off the log. A key may also be the topic alone.
    deleted_at: BTreeMap<String, i64>,
}

impl Table for DeletionTable {
    type Version = i64;
    type Entry = i64;

    fn parts(&mut self) -> (&mut i64, &mut BTreeMap<String, i64>) {
        (&mut self.version, &mut self.deleted_at)
    }
}

pub(crate) struct Deletions(TableFile<DeletionTable>);

impl Deletions {
    /// Reads the table, and forgets the deletions that are not in this part of the log: no message before them is left,
    /// or a power cut has lost them with the end of the log.
    pub(crate) fn open(path: PathBuf, log_start: u64, log_end: u64) -> io::Result<Self> {
        let forget = |table: &mut DeletionTable| {
            let before = table.deleted_at.len();
            table.deleted_at.retain(|_, at| (log_start..log_end).contains(&at.unsigned_abs()));
            let is_changed = table.deleted_at.len() < before;
            table.version += i64::from(is_changed);
            is_changed
        };
        TableFile::open(path, "table of deleted topics", forget).map(Self)
    }

    /// Writes the table in one file; see [`TableFile::finish`].
    pub(crate) fn finish(&self) {
        self.0.finish();
    }

    /// Remembers a deletion, durably.
    pub(crate) async fn add(&self, topic: &str, physical_offset: i64) -> Result<(), Refused> {
        self.0.set(&format!("{topic} {physical_offset}"), Some(physical_offset)).await
    }

    /// Forgets the deletions from this log offset on, which a slave has cut off.
    pub(crate) async fn forget_from(&self, log_offset: u64) -> Result<(), Refused> {
        self.0
            .replace(|table| table.deleted_at.retain(|_, at| at.unsigned_abs() < log_offset))
            .await
    }

    /// Whether the topic was deleted after the message at this physical offset was stored.
    pub(crate) fn is_deleted_since(&self, topic: &str, physical_offset: i64) -> bool {
        // In byte order `!` comes right after the space, and before every character of a topic's name.
        let of_topic = topic.to_owned()..format!("{topic}!");
        self.0.look().deleted_at.range(of_topic).any(|(_, at)| physical_offset < *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deletion_that_is_cut_off_leaves_the_one_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let deletions = Deletions::open(dir.path().join("deleted"), 0, 0).unwrap();
        for (topic, offset) in [("T", 100), ("T%", 140), ("T", 200)] {
            deletions.add(topic, offset).await.unwrap();
        }
        let deleted = || [50, 120].map(|offset| deletions.is_deleted_since("T", offset));
        assert_eq!(deleted(), [true, true]);
        deletions.forget_from(150).await.unwrap();
        assert_eq!(deleted(), [true, false]);
        // A power cut loses the next deletion. It stays forgotten when the log grows past its offset again.
        deletions.add("T", 200).await.unwrap();
        for log_end in [150, 250] {
            let next = Deletions::open(dir.path().join("deleted"), 0, log_end).unwrap();
            assert!(next.is_deleted_since("T", 50) && !next.is_deleted_since("T", 120));
        }
    }
}
