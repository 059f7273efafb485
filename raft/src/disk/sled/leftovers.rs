//! What sled leaves behind when a full disk or the end of the process interrupts its opening.
//!
//! sled writes a snapshot of its page table to `snap.N.generating`, synchronises it, and gives it its
//! name, `snap.N`. One that never came so far is of no use to anybody, but the next opening would take
//! it for the latest of all, and its missing end for damage. Its settings in `conf`, which it
//! writes before there is any data, are not whole at once either.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};

const DATA_FILE: &str = "db";
const SETTINGS_FILE: &str = "conf";
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Clears such leftovers away once nobody else has the directory open. `false` means that somebody still has after
/// `wait`.
pub(super) fn clear(dir: &Path, wait: Duration) -> io::Result<bool> {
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
    // Closing would not do: a child that another thread is starting shares the file, and so the lock, for a moment.
    flock(&data, FlockOperation::Unlock)?;
    Ok(true)
}

/// Takes the lock that sled will take, if it can be had.
fn lock(data: &File) -> io::Result<bool> {
    match flock(data, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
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
        assert!(!clear(dir.path(), Duration::ZERO).expect("nothing to say"));
        assert_eq!(names(dir.path()).len(), 5, "another process has it open");
        drop(other);
        assert!(clear(dir.path(), Duration::from_secs(10)).expect("cleared"));
        assert_eq!(names(dir.path()), ["conf", "db", "snap.0A", "wal-0"]);
    }

    #[test]
    fn settings_without_data_are_cleared_away() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert!(clear(dir.path(), Duration::ZERO).expect("there is nothing"));
        fs::write(dir.path().join("conf"), "cut sh").expect("written");
        assert!(clear(dir.path(), Duration::ZERO).expect("cleared"));
        assert_eq!(names(dir.path()), [""; 0]);
    }
}
