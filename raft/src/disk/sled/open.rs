//! Opens a data directory, or says why that is not possible and what to do then.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::{ChangedRows, MarkFile, Sled, SledDisk, SledDiskRows, Wal, sync_and_evict, wal};
use crate::disk::{ADVICE_IF_DAMAGED, invalid_data};
use crate::planted;

/// See [`SledOptions::flush_bytes`]. Small log entries take less space than this between two snapshots, so most of them
/// are purged before they reach sled. A file of the write-ahead log must be able to hold five times this size.
const FLUSH_BYTES: u64 = 12 * 1024 * 1024;
const FLUSH_BYTES_MIN: u64 = 1024 * 1024;
/// How long opening waits for the directory's lock. A killed process holds the lock until the kernel has cleaned up
/// after it, and sled's threads hold the lock for a moment after a disk was dropped.
pub(super) const LOCK_WAIT: Duration = Duration::from_secs(2);
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

const MARK_FILE: &str = "synced";
pub(super) const DATA_FILE: &str = "db";
const SETTINGS_FILE: &str = "conf";
/// sled keeps each large value in a numbered file of this directory.
const BLOBS_DIRECTORY: &str = "blobs";
/// How many hexadecimal digits follow `snap.` in the name of a snapshot of sled's page table.
const SNAP_DIGITS: usize = 16;

/// How a [`SledDisk`] writes; tests leave out a synchronisation to show that it is needed.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct SledOptions {
    /// Synchronises the write-ahead log, at each sync.
    pub wal: bool,
    /// Synchronises sled's data file, before the log is written over.
    pub sled: bool,
    /// Bytes of the write-ahead log after which its rows are flushed into sled. Writers wait for sled when
    /// the log has four times as many bytes, and the previous flush is still running.
    pub flush_bytes: u64,
}

impl SledDisk {
    /// Opens the directory, which is created if need be. `cache_bytes` bounds sled's page cache; with less than 32 MiB, rows
    /// also go into sled sooner.
    /// Blocks for as long as sled recovers, and for up to two seconds while the directory is locked.
    ///
    /// # Errors
    /// When another process has the directory open, when it is damaged, and after an I/O error. The
    /// error says what to do.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledDisk, DiskOpenError> {
        let flush_bytes = (cache_bytes / 8 * 3).clamp(FLUSH_BYTES_MIN, FLUSH_BYTES);
        SledDisk::open_with(dir, cache_bytes, SledOptions { wal: true, sled: true, flush_bytes })
    }

    /// The files that an open disk in this directory keeps writing to, and never removes.
    pub fn files(dir: &Path) -> Vec<PathBuf> {
        [MARK_FILE, DATA_FILE].iter().chain(&wal::FILES).map(|name| dir.join(name)).collect()
    }

    /// All that belongs to the disk in this directory, each directory before its files. Other entries, such as
    /// `lost+found` or an editor's files, are left out.
    ///
    /// # Errors
    /// A directory cannot be read, or has a file that sled would mistake for its snapshot.
    pub fn contents(dir: &Path) -> io::Result<Vec<PathBuf>> {
        let is_number =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let (known, mut contents) = (Self::files(dir), Vec::new());
        for entry in fs_err::read_dir(dir)? {
            let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
            match name.to_string_lossy().strip_prefix("snap.") {
                Some(number) if is_number(number) && number.len() == SNAP_DIGITS => {
                    contents.push(path)
                }
                Some(rest) if rest.ends_with(".generating") => {}
                Some(_) => {
                    let why = "would be mistaken for a file of the database: move it elsewhere";
                    return Err(io::Error::other(format!("{} {why}", path.display())));
                }
                None if name == BLOBS_DIRECTORY => {
                    let blobs: Vec<_> = fs_err::read_dir(&path)?.collect::<io::Result<_>>()?;
                    let blobs =
                        blobs.iter().filter(|blob| is_number(&blob.file_name().to_string_lossy()));
                    contents.push(path);
                    contents.extend(blobs.map(fs_err::DirEntry::path));
                }
                None if name == SETTINGS_FILE || known.contains(&path) => contents.push(path),
                None => {}
            }
        }
        Ok(contents)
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
        check_files(dir).map_err(|error| open_error(dir, error))?;
        if !clear_leftovers(dir, LOCK_WAIT).map_err(|error| open_error(dir, error))? {
            return Err(DiskOpenError::InUse { dir: dir.to_owned() });
        }
        let mark = MarkFile::open(&dir.join(MARK_FILE)).map_err(|error| open_error(dir, error))?;
        // sled is opened on a separate thread, because it panics on some damaged data. Such a panic must be
        // reported as damage, not as a crash of the replica.
        let opening = std::thread::Builder::new().name("sled-open".to_owned()).spawn({
            let dir = dir.to_owned();
            move || SledDiskRows::open(&dir, cache_bytes, options)
        });
        let opened = opening.map_err(refused)?.join().map_err(|panic| DiskOpenError::Damaged {
            dir: dir.to_owned(),
            detail: panic_text(panic.as_ref()),
        })?;
        Ok(SledDisk { rows: Arc::new(opened.map_err(|error| open_error(dir, error))?), mark })
    }
}

impl SledDiskRows {
    /// Opens sled, which locks the directory, and puts the log's rows into it.
    fn open(dir: &Path, cache_bytes: u64, options: SledOptions) -> sled::Result<SledDiskRows> {
        let sled = Sled::open(dir, cache_bytes, options.sled)?;
        let (wal, changes) = Wal::open(dir, options.wal)?;
        // A later change of a row replaces an earlier one.
        let mut rows = ChangedRows::new();
        rows.extend(changes.into_iter().map(|(table, key, value)| ((table, key), value)));
        sled.change_durably(&rows)?;
        sync_directory(dir)?;
        Ok(SledDiskRows {
            dir: dir.to_owned(),
            sled,
            wal: Mutex::new(wal),
            overlay: Mutex::default(),
            flushed: Condvar::new(),
            flushing: Mutex::default(),
            flush_bytes: options.flush_bytes,
            failure: OnceLock::new(),
        })
    }
}

/// Fails with the file's name if one of the disk's files cannot be used, because sled's errors name none.
fn check_files(dir: &Path) -> io::Result<()> {
    let (known, contents) = (SledDisk::files(dir), SledDisk::contents(dir)?);
    for path in &contents {
        let opened = fs_err::OpenOptions::new().read(true).write(known.contains(path)).open(path);
        // Another process may have the directory open, and remove files. It never removes a link, so a broken link is a fault.
        if found(opened)?.is_none() && path.is_symlink() {
            let why = "is a link to a file that does not exist: is its volume mounted?";
            return Err(io::Error::other(format!("{} {why}", path.display())));
        }
    }
    let is_snap = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == "snap");
    if contents.iter().any(is_snap) && !dir.join(DATA_FILE).exists() {
        return Err(invalid_data(
            "the file db is missing. If it was only moved, put it back and start again",
        ));
    }
    Ok(())
}

/// Syncs the disk's files in `dir`, `dir` itself, and the directories above it on its file system. Any of them may be new,
/// and a power cut could then take the whole database away.
fn sync_directory(dir: &Path) -> io::Result<()> {
    for path in SledDisk::contents(dir)?.iter().rev() {
        File::open(path)?.sync_all()?;
    }
    let device = dir.metadata()?.dev();
    for above in dir.canonicalize()?.ancestors() {
        match File::open(above) {
            // This process cannot have created an unreadable directory or its parents, so they need no sync.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            Ok(opened) if opened.metadata()?.dev() != device => break,
            opened => opened?.sync_all()?,
        }
    }
    Ok(())
}

/// Why a data directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DiskOpenError {
    /// Another process has it open.
    #[error(
        "the data directory {} is in use by another process; stop that process first, or give \
         this one a directory of its own with --data-dir",
        dir.display()
    )]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// What is in it cannot be read as a database.
    #[error(
        "the data directory {} cannot be opened: {detail}. If you cannot repair it, replace this replica. {ADVICE_IF_DAMAGED}",
        dir.display()
    )]
    Damaged {
        /// The data directory.
        dir: PathBuf,
        /// What the database said.
        detail: String,
    },
    /// The operating system refused.
    #[error("the data directory {} cannot be opened: {source}", dir.display())]
    Io {
        /// The data directory.
        dir: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

fn open_error(dir: &Path, error: impl Into<sled::Error>) -> DiskOpenError {
    let dir = dir.to_owned();
    match error.into() {
        sled::Error::Io(source) if source.to_string().contains("could not acquire lock") => {
            DiskOpenError::InUse { dir }
        }
        sled::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
            DiskOpenError::Damaged { dir, detail: source.to_string() }
        }
        sled::Error::Io(source) => DiskOpenError::Io { dir, source },
        // sled's own text names no file, and an offset that means nothing to an operator.
        sled::Error::Corruption { .. } => {
            let detail =
                "one of the files db, conf and snap.* has a wrong checksum or is truncated";
            DiskOpenError::Damaged { dir, detail: detail.to_owned() }
        }
        error => DiskOpenError::Damaged { dir, detail: error.to_string() },
    }
}

pub(super) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let text = panic.downcast_ref::<&str>().copied().or(formatted);
    format!("sled panicked: {}", text.unwrap_or("without a message").replace('\n', " "))
}

/// Removes what sled leaves behind when a full disk or the end of the process interrupts its opening. It also reads
/// sled's file anew from the disk. Returns `false` if somebody else still has the directory open after `wait`.
///
/// sled writes a snapshot of its page table to `snap.N.generating`, syncs it, and renames it to `snap.N`. The next
/// opening would take an unfinished one for the latest snapshot, and its missing end for damage. The settings in
/// `conf`, which sled writes before there is any data, can be unfinished too.
fn clear_leftovers(dir: &Path, wait: Duration) -> io::Result<bool> {
    let Some(data) = found(OpenOptions::new().read(true).write(true).open(dir.join(DATA_FILE)))?
    else {
        found(fs::remove_file(dir.join(SETTINGS_FILE)))?;
        return Ok(true);
    };
    let deadline = Instant::now() + wait;
    while !lock(&data)? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            tracing::info!(file = %entry.path().display(), "removed what an earlier start left behind");
            fs::remove_file(entry.path())?;
        }
    }
    sync_and_evict(&data)?;
    // sled mistakes a failed read for a torn write, and erases what follows. So the file is read into the page cache first.
    io::copy(&mut &data, &mut io::sink())?;
    // Closing is not enough: a child process that another thread is starting shares the file and its lock for a moment.
    data.unlock()?;
    Ok(true)
}

/// Tries to take sled's file lock, without waiting.
fn lock(data: &File) -> io::Result<bool> {
    match data.try_lock() {
        Ok(()) => Ok(true),
        Err(fs::TryLockError::WouldBlock) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn found<T>(done: io::Result<T>) -> io::Result<Option<T>> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        done => done.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<std::ffi::OsString> {
        let entries = fs::read_dir(dir).expect("readable");
        itertools::sorted(entries.map(|entry| entry.expect("readable").file_name())).collect()
    }

    #[test]
    fn only_what_nobody_uses_is_cleared_away() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for name in ["conf", "db", "snap.0A", "snap.0B.generating", "wal-0"] {
            fs::write(dir.path().join(name), "x").expect("written");
        }
        let other = File::open(dir.path().join("db")).expect("it is there");
        assert!(lock(&other).expect("free"));
        assert!(!clear_leftovers(dir.path(), Duration::ZERO).expect("nothing to say"));
        assert_eq!(names(dir.path()).len(), 5, "another process has it open");
        drop(other);
        assert!(clear_leftovers(dir.path(), Duration::from_secs(10)).expect("cleared"));
        assert_eq!(names(dir.path()), ["conf", "db", "snap.0A", "wal-0"]);
    }

    #[test]
    fn stray_files_are_ignored_or_named() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let open =
            || SledDisk::open(dir.path(), 1 << 20).map(drop).map_err(|error| error.to_string());
        open().expect("a new disk");
        for name in [".#conf", "blobs/.#1"] {
            std::os::unix::fs::symlink("nowhere", dir.path().join(name)).expect("a link");
        }
        open().expect("they are ignored");
        fs::write(dir.path().join("snap.bad"), "old").expect("written");
        assert!(open().expect_err("sled would read it").contains("/snap.bad would be mistaken"));
        fs::remove_file(dir.path().join("snap.bad")).expect("it was left alone");
        fs::remove_file(dir.path().join("wal-0")).expect("it is there");
        std::os::unix::fs::symlink("no/where", dir.path().join("wal-0")).expect("a link");
        assert!(open().expect_err("it leads nowhere").contains("/wal-0"));
        fs::remove_file(dir.path().join("wal-0")).expect("it is there");
        fs::create_dir(dir.path().join("wal-0")).expect("created");
        assert!(open().expect_err("it cannot be written").contains("/wal-0"));
    }

    #[test]
    fn a_missing_data_file_is_named_and_not_created() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = ["conf", "snap.0000000000000108"];
        files.iter().for_each(|name| fs::write(dir.path().join(name), "x").expect("written"));
        let error = SledDisk::open(dir.path(), 1 << 20).expect_err("it is incomplete");
        assert!(error.to_string().contains("the file db is missing"), "{error}");
        assert_eq!(names(dir.path()), files);
    }

    #[test]
    fn settings_without_data_are_cleared_away() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert!(clear_leftovers(dir.path(), Duration::ZERO).expect("there is nothing"));
        fs::write(dir.path().join("conf"), "cut sh").expect("written");
        assert!(clear_leftovers(dir.path(), Duration::ZERO).expect("cleared"));
        assert_eq!(names(dir.path()), [""; 0]);
    }
}
