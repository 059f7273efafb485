//! Creates data directories: that of a replica, and the one for the data and logs of a local cluster.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use tempfile::TempDir;

use crate::failure::{Failure, about_option};

/// The temporary directory of this process. No command makes more than one.
static TEMPORARY: OnceLock<PathBuf> = OnceLock::new();

/// The temporary directory that would stay if this process ended now.
pub(crate) fn left_behind() -> Option<&'static Path> {
    TEMPORARY.get().map(PathBuf::as_path).filter(|dir| dir.exists())
}

/// Creates a directory if it is missing. For a link that leads nowhere, the system would only say "File exists".
pub(crate) fn create(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir).map_err(|error| {
        let mut missing = dir.ancestors().filter(|path| !path.exists());
        let Some((link, target)) = missing.find_map(|path| Some((path, path.read_link().ok()?)))
        else {
            return error;
        };
        let (link, target) = (link.display(), target.display());
        io::Error::other(format!(
            "{link} is a link to {target}, which does not exist: is its volume mounted?"
        ))
    })
}

/// A directory that the user has named, or a temporary one that is removed when this is dropped.
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    temporary: Option<TempDir>,
}

impl DataDir {
    /// Creates the directory if it is missing. The name of a temporary directory begins with that of the `command`.
    pub(crate) fn new(given: Option<&Path>, command: &str) -> Result<Self, Failure> {
        if let Some(dir) = given {
            create(dir).map_err(|why| about_option("data-dir", dir.display(), why))?;
            return Ok(Self { path: std::path::absolute(dir)?, temporary: None });
        }
        let dir = tempfile::Builder::new().prefix(&format!("signpost-{command}-")).tempdir()?;
        let _ = TEMPORARY.set(dir.path().to_owned());
        Ok(Self { path: dir.path().to_owned(), temporary: Some(dir) })
    }

    /// Keeps even a temporary directory, so that somebody can find out what went wrong.
    pub(crate) fn keep(&mut self) {
        if let Some(dir) = &mut self.temporary {
            dir.disable_cleanup(true);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_link_that_leads_nowhere_is_named() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::os::unix::fs::symlink("unmounted", dir.path().join("data")).expect("a link");
        let error = super::create(&dir.path().join("data/raft")).expect_err("it is not there");
        assert!(error.to_string().contains("/data is a link to unmounted,"), "{error}");
    }
}
