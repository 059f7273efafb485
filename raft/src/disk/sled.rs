//! The disk of a real replica: sled, with a write-ahead log in front of it.
//!
//! sled 0.34 writes with `pwrite` and `sync_file_range`, which flush neither the file's size and
//! extents nor the drive's cache: what `flush` has acknowledged does not survive a power cut. And a
//! flush of a single row wakes all the threads of sled's pool. So rows become durable in a separate
//! write-ahead log ([`wal`]), with one write and one `fdatasync` for each sync. They are served
//! from memory ([`Overlay`]) until they are flushed into sled, thousands at a time. After each
//! flush, sled's data file gets an `fdatasync` through a second descriptor, which syncs all writes
//! to that file. Opening replays the log into sled.
//!
//! The mark, which records what was synced, is kept in a separate file, `synced`. It reveals lost
//! data: sled and the write-ahead log both treat damage near the end of a file as a torn write, and
//! discard that part.
//!
//! Rows go into sled by plain inserts only. Batches and transactions take a lock that `flush` holds
//! during its disk access, and that all databases of a process share.

mod database;
mod open;
mod wal;

use std::collections::BTreeMap;
use std::io;
use std::iter::once;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use itertools::EitherOrBoth::{self, Both, Left, Right};
use itertools::{Itertools as _, merge_join_by};
use parking_lot::{Condvar, Mutex};
use tokio::task::spawn_blocking;

use self::database::Sled;
use self::open::panic_text;
pub use self::open::{DiskOpenError, SledOptions};
use self::wal::Wal;
use super::mark::MarkFile;
use super::{Disk, DiskFuture, KeyRange, Row, Table, check_mark, check_value, copy_of};
use crate::blocking::run_blocking;

/// Changes stay in memory until the next sync. When they reach this size, they are written
/// immediately, without a sync.
const UNWRITTEN_BYTES_MAX: usize = 256 * 1024;

/// A [`Disk`] in a directory, kept by sled.
#[derive(Debug)]
pub struct SledDisk {
    rows: Arc<SledDiskRows>,
    mark: MarkFile,
}

impl SledDisk {
    fn change(&self, table: Table, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.rows.check()?;
        let unwritten = {
            let mut overlay = self.rows.overlay.lock();
            overlay.current_bytes += wal::add(&mut overlay.unwritten, table, key, value);
            overlay.current.insert((table, key.to_vec()), value.map(<[u8]>::to_vec));
            overlay.unwritten.len()
        };
        // Removals and `Meta` records never start this write, which may wait for sled. They are
        // small, and their callers hold locks that others need.
        if unwritten >= UNWRITTEN_BYTES_MAX && value.is_some() && table != Table::Meta {
            run_blocking(|| self.rows.write_out())?;
        }
        Ok(())
    }
}

impl Drop for SledDisk {
    fn drop(&mut self) {
        // This waits for a running flush, which would otherwise keep the directory locked.
        let flushing = self.rows.flushing.lock().take();
        flushing.map(JoinHandle::join);
    }
}

impl Disk for SledDisk {
    fn finish_recovery(&self) -> io::Result<()> {
        self.rows.wal.lock().clear_replayed()
    }

    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let row = (table, key.to_vec());
        // The overlay is read first, so that a row that is flushed meanwhile is still found in sled.
        if let Some(value) = self.rows.overlay.lock().generations().find_map(|rows| rows.get(&row))
        {
            return Ok(value.clone());
        }
        Ok(self.rows.sled.tree(table).get(key)?.map(|value| value.to_vec()))
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let changed = self.rows.overlay.lock().range(table, &keys, limit);
        let stored = self.rows.sled.tree(table).range(keys);
        Ok(stored.process_results(|stored| {
            let rows = merge_join_by(changed, stored, |(key, _), (other, _)| key[..].cmp(other));
            let rows = rows.filter_map(|row| match row {
                Left((key, value)) | Both((key, value), _) => Some((key, value?)),
                Right((key, value)) => Some((key.to_vec(), value.to_vec())),
            });
            rows.take(limit).collect()
        })?)
    }

    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        let tree = self.rows.sled.tree(table);
        let mut end = Bound::Included(key.to_vec());
        loop {
            let changed = self.rows.overlay.lock().last(table, end.clone());
            let stored = tree.range((Bound::Unbounded, end)).next_back().transpose()?;
            let stored_key = stored.as_ref().map(|(key, _)| &key[..]);
            match changed.filter(|(key, _)| Some(&key[..]) >= stored_key) {
                Some((key, Some(value))) => return Ok(Some((key, value))),
                // The row was removed, although sled may still have it.
                Some((key, None)) => end = Bound::Excluded(key),
                None => return Ok(stored.map(|(key, value)| (key.to_vec(), value.to_vec()))),
            }
        }
    }

    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        check_value(value)?;
        self.change(table, key, Some(value))
    }

    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()> {
        self.change(table, key, None)
    }

    fn sync(&self) -> DiskFuture<()> {
        let rows = Arc::clone(&self.rows);
        let sync = move || rows.write_out()?.sync();
        Box::pin(async { spawn_blocking(sync).await.map_err(io::Error::other)? })
    }

    /// Whether the next flush is due although the last one has not ended.
    fn is_behind(&self) -> bool {
        let overlay = self.rows.overlay.lock();
        overlay.flushing.is_some() && overlay.current_bytes >= self.rows.flush_bytes
    }

    fn mark(&self) -> Option<Vec<u8>> {
        self.mark.get()
    }

    fn put_mark(&self, mark: &[u8]) -> io::Result<()> {
        check_mark(mark)?;
        self.mark.put(mark)
    }

    fn sync_mark(&self) -> DiskFuture<()> {
        let file = Arc::clone(&self.mark.file);
        Box::pin(async {
            spawn_blocking(move || file.sync_data()).await.map_err(io::Error::other)?
        })
    }

    fn size_bytes(&self) -> u64 {
        // Nothing is decided by this number, so a failed read counts as zero.
        self.rows.sled.database.size_on_disk().unwrap_or(0) + wal::file_bytes(&self.rows.dir)
    }
}

/// The tables of a [`SledDisk`], which it shares with the threads that sync and flush.
#[derive(Debug)]
struct SledDiskRows {
    dir: std::path::PathBuf,
    sled: Sled,
    /// Code that needs both locks takes this one before `overlay`.
    wal: Mutex<Wal>,
    overlay: Mutex<Overlay>,
    /// Notified when a flush has ended.
    flushed: Condvar,
    flushing: Mutex<Option<JoinHandle<()>>>,
    flush_bytes: u64,
    /// Why rows could not be written or flushed.
    failure: OnceLock<io::Error>,
}

impl SledDiskRows {
    fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |failure| Err(copy_of(failure)))
    }

    /// Appends all pending changes to the write-ahead log, and returns the file that the caller must sync. If the log has
    /// reached `flush_bytes`, this starts flushing its rows into sled.
    ///
    /// After a failure nothing more is written, because the log would lack the changes that failed. The check is made
    /// under the log's lock, so that it also stops a writer that was already waiting.
    fn write_out(self: &Arc<Self>) -> io::Result<wal::WalFile> {
        let mut wal = self.wal.lock();
        self.check()?;
        self.append(&mut wal).inspect_err(|error| {
            self.failure.set(copy_of(error)).ok();
        })
    }

    fn append(self: &Arc<Self>, wal: &mut Wal) -> io::Result<wal::WalFile> {
        let rotates = {
            let mut overlay = self.overlay.lock();
            while wal.bytes() >= 4 * self.flush_bytes && overlay.flushing.is_some() {
                self.check()?;
                self.flushed.wait(&mut overlay);
            }
            let bytes = wal.stage(&mut overlay.unwritten);
            let rotates = bytes >= self.flush_bytes && overlay.flushing.is_none();
            if rotates {
                overlay.flushing = Some(Arc::new(std::mem::take(&mut overlay.current)));
                overlay.current_bytes = 0;
            }
            rotates
        };
        wal.append()?;
        let file = wal.file();
        if rotates {
            // First the log must be durable, because sled changes the order of writes.
            wal.rotate()?;
            self.begin_flush()?;
        }
        Ok(file)
    }

    fn begin_flush(self: &Arc<Self>) -> io::Result<()> {
        let rows = Arc::clone(self);
        let flush = move || {
            let flushed = catch_unwind(AssertUnwindSafe(|| rows.flush()))
                .unwrap_or_else(|panic| Err(io::Error::other(panic_text(panic.as_ref()))));
            if let Err(error) = flushed {
                let text = format!("rows could not be moved into sled: {error}");
                rows.failure.set(io::Error::new(error.kind(), text)).ok();
            }
            // Taking the lock prevents a lost wake-up: each writer that saw the flush in progress is waiting by then.
            drop(rows.overlay.lock());
            rows.flushed.notify_all();
        };
        let thread = std::thread::Builder::new().name("sled-flush".to_owned()).spawn(flush)?;
        // The previous flush has ended, so this join returns at once.
        self.flushing.lock().replace(thread).map(JoinHandle::join);
        Ok(())
    }

    /// Moves the rows of the former generation into sled.
    fn flush(&self) -> io::Result<()> {
        let Some(rows) = self.overlay.lock().flushing.clone() else { return Ok(()) };
        self.sled.change_durably(&rows)?;
        self.overlay.lock().flushing = None;
        Ok(())
    }
}

/// Makes the next reads of a file show what is durable. After a failed sync, Linux may keep pages that the disk lacks,
/// and later syncs succeed without writing them. A restarted replica must not take those pages for stored data.
fn sync_and_evict(file: &std::fs::File) -> io::Result<()> {
    file.sync_data()?;
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

/// The last change of each row, by table and key. `None` means that the row was removed.
type ChangedRows = BTreeMap<(Table, Vec<u8>), Option<Vec<u8>>>;

/// The key of a row, and its value unless it was removed.
type ChangedRow = (Vec<u8>, Option<Vec<u8>>);

/// The changes that sled does not have yet. They hide sled's rows with the same keys.
#[derive(Debug, Default)]
struct Overlay {
    /// The rows of the write-ahead log's current generation.
    current: ChangedRows,
    /// Their bytes in the write-ahead log.
    current_bytes: u64,
    /// The rows of the previous generation, while they are flushed into sled.
    flushing: Option<Arc<ChangedRows>>,
    /// Changes that are not in the write-ahead log yet, encoded for it.
    unwritten: Vec<u8>,
}

impl Overlay {
    /// The rows of both generations, the newer one first.
    fn generations(&self) -> impl Iterator<Item = &ChangedRows> {
        once(&self.current).chain(self.flushing.as_deref())
    }

    /// Up to `limit` rows of `keys`, in order, and the removed ones among them.
    fn range(&self, table: Table, keys: &KeyRange, limit: usize) -> Vec<ChangedRow> {
        let keys = (table, keys.start().clone())..=(table, keys.end().clone());
        let newer = self.current.range(keys.clone());
        let older = self.flushing.iter().flat_map(|older| older.range(keys.clone()));
        let mut rows = merge_join_by(newer, older, |(key, _), (other, _)| key.cmp(other));
        let (mut found, mut present) = (Vec::new(), 0);
        while present < limit
            && let Some(((_, key), value)) = rows.next().map(EitherOrBoth::into_left)
        {
            present += usize::from(value.is_some());
            found.push((key.clone(), value.clone()));
        }
        found
    }

    /// The last row here whose key is within `end`, removed or not.
    fn last(&self, table: Table, end: Bound<Vec<u8>>) -> Option<ChangedRow> {
        let keys = (Bound::Included((table, Vec::new())), end.map(|key| (table, key)));
        let last_rows = self.generations().filter_map(|rows| rows.range(keys.clone()).next_back());
        let last = last_rows.reduce(|newer, older| if older.0 > newer.0 { older } else { newer });
        last.map(|((_, key), value)| (key.clone(), value.clone()))
    }
}

#[cfg(test)]
mod tests;
