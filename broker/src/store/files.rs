//! The files that are in use: a bounded set of open ones, and those that have been written and not synced yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{Disk, FileHandle, Space};
use crate::durable::if_found;

/// Files that are open at once.
const OPEN_MAX: usize = 256;

/// The files that were used last, open.
pub(super) struct OpenFiles {
    pub(super) disk: Arc<dyn Disk>,
    open: Mutex<Open>,
    /// The files that a checkpoint has to sync first.
    dirty: Mutex<BTreeSet<(String, u64)>>,
}

#[derive(Default)]
struct Open {
    /// Each file and the number of its last use, by directory and start.
    files: HashMap<String, BTreeMap<u64, (FileHandle, u64)>>,
    /// How often a file has been asked for.
    uses: u64,
}

impl OpenFiles {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, open: Mutex::default(), dirty: Mutex::default() }
    }

    /// A numbered file, which must be there.
    pub(super) fn get(&self, directory: &str, start: u64) -> io::Result<FileHandle> {
        let mut open = self.open.lock();
        open.uses += 1;
        let this_use = open.uses;
        let known = open.files.get_mut(directory).and_then(|files| files.get_mut(&start));
        if let Some((file, used)) = known {
            *used = this_use;
            return Ok(file.clone());
        }
        // Under the lock, so that no file is put in that was removed meanwhile.
        let file = self.disk.open(directory, start)?;
        open.put(directory, start, file.clone());
        Ok(file)
    }

    /// Makes a numbered file.
    pub(super) fn create(&self, directory: &str, start: u64, bytes: u64) -> io::Result<FileHandle> {
        let file = self.disk.create(directory, start, Space::Sparse(bytes))?;
        self.open.lock().put(directory, start, file.clone());
        Ok(file)
    }

    /// Removes a numbered file. A thread that is reading it goes on reading.
    pub(super) fn remove(&self, directory: &str, start: u64) -> io::Result<()> {
        let removed = self.disk.remove(directory, start);
        self.open.lock().close(directory, start);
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
        self.open.lock().all().count()
    }
}

impl Open {
    /// Last use, directory and start of each file.
    fn all(&self) -> impl Iterator<Item = (u64, &String, u64)> {
        self.files.iter().flat_map(|(directory, files)| {
            files.iter().map(move |(start, (_, used))| (*used, directory, *start))
        })
    }

    fn put(&mut self, directory: &str, start: u64, file: FileHandle) {
        if self.all().count() >= OPEN_MAX {
            let (_, directory, start) = self.all().min().expect("some are open");
            self.close(&directory.clone(), start);
        }
        self.files.entry(directory.to_owned()).or_default().insert(start, (file, self.uses));
    }

    fn close(&mut self, directory: &str, start: u64) {
        if let Some(files) = self.files.get_mut(directory) {
            files.remove(&start);
            if files.is_empty() {
                self.files.remove(directory);
            }
        }
    }
}
