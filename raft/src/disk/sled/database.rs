//! sled's own part of the disk: its trees, and how changes become durable in them.

use std::fs::File;
use std::io;
use std::path::Path;

use super::ChangedRows;
use super::open::DATA_FILE;
use crate::disk::{Table, VALUE_BYTES_MAX};

/// The unit in which sled writes. A page larger than a quarter of a segment would go into a separate file. sled never
/// syncs such a file, and if writing it fails, sled's log waits for ever. A leaf splits above 16 rows, and merges with
/// siblings of at most 3 rows. So it is enough that 24 of the largest rows stay below a quarter of a segment.
const SEGMENT_BYTES: usize = 2 * 1024 * 1024;
const _: () = assert!(24 * (VALUE_BYTES_MAX + 256) < SEGMENT_BYTES / 4);

/// This many rows go into sled between two syncs, or this many bytes of them. sled writes several times as much, because it
/// copies the pages around them: see [`Sled::change_durably`].
const STEP_ROWS: usize = 128;
const STEP_BYTES: usize = SEGMENT_BYTES / 16;

#[derive(Debug)]
pub(super) struct Sled {
    pub(super) database: sled::Db,
    /// The tables, by their numbers.
    trees: [sled::Tree; Table::ALL.len()],
    /// sled's data file, opened a second time for `fdatasync`. It is `None` in the tests that show what
    /// happens without that sync.
    data: Option<File>,
}

impl Sled {
    /// Opens sled, which locks the directory.
    pub(super) fn open(dir: &Path, cache_bytes: u64, fdatasync: bool) -> sled::Result<Sled> {
        // Opening may write, so the thread is pinned for the same reason as in `Sled::change_durably`.
        let _pinned = sled::pin();
        let database = sled::Config::new()
            .path(dir)
            // sled panics with a smaller cache.
            .cache_capacity(cache_bytes.max(256))
            .mode(sled::Mode::HighThroughput)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None)
            .open()?;
        let tree = |name| database.open_tree(name);
        let trees = [tree("log")?, tree("meta")?, tree("chunk")?];
        let data = fdatasync.then_some(File::open(dir.join(DATA_FILE))?);
        let sled = Sled { database, trees, data };
        sled.sync()?;
        Ok(sled)
    }

    pub(super) fn tree(&self, table: Table) -> &sled::Tree {
        &self.trees[table as usize]
    }

    pub(super) fn change(
        &self,
        table: Table,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> sled::Result<()> {
        match value {
            Some(value) => self.tree(table).insert(key, value)?,
            None => self.tree(table).remove(key)?,
        };
        Ok(())
    }

    /// Changes rows, and returns when all are durable.
    ///
    /// sled treats what it has written as durable, but until the next `fdatasync` a power cut can undo any part of it.
    /// Two things must not happen before that sync:
    /// - sled reuses a segment whose data it has moved: both copies could be lost. sled frees no
    ///   segment while an earlier pin is held. So this thread holds one from the first change to the sync.
    /// - A new segment says that the previous one is complete: after a power cut sled would believe that, and read data
    ///   that was lost. So each step between two syncs is so small that sled begins one new segment at most.
    pub(super) fn change_durably(&self, changes: &ChangedRows) -> sled::Result<()> {
        // Most log entries are purged before they reach sled. Their removals are skipped: they would cause useless syncs.
        let changes = changes.iter().filter(|((table, key), value)| {
            value.is_some() || self.tree(*table).contains_key(key).unwrap_or(true)
        });
        let mut changes = changes.peekable();
        loop {
            let _pinned = sled::pin();
            let (mut rows, mut bytes) = (0, 0);
            while rows < STEP_ROWS
                && bytes < STEP_BYTES
                && let Some(((table, key), value)) = changes.next()
            {
                self.change(*table, key, value.as_deref())?;
                rows += 1;
                bytes += key.len() + value.as_ref().map_or(0, Vec::len);
            }
            self.sync()?;
            if changes.peek().is_none() {
                return Ok(());
            }
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.database.flush()?;
        self.data.as_ref().map_or(Ok(()), File::sync_data)
    }
}
