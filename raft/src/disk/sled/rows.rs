//! A changed row is written to the write-ahead log at the next sync, and later to sled together with thousands of others.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;

use super::SledOptions;
use super::database::Sled;
use super::errors::{DiskOpenError, open_error, panic_text, refused_or_damaged};
use super::overlay::{Overlay, Tables};
use super::wal::{Wal, WalFile};
use crate::lock;

/// The tables of a [`SledDisk`](super::SledDisk).
#[derive(Debug)]
pub(super) struct SledDiskRows {
    pub(super) sled: Sled,
    /// Code that needs both locks takes this one before `overlay`.
    pub(super) wal: Mutex<Wal>,
    pub(super) overlay: Mutex<Overlay>,
    /// Notified when a flush has ended.
    flushed: Condvar,
    pub(super) flushing: Mutex<Option<JoinHandle<()>>>,
    flush_bytes: u64,
    /// Why rows could not be written or flushed.
    failure: OnceLock<(io::ErrorKind, String)>,
}

impl SledDiskRows {
    /// Opens sled, which locks the directory, and puts the log's rows into it.
    pub(super) fn open(
        config: &sled::Config,
        dir: &Path,
        options: SledOptions,
    ) -> Result<SledDiskRows, DiskOpenError> {
        let refused = |error| refused_or_damaged(dir, error);
        let failed = |error| open_error(dir, error);
        // Opening may write, so the thread is pinned for the same reason as in `Sled::change_durably`.
        let pinned = sled::pin();
        let database = config.open().map_err(failed)?;
        let sled = Sled {
            log: database.open_tree("log").map_err(failed)?,
            meta: database.open_tree("meta").map_err(failed)?,
            chunk: database.open_tree("chunk").map_err(failed)?,
            data: Some(File::open(dir.join("db")).map_err(refused)?).filter(|_| options.sled),
            database,
        };
        sled.sync().map_err(refused)?;
        drop(pinned);
        let (mut wal, changes) = Wal::open(dir, options.wal).map_err(refused)?;
        sled.change_durably(Tables::from_iter(changes).changes()).map_err(failed)?;
        sync_directory(dir).map_err(refused)?;
        wal.clear().map_err(refused)?;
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

    pub(super) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            None => Ok(()),
            Some((kind, text)) => Err(io::Error::new(*kind, text.clone())),
        }
    }

    /// Whether the next flush is due although the last one has not ended.
    pub(super) fn is_behind(&self) -> bool {
        let overlay = lock(&self.overlay);
        overlay.flushing.is_some() && overlay.current_bytes >= self.flush_bytes
    }

    /// Appends all pending changes to the write-ahead log, and returns the file that the caller must sync. If the log has
    /// reached `flush_bytes`, this starts flushing its rows into sled.
    ///
    /// After a failure nothing more is written, because the log would lack the changes that failed. The check is made
    /// under the log's lock, so that it also stops a writer that was already waiting.
    pub(super) fn write_out(this: &Arc<SledDiskRows>) -> io::Result<WalFile> {
        let mut wal = lock(&this.wal);
        this.check()?;
        SledDiskRows::append(this, &mut wal).inspect_err(|error| {
            this.failure.set((error.kind(), error.to_string())).ok();
        })
    }

    fn append(this: &Arc<SledDiskRows>, wal: &mut Wal) -> io::Result<WalFile> {
        let rotates = {
            let mut overlay = lock(&this.overlay);
            while wal.bytes() >= 4 * this.flush_bytes && overlay.flushing.is_some() {
                this.check()?;
                overlay = this.flushed.wait(overlay).unwrap_or_else(PoisonError::into_inner);
            }
            let bytes = wal.stage(&mut overlay.unwritten);
            let rotates = bytes >= this.flush_bytes && overlay.flushing.is_none();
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
            SledDiskRows::begin_flush(this)?;
        }
        Ok(file)
    }

    fn begin_flush(this: &Arc<SledDiskRows>) -> io::Result<()> {
        let rows = Arc::clone(this);
        let flush = move || {
            let flushed = catch_unwind(AssertUnwindSafe(|| rows.flush())).unwrap_or_else(|panic| {
                Err(io::Error::other(format!("sled panicked: {}", panic_text(panic.as_ref()))))
            });
            if let Err(error) = flushed {
                let text = format!("rows could not be moved into sled: {error}");
                rows.failure.set((error.kind(), text)).ok();
            }
            // Taking the lock prevents a lost wake-up: each writer that saw the flush in progress is waiting by then.
            drop(lock(&rows.overlay));
            rows.flushed.notify_all();
        };
        let thread = std::thread::Builder::new().name("sled-flush".to_owned()).spawn(flush)?;
        // The flush before has ended, or this one would not have begun.
        lock(&this.flushing).replace(thread).map(JoinHandle::join);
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
    match dir.parent() {
        Some(parent) => File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}
