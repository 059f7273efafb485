//! The interface to the file system. Tests replace it by a disk that fills up, fails or loses its power.
//!
//! All names are relative to the data directory. Most files are numbered: their name is the offset at which they begin,
//! in 20 digits, as with RocketMQ.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err::{DirEntry, OpenOptions};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::Errno;

use super::{IoContext, LOG_DIRECTORY, StoreError};
use crate::durable::{self, if_found};

/// How many bytes a new file has, and when their space is allocated on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    /// The space is allocated at once, so that later writes cannot fail on a full disk.
    Reserved(u64),
    /// The space is allocated as the file is written.
    Sparse(u64),
}

/// The files of a store.
pub(crate) trait Disk: Send + Sync + 'static {
    /// Start offset and length of each numbered file of a directory, in the order of their
    /// offsets; none if there is no such directory.
    fn list(&self, directory: &str) -> io::Result<Vec<(u64, u64)>>;
    /// Names of the directories in a directory; none if there is no such directory.
    fn directories(&self, directory: &str) -> io::Result<Vec<String>>;
    /// Opens an existing numbered file.
    fn open(&self, directory: &str, start: u64) -> io::Result<FileHandle>;
    /// Creates a numbered file of zeros, with the directories that it needs. It still exists after a crash.
    /// It replaces a file whose creation was interrupted.
    fn create(&self, directory: &str, start: u64, space: Space) -> io::Result<FileHandle>;
    /// Removes a numbered file, if it exists. It does not come back after a crash.
    fn remove(&self, directory: &str, start: u64) -> io::Result<()>;
    /// Removes a directory without numbered files, if it exists. It may stay if it holds other files.
    fn remove_directory(&self, directory: &str) -> io::Result<()>;
    /// The content of a small file, if it exists.
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the content of a small file. After a crash the file has the old or the new content, and never a
    /// mixture. When this has returned, it has the new one.
    fn replace(&self, name: &str, content: &[u8]) -> io::Result<()>;
    /// Used share of the disk, from 0 to 1.
    fn used_ratio(&self) -> io::Result<f64>;
}

/// An open file, which threads share.
pub(crate) type FileHandle = Arc<dyn DiskFile>;

/// One numbered file.
pub(crate) trait DiskFile: FileExt + Send + Sync + 'static {
    /// Returns when everything that was written would survive a power cut.
    fn sync(&self) -> io::Result<()>;
    /// Truncates the file at a position, and then extends it with zeros to this length. A crash may come between the two.
    fn clear(&self, position: u64, bytes: u64) -> io::Result<()>;
    /// Drops the file from the page cache, so that further reads see what is on the disk. After a failed sync the cache
    /// may hold data that never reached the disk. Data that was written and not synced yet may stay in the cache.
    fn forget_cache(&self) -> io::Result<()>;
    /// Identifies the file, so that a replacement with the same name is noticed.
    fn inode(&self) -> io::Result<u64>;

    /// Fills the buffer, or reads up to the end of the file. Returns how many bytes were read.
    fn read_up_to(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

/// Name of the file that begins at this offset.
pub(super) fn segment_name(start: u64) -> String {
    format!("{start:020}")
}

/// The real file system.
#[derive(Debug)]
pub(crate) struct FileDisk {
    root: PathBuf,
    /// A lock that is held as long as anything may write here.
    _lock: Option<File>,
}

impl FileDisk {
    /// The files under this directory, which is made if it is missing. A lock that is given is kept
    /// until the disk is dropped.
    pub(crate) fn open(root: &Path, lock: Option<File>) -> Result<Self, StoreError> {
        durable::create_directory(root).context("open the directory")?;
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    /// The entries of a directory; empty if there is no such directory.
    fn entries(&self, directory: &str) -> io::Result<Vec<DirEntry>> {
        if_found(fs_err::read_dir(self.root.join(directory)))?.into_iter().flatten().collect()
    }

    fn path(&self, directory: &str, start: u64) -> PathBuf {
        self.root.join(directory).join(segment_name(start))
    }
}

impl Disk for FileDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<(u64, u64)>> {
        let mut files = Vec::new();
        for entry in self.entries(directory)? {
            let name = entry.file_name();
            let start = name.to_str().filter(|name| name.len() == 20);
            if let Some(start) = start.and_then(|name| name.parse().ok()) {
                // `entry.metadata()` would give the length of a link, not that of its file.
                let bytes = match fs_err::metadata(entry.path()) {
                    // A broken link to a file that can be rebuilt must not prevent the start.
                    Err(error)
                        if error.kind() == ErrorKind::NotFound && directory != LOG_DIRECTORY =>
                    {
                        0
                    }
                    file => file?.len(),
                };
                files.push((start, bytes));
            }
        }
        files.sort_unstable();
        Ok(files)
    }

    fn directories(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in self.entries(directory)? {
            // The root of a file system has `lost+found`, which only its administrator may read.
            if entry.file_type()?.is_dir() && entry.file_name() != "lost+found" {
                names.extend(entry.file_name().into_string().ok());
            }
        }
        Ok(names)
    }

    fn open(&self, directory: &str, start: u64) -> io::Result<FileHandle> {
        let file = OpenOptions::new().read(true).write(true).open(self.path(directory, start))?;
        Ok(Arc::new(file.into_file()))
    }

    fn create(&self, directory: &str, start: u64, space: Space) -> io::Result<FileHandle> {
        let path = self.path(directory, start);
        let directory = self.root.join(directory);
        durable::create_directory(&directory)?;
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).truncate(true).open(&path)?.into_file();
        let made = match space {
            Space::Reserved(bytes) => reserve(&file, bytes),
            Space::Sparse(bytes) => file.set_len(bytes),
        };
        // After a failure the file is removed, to free the space that was allocated for it.
        made.inspect_err(|_| drop(std::fs::remove_file(&path)))?;
        file.sync_all()?;
        durable::sync_directory(&directory)?;
        Ok(Arc::new(file))
    }

    fn remove(&self, directory: &str, start: u64) -> io::Result<()> {
        match if_found(fs_err::remove_file(self.path(directory, start)))? {
            Some(()) => durable::sync_directory(&self.root.join(directory)),
            None => Ok(()),
        }
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        let path = self.root.join(directory);
        // Somebody has put a file into it, or has made it a link or a mount point.
        let harmless =
            [ErrorKind::DirectoryNotEmpty, ErrorKind::NotADirectory, ErrorKind::ResourceBusy];
        match (if_found(fs_err::remove_dir(&path)), path.parent()) {
            (Ok(Some(())), Some(above)) => durable::sync_directory(above),
            (Err(error), _) if harmless.contains(&error.kind()) => {
                tracing::warn!(%error, "a directory that is not needed stays");
                Ok(())
            }
            (removed, _) => removed.map(drop),
        }
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if_found(fs_err::read(self.root.join(name)))
    }

    fn replace(&self, name: &str, content: &[u8]) -> io::Result<()> {
        durable::write_file(&self.root.join(name), content)
    }

    fn used_ratio(&self) -> io::Result<f64> {
        let system = rustix::fs::statvfs(&self.root)?;
        Ok(used_share(system.f_blocks, system.f_bfree, system.f_bavail))
    }
}

/// The used share of the disk, as `df` shows it. Blocks that are reserved for root do not count.
fn used_share(blocks: u64, free: u64, available: u64) -> f64 {
    let used = blocks.saturating_sub(free) as f64;
    used / (used + available as f64).max(1.0)
}

/// Extends a file to this many bytes, and allocates their space.
fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    file.set_len(bytes)?;
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Not every file system supports `fallocate`.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        other => Ok(other?),
    }
}

impl DiskFile for File {
    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn clear(&self, position: u64, bytes: u64) -> io::Result<()> {
        self.set_len(position)?;
        reserve(self, bytes)
    }

    fn forget_cache(&self) -> io::Result<()> {
        Ok(fadvise(self, 0, None, Advice::DontNeed)?)
    }

    fn inode(&self) -> io::Result<u64> {
        Ok(self.metadata()?.ino())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_that_are_kept_back_do_not_count() {
        // Twenty blocks in a hundred are kept back for root.
        assert_eq!(used_share(100, 100, 80), 0.0);
        assert_eq!(used_share(100, 60, 40), 0.5);
        assert_eq!(used_share(100, 20, 0), 1.0);
        assert_eq!(used_share(0, 0, 0), 0.0);
    }
}
