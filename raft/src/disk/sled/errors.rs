//! Why a data directory cannot be opened, and what to do then.

use std::io;
use std::path::{Path, PathBuf};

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
        "the data directory {} cannot be opened, its contents are damaged: {detail}. Move \
         the directory aside and keep it; then remove this replica from the cluster and add a new \
         one under a new node id, with an empty directory. Do not start it again under its old id: \
         it may have acknowledged writes and votes that it no longer knows",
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
        /// What it said.
        source: io::Error,
    },
}

pub(super) fn open_error(dir: &Path, error: impl Into<sled::Error>) -> DiskOpenError {
    let dir = dir.to_owned();
    match error.into() {
        sled::Error::Io(source) if source.to_string().contains("could not acquire lock") => {
            DiskOpenError::InUse { dir }
        }
        sled::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
            DiskOpenError::Damaged { dir, detail: source.to_string() }
        }
        sled::Error::Io(source) => DiskOpenError::Io { dir, source },
        error => DiskOpenError::Damaged { dir, detail: error.to_string() },
    }
}

pub(super) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let text = panic.downcast_ref::<&str>().copied().or(formatted);
    format!("sled panicked: {}", text.unwrap_or("without a message"))
}
