//! A file with the id of the process that runs with it. That process keeps the file locked, so whoever
//! reads the file never takes another process for this one.

use std::fs::{File, OpenOptions, TryLockError, read_to_string};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use crate::failure::{Failure, about_option};

/// How often `stop_holder` checks whether the process has ended.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// A longer file is no pid file.
const PID_BYTES_MAX: usize = 16;

/// Writes this process's id into the file, which is locked until it is dropped.
pub(crate) fn take(path: &Path) -> Result<File, Failure> {
    let taken = take_if_free(path).and_then(|file| {
        file.ok_or_else(|| io::Error::other("the process in it is still running"))
    });
    taken.map_err(|why| about_option("pid-file", path.display(), why))
}

/// Like [`take`]. `None` means that another process has the file.
pub(crate) fn take_if_free(path: &Path) -> io::Result<Option<File>> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(None),
        locked => locked?,
    }
    // After a power cut the file may hold NUL bytes.
    let is_of_pid = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_whitespace() || *byte == 0;
    let mut former = [0; PID_BYTES_MAX + 1];
    if file.read_at(&mut former, 0)? > PID_BYTES_MAX || !former.iter().all(is_of_pid) {
        let why = "this file holds something other than a process id, and is left as it is: name another one";
        return Err(io::Error::other(why));
    }
    file.set_len(0)?;
    writeln!(file, "{}", std::process::id())?;
    Ok(Some(file))
}

/// Stops the process that has the file, if one runs: SIGTERM, and SIGKILL after `grace`.
pub(crate) async fn stop_holder(path: &Path, grace: Duration) -> io::Result<()> {
    let deadline = Instant::now() + grace;
    let mut asked = None;
    while let Some(pid) = holder(path)? {
        let signal = if Instant::now() < deadline { Signal::TERM } else { Signal::KILL };
        if asked != Some((pid, signal)) {
            match kill_process(pid, signal) {
                // `SRCH` means that the process has just ended.
                Ok(()) | Err(Errno::SRCH) => asked = Some((pid, signal)),
                Err(error) => return Err(error.into()),
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}

/// The process that holds the file's lock.
fn holder(path: &Path) -> io::Result<Option<Pid>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(None),
        Err(TryLockError::WouldBlock) => {
            Ok(read_to_string(path)?.trim().parse().ok().and_then(Pid::from_raw))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_belongs_to_one_process_as_long_as_that_runs() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let path = dir.path().join("pid");
        stop_holder(&path, Duration::ZERO).await.expect("there is none");
        let taken = take(&path).expect("free");
        assert_eq!(holder(&path).expect("read"), Some(rustix::process::getpid()));
        signpost_testkit::assert_contains(&take(&path).expect_err("taken"), &["still running"]);
        drop(taken);
        assert_eq!(holder(&path).expect("read"), None, "its id may be another process's by now");
        take(&path).expect("free again");
        for other in ["node-id = 1\n", &"7".repeat(64)] {
            std::fs::write(&path, other).expect("written");
            take(&path).expect_err("it is another file");
            assert_eq!(read_to_string(&path).expect("read"), other);
        }
    }
}
