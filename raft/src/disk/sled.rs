//! The disk of a real replica: sled, with a write-ahead log in front of it.
//!
//! sled 0.34 writes with `pwrite` and `sync_file_range`, which flush neither the file's size and
//! extents nor the drive's cache: what `flush` has acknowledged does not survive a power cut. And a
//! flush of a single row wakes all the threads of sled's pool. So rows become durable in a separate
//! write-ahead log ([`wal`]), with one write and one `fdatasync` for each sync. They are served
//! from memory ([`overlay`]) until they are flushed into sled, thousands at a time. After each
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
mod errors;
mod leftovers;
mod overlay;
mod wal;

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use itertools::EitherOrBoth::{Both, Left, Right};
use itertools::{Itertools as _, merge_join_by};
use tokio::task::spawn_blocking;

use self::database::Sled;
pub use self::errors::DiskOpenError;
use self::errors::{open_error, panic_text};
use self::overlay::{Overlay, Tables};
use self::wal::{Wal, WalFile};
use super::mark::MarkFile;
use super::{Disk, DiskFuture, KeyRange, Row, Table, check_mark, check_value, copy_of};
use crate::blocking::run_blocking;
use crate::{lock, planted};

/// See [`SledOptions::flush_bytes`]. Small log entries take less space than this between two snapshots, so most of them
/// are purged before they reach sled. A file of the write-ahead log must be able to hold five times this size.
const FLUSH_BYTES: u64 = 12 * 1024 * 1024;
const FLUSH_BYTES_MIN: u64 = 1024 * 1024;
/// How long opening waits for the directory's lock. A process that was killed holds it until the system has cleared it
/// away, and sled's threads hold it for a moment after a disk was dropped.
const LOCK_WAIT: Duration = Duration::from_secs(2);
/// Changes stay in memory until the next sync. When they reach this size, they are written
/// immediately, without a sync.
const UNWRITTEN_BYTES_MAX: usize = 256 * 1024;

/// The file that keeps the mark.
const MARK_FILE: &str = "synced";

/// A [`Disk`] in a directory, kept by sled.
#[derive(Debug)]
pub struct SledDisk {
    rows: Arc<SledDiskRows>,
    mark: MarkFile,
}

/// How a [`SledDisk`] writes; tests leave out a synchronisation to show that it is needed.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct SledOptions {
    /// Synchronises the write-ahead log, at each sync.
    pub wal: bool,
    /// Synchronises sled's data file, before the log is written over.
    pub sled: bool,
    /// Bytes of the write-ahead log after which its rows are flushed into sled. Writers wait for sled when
    /// the log has four times as many, and the flush before is still going on.
    pub flush_bytes: u64,
}

impl SledDisk {
    /// Opens the directory, which is created if need be. `cache_bytes` bounds sled's page cache; with less than 32 MiB, rows
    /// also go into sled sooner.
    /// Blocks for as long as sled recovers, and for up to two seconds while another has the directory.
    ///
    /// # Errors
    /// When another process has it open, when it is damaged, and when the system refuses. The
    /// error says what to do; nothing is wiped.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledDisk, DiskOpenError> {
        let flush_bytes = (cache_bytes / 8 * 3).clamp(FLUSH_BYTES_MIN, FLUSH_BYTES);
        SledDisk::open_with(dir, cache_bytes, SledOptions { wal: true, sled: true, flush_bytes })
    }

    /// Like [`SledDisk::open`], but with other options. The power-cut test flushes often, and shows that it would notice
    /// a missing `fdatasync`.
    ///
    /// # Errors
    /// As [`SledDisk::open`].
    #[doc(hidden)]
    pub fn open_with(
        dir: &Path,
        cache_bytes: u64,
        options: SledOptions,
    ) -> Result<SledDisk, DiskOpenError> {
        let options = planted::sled_options(options);
        let refused = |source| DiskOpenError::Io { dir: dir.to_owned(), source };
        fs::create_dir_all(dir).map_err(refused)?;
        if !leftovers::clear(dir, LOCK_WAIT).map_err(|error| open_error(dir, error))? {
            return Err(DiskOpenError::InUse { dir: dir.to_owned() });
        }
        let mark = MarkFile::open(&dir.join(MARK_FILE)).map_err(|error| open_error(dir, error))?;
        // On a thread of its own: sled panics on some damage, and a panic must not pass for a crash
        // of the replica.
        let opening = std::thread::Builder::new().name("sled-open".to_owned()).spawn({
            let dir = dir.to_owned();
            move || {
                SledDiskRows::open(&dir, cache_bytes, options)
                    .map_err(|error| open_error(&dir, error))
            }
        });
        match opening.map_err(refused)?.join() {
            Ok(rows) => Ok(SledDisk { rows: Arc::new(rows?), mark }),
            Err(panic) => {
                let detail = panic_text(panic.as_ref());
                Err(DiskOpenError::Damaged { dir: dir.to_owned(), detail })
            }
        }
    }

    fn change(&self, table: Table, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.rows.check()?;
        let unwritten = {
            let mut overlay = lock(&self.rows.overlay);
            overlay.change(table, key, value);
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
        let flushing = lock(&self.rows.flushing).take();
        flushing.map(JoinHandle::join);
    }
}

impl Disk for SledDisk {
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        // The overlay is read first, so that a row that is flushed meanwhile is still found in sled.
        if let Some(value) = lock(&self.rows.overlay).get(table, key) {
            return Ok(value);
        }
        Ok(self.rows.sled.tree(table).get(key)?.map(|value| value.to_vec()))
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let changed = lock(&self.rows.overlay).range(table, &keys, limit);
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
            let over = lock(&self.rows.overlay).last(table, end.as_ref());
            let under = tree.range((Bound::Unbounded, end)).next_back().transpose()?;
            match (over, under) {
                (Some((key, _)), Some((other, value))) if other[..] > key[..] => {
                    return Ok(Some((other.to_vec(), value.to_vec())));
                }
                (Some((key, Some(value))), _) => return Ok(Some((key, value))),
                // Removed, though sled may have it still.
                (Some((key, None)), _) => end = Bound::Excluded(key),
                (None, under) => {
                    return Ok(under.map(|(key, value)| (key.to_vec(), value.to_vec())));
                }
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
        Box::pin(async {
            spawn_blocking(move || rows.write_out()?.sync()).await.map_err(io::Error::other)?
        })
    }

    /// Whether the next flush is due although the last one has not ended.
    fn is_behind(&self) -> bool {
        let overlay = lock(&self.rows.overlay);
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
        let in_sled = self.rows.sled.database.size_on_disk().unwrap_or(0);
        // A writer holds this lock while it waits for sled.
        in_sled + run_blocking(|| lock(&self.rows.wal).file_bytes())
    }
}

/// The tables of a [`SledDisk`], which it shares with the threads that sync and flush.
#[derive(Debug)]
struct SledDiskRows {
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
    /// Opens sled, which locks the directory, and puts the log's rows into it.
    fn open(dir: &Path, cache_bytes: u64, options: SledOptions) -> sled::Result<SledDiskRows> {
        let sled = Sled::open(dir, cache_bytes, options.sled)?;
        let (mut wal, changes) = Wal::open(dir, options.wal)?;
        sled.change_durably(Tables::from_iter(changes).changes())?;
        sync_directory(dir)?;
        wal.clear()?;
        Ok(SledDiskRows {
            sled,
            wal: Mutex::new(wal),
            overlay: Mutex::default(),
            flushed: Condvar::new(),
            flushing: Mutex::default(),
            flush_bytes: options.flush_bytes,
            failure: OnceLock::new(),
        })
    }

    fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |failure| Err(copy_of(failure)))
    }

    /// Appends all pending changes to the write-ahead log, and returns the file that the caller must sync. If the log has
    /// reached `flush_bytes`, this starts flushing its rows into sled.
    ///
    /// After a failure nothing more is written, because the log would lack the changes that failed. The check is made
    /// under the log's lock, so that it also stops a writer that was already waiting.
    fn write_out(self: &Arc<Self>) -> io::Result<WalFile> {
        let mut wal = lock(&self.wal);
        self.check()?;
        self.append(&mut wal).inspect_err(|error| {
            self.failure.set(copy_of(error)).ok();
        })
    }

    fn append(self: &Arc<Self>, wal: &mut Wal) -> io::Result<WalFile> {
        let rotates = {
            let mut overlay = lock(&self.overlay);
            while wal.bytes() >= 4 * self.flush_bytes && overlay.flushing.is_some() {
                self.check()?;
                overlay = self.flushed.wait(overlay).unwrap_or_else(PoisonError::into_inner);
            }
            let bytes = wal.stage(&mut overlay.unwritten);
            let rotates = bytes >= self.flush_bytes && overlay.flushing.is_none();
            if rotates {
                overlay.rotate();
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
            drop(lock(&rows.overlay));
            rows.flushed.notify_all();
        };
        let thread = std::thread::Builder::new().name("sled-flush".to_owned()).spawn(flush)?;
        // The flush before has ended, or this one would not have begun.
        lock(&self.flushing).replace(thread).map(JoinHandle::join);
        Ok(())
    }

    /// Moves the rows of the former generation into sled.
    fn flush(&self) -> io::Result<()> {
        let Some(tables) = lock(&self.overlay).flushing.clone() else { return Ok(()) };
        self.sled.change_durably(tables.changes())?;
        lock(&self.overlay).flushing = None;
        Ok(())
    }
}

/// Synchronises every file in `dir`, `dir` itself, and the directory that names it: without that a
/// power cut can take a new database away as a whole, however well its rows were synchronised.
fn sync_directory(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            for inner in fs::read_dir(&path)? {
                File::open(inner?.path())?.sync_all()?;
            }
        }
        File::open(path)?.sync_all()?;
    }
    let dir = dir.canonicalize()?;
    File::open(&dir)?.sync_all()?;
    dir.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests;
