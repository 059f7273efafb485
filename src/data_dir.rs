//! The directory for the data and logs of a local cluster.

use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// A directory that the user has named, or a temporary one that is removed when this is dropped.
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    temporary: Option<TempDir>,
}

impl DataDir {
    /// The name of a temporary directory begins with that of the `command`.
    pub(crate) fn new(given: Option<&Path>, command: &str) -> io::Result<Self> {
        if let Some(dir) = given {
            return Ok(Self { path: std::path::absolute(dir)?, temporary: None });
        }
        let dir = tempfile::Builder::new().prefix(&format!("signpost-{command}-")).tempdir()?;
        Ok(Self { path: dir.path().to_owned(), temporary: Some(dir) })
    }

    /// Keeps even a temporary directory, so that somebody can find out what went wrong.
    pub(crate) fn keep(&mut self) {
        if let Some(dir) = &mut self.temporary {
            dir.disable_cleanup(true);
        }
    }
}
