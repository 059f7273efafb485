//! The files that are in use: a bounded set of open ones, and those that have been written and not synced yet.

use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;

use super::disk::{Disk, FileHandle, Space};
use crate::durable::if_found;

/// The maximum number of files that are kept open.
const OPEN_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("it is not zero");

/// A cache of the most recently used open files.
pub(super) struct OpenFiles {
    pub(super) disk: Arc<dyn Disk>,
    /// By directory and start.
    open: Mutex<LruCache<(String, u64), FileHandle>>,
    /// The files that a checkpoint has to sync first.
    dirty: Mutex<BTreeSet<(String, u64)>>,
}

impl OpenFiles {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, open: Mutex::new(LruCache::new(OPEN_MAX)), dirty: Mutex::default() }
    }

    /// A numbered file, which must be there.
    pub(super) fn get(&self, directory: &str, start: u64) -> io::Result<FileHandle> {
        // The file is opened under the lock, so that a file that was removed meanwhile cannot enter the cache.
        let (key, open) = ((directory.to_owned(), start), || self.disk.open(directory, start));
        self.open.lock().try_get_or_insert(key, open).cloned()
    }

    /// Makes a numbered file.
    pub(super) fn create(&self, directory: &str, start: u64, bytes: u64) -> io::Result<FileHandle> {
        let file = self.disk.create(directory, start, Space::Sparse(bytes))?;
        self.open.lock().put((directory.to_owned(), start), file.clone());
        Ok(file)
    }

    /// Removes a numbered file. A thread that is reading it goes on reading.
    pub(super) fn remove(&self, directory: &str, start: u64) -> io::Result<()> {
        let removed = self.disk.remove(directory, start);
        self.open.lock().pop(&(directory.to_owned(), start));
        removed
    }

    /// Removes all numbered files of a directory, and the directory.
    pub(super) fn remove_all(&self, directory: &str) -> io::Result<()> {
        for (start, _) in self.disk.list(directory)? {
            self.remove(directory, start)?;
        }
        self.disk.remove_directory(directory)
    }

    /// Notes that a file is being written.
    pub(super) fn mark_dirty(&self, directory: &str, start: u64) {
        self.dirty.lock().insert((directory.to_owned(), start));
    }

    /// Syncs all files that have been written.
    pub(super) fn sync_dirty(&self) -> io::Result<()> {
        let mut dirty = self.dirty.lock();
        while let Some((directory, start)) = dirty.first() {
            // The file is missing if its topic has been deleted since.
            if let Some(file) = if_found(self.get(directory, *start))? {
                // The error loses its kind, so that even a full disk is fatal: a second sync would prove nothing.
                file.sync().map_err(io::Error::other)?;
            }
            dirty.pop_first();
        }
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.open.lock().len()
    }
}
