//! The open files of this process. Every connection is one.

use std::fs;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The number of open files, and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    /// Open files, including sockets.
    pub open: u64,
    /// The limit in force (`ulimit -Sn`).
    pub max: u64,
}

impl OpenFiles {
    /// Counts the open files of this process. This works only on Linux; elsewhere it returns `None`.
    pub fn now() -> Option<Self> {
        let max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        // The directory that is being listed is an open file itself.
        let open = match fs::read_dir("/proc/self/fd") {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => max,
            listed => listed.ok()?.count().saturating_sub(1) as u64,
        };
        Some(Self { open, max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_file_that_is_opened_is_counted() {
        // Other tests of this process open and close files too, so only many files change the count reliably.
        let before = OpenFiles::now().expect("Linux tells");
        let files: Vec<_> =
            (0..200).map(|_| fs::File::open("/proc/self/limits").expect("readable")).collect();
        let now = OpenFiles::now().expect("Linux tells");
        assert!(now.open >= before.open + 100 && now.open < now.max, "{before:?}, {now:?}");
        drop(files);
    }
}
