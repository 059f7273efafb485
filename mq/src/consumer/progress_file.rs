//! The progress of a broadcasting consumer. Brokers keep one progress for a group, so each member keeps its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use signpost_producer::MessageQueue;

use crate::error::Error;

/// Offsets by `topic@broker:queue`.
type Offsets = BTreeMap<String, i64>;

/// The progress in memory, and in a JSON file if there is one.
#[derive(Debug, Default)]
pub(super) struct ProgressFile {
    path: Option<PathBuf>,
    offsets: Mutex<Offsets>,
    /// What the file has. It is locked while the file is written.
    written: Mutex<Option<Offsets>>,
}

impl ProgressFile {
    /// Reads the file, and writes it once, so that a wrong path shows at the start.
    pub(super) async fn open(path: Option<PathBuf>) -> Result<Arc<Self>, Error> {
        let Some(path) = path else { return Ok(Arc::default()) };
        let offsets = match tokio::fs::read(&path).await {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Offsets::new()),
            Err(error) => Err(error),
        };
        let offsets = offsets.map_err(|error| Error::ProgressFile { path: path.clone(), error })?;
        let file = Arc::new(Self { path: Some(path), offsets: offsets.into(), ..Self::default() });
        file.write().await?;
        Ok(file)
    }

    pub(super) fn stored(&self, queue: &MessageQueue) -> Option<i64> {
        self.offsets.lock().get(&queue.to_string()).map(|offset| (*offset).max(0))
    }

    pub(super) async fn store(
        self: &Arc<Self>,
        queue: &MessageQueue,
        at: i64,
    ) -> Result<(), Error> {
        self.offsets.lock().insert(queue.to_string(), at);
        self.write().await
    }

    /// Writes what is new. Queues that store at the same time share one write.
    async fn write(self: &Arc<Self>) -> Result<(), Error> {
        let Some(path) = self.path.clone() else { return Ok(()) };
        let (file, to) = (Arc::clone(self), path.clone());
        let writing = tokio::task::spawn_blocking(move || {
            let mut written = file.written.lock();
            let offsets = file.offsets.lock().clone();
            if written.as_ref() != Some(&offsets) {
                replace(&to, &serde_json::to_vec_pretty(&offsets)?)?;
                *written = Some(offsets);
            }
            Ok(())
        });
        let outcome = writing.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        outcome.map_err(|error| Error::ProgressFile { path, error })
    }
}

/// After a crash the file is the old one or the new one. The old one only causes duplicates.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_data()?;
    fs::rename(new, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_is_something_else_is_refused_and_kept() {
        let other = tempfile::NamedTempFile::new().unwrap();
        fs::write(other.path(), "notes").unwrap();
        let error = ProgressFile::open(Some(other.path().into())).await.unwrap_err().to_string();
        assert!(error.contains(other.path().to_str().unwrap()), "{error}");
        assert_eq!(fs::read_to_string(other.path()).unwrap(), "notes");
    }
}
