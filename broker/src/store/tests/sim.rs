//! A disk in memory that loses, keeps or tears what was not synced, fills up, and fails.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::super::disk::{Disk, DiskFile, FileHandle, Space};

/// What a power cut keeps or loses as a whole.
const SECTOR_BYTES: usize = 64;

#[derive(Clone, Default)]
pub(super) struct SimDisk(Arc<Mutex<SimState>>);

/// What the disk holds, and how tests make it fail.
#[derive(Clone, Default)]
pub(super) struct SimState {
    /// The index in `inodes` of each numbered file, by directory and start.
    names: BTreeMap<(String, u64), usize>,
    inodes: Vec<Inode>,
    directories: BTreeSet<String>,
    /// Names whose removal is not durable yet.
    being_removed: BTreeMap<(String, u64), usize>,
    /// Small files: content, and the one that a replacement under way would give.
    small: BTreeMap<String, (Vec<u8>, Option<Vec<u8>>)>,
    /// Writes, syncs and changes of names so far.
    pub(super) operations: u64,
    /// How many more operations succeed before everything fails. `None` means that all succeed.
    pub(super) operations_left: Option<u64>,
    /// How many more bytes may be written. `None` means no limit.
    pub(super) room_bytes: Option<usize>,
    /// Writes to files in directories with this prefix fail as if the disk were full.
    pub(super) full_for: Option<&'static str>,
    pub(super) sync_fails: bool,
    pub(super) syncs: u64,
    /// Syncs of files in directories with this prefix do nothing.
    pub(super) ignored_syncs: Option<&'static str>,
    /// The used share of the disk. The reserve is a tenth of it. NaN makes the measurement fail.
    pub(super) used_ratio: f64,
}

#[derive(Clone, Default)]
struct Inode {
    durable: Vec<u8>,
    cached: Vec<u8>,
    /// A sync has failed. What was written can still be read, and no later sync saves it.
    is_given_up: bool,
    /// These bytes cannot be read.
    bad: Range<u64>,
}

impl SimDisk {
    pub(super) fn state(&self) -> MutexGuard<'_, SimState> {
        self.0.lock()
    }

    /// Reads of these bytes fail from now on.
    pub(super) fn make_unreadable(&self, directory: &str, start: u64, bytes: Range<u64>) {
        let mut state = self.state();
        let inode = state.names[&name(directory, start)];
        state.inodes[inode].bad = bytes;
    }

    /// The numbered files in directories with this prefix.
    pub(super) fn files(&self, directory: &str) -> Vec<(String, u64)> {
        let wanted = |name: &&(String, u64)| name.0.starts_with(directory);
        self.state().names.keys().filter(wanted).cloned().collect()
    }

    /// A disk of its own with the same content.
    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Forgets a directory with everything below it, or a small file.
    pub(super) fn wipe(&self, directory: &str) {
        let mut state = self.state();
        state.names.retain(|name, _| !Path::new(&name.0).starts_with(directory));
        state.directories.retain(|name| !Path::new(name).starts_with(directory));
        state.small.retain(|name, _| !Path::new(name).starts_with(directory));
    }

    /// Cuts the power. For each sector that was not synced, `coin` chooses the old or the new content. It also
    /// chooses whether each unfinished removal or replacement has happened.
    pub(super) fn power_cut(&self, mut coin: impl FnMut() -> bool) {
        let state = &mut *self.state();
        for (name, inode) in std::mem::take(&mut state.being_removed) {
            if coin() {
                state.names.entry(name).or_insert(inode);
            }
        }
        for (content, replacement) in state.small.values_mut() {
            if let Some(new) = replacement.take().filter(|_| coin()) {
                *content = new;
            }
        }
        for inode in &mut state.inodes {
            inode.tear(&mut coin);
        }
        (state.operations_left, state.room_bytes, state.sync_fails) = (None, None, false);
    }

    fn file(&self, directory: &str, inode: usize) -> FileHandle {
        Arc::new(SimFile { disk: self.clone(), inode, directory: directory.to_owned() })
    }
}

impl Inode {
    fn tear(&mut self, coin: &mut impl FnMut() -> bool) {
        let Self { durable, cached, is_given_up, .. } = self;
        // A length that was not synced may be lost, too.
        if durable.len() != cached.len() && coin() {
            durable.resize(cached.len(), 0);
        }
        for start in (0..durable.len().min(cached.len())).step_by(SECTOR_BYTES) {
            let end = (start + SECTOR_BYTES).min(durable.len()).min(cached.len());
            if durable[start..end] != cached[start..end] && !*is_given_up && coin() {
                durable[start..end].copy_from_slice(&cached[start..end]);
            }
        }
        cached.clone_from(durable);
        *is_given_up = false;
    }
}

impl SimState {
    fn step(&mut self) -> io::Result<()> {
        self.operations += 1;
        if let Some(left) = &mut self.operations_left {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the power is off"))?;
        }
        Ok(())
    }
}

fn name(directory: &str, start: u64) -> (String, u64) {
    (directory.to_owned(), start)
}

impl Disk for SimDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<(u64, u64)>> {
        let state = self.state();
        let all = state.names.iter().filter(|(name, _)| name.0 == directory);
        Ok(all.map(|(name, inode)| (name.1, state.inodes[*inode].cached.len() as u64)).collect())
    }

    fn directories(&self, directory: &str) -> io::Result<Vec<String>> {
        let (below, state) = (format!("{directory}/"), self.state());
        let inside = state.directories.iter().filter_map(|name| name.strip_prefix(&below));
        let names: BTreeSet<&str> = inside.filter_map(|rest| rest.split('/').next()).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn open(&self, directory: &str, start: u64) -> io::Result<FileHandle> {
        let inode = self.state().names.get(&name(directory, start)).copied();
        Ok(self.file(directory, inode.ok_or(io::ErrorKind::NotFound)?))
    }

    fn create(&self, directory: &str, start: u64, space: Space) -> io::Result<FileHandle> {
        let mut state = self.state();
        let (Space::Reserved(bytes) | Space::Sparse(bytes)) = space;
        if matches!(space, Space::Reserved(_)) && state.room_bytes.is_some() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // After a crash the file may exist without its length.
        state.inodes.push(Inode::default());
        let inode = state.inodes.len() - 1;
        state.names.insert(name(directory, start), inode);
        state.directories.insert(directory.to_owned());
        state.step()?;
        let zeros = vec![0; bytes as usize];
        state.inodes[inode] = Inode { durable: zeros.clone(), cached: zeros, ..Inode::default() };
        Ok(self.file(directory, inode))
    }

    fn remove(&self, directory: &str, start: u64) -> io::Result<()> {
        let (mut state, name) = (self.state(), name(directory, start));
        let Some(&inode) = state.names.get(&name) else { return Ok(()) };
        state.step()?;
        state.names.remove(&name);
        state.being_removed.insert(name.clone(), inode);
        state.room_bytes = state.room_bytes.map(|room| room + state.inodes[inode].cached.len());
        state.step()?;
        state.being_removed.remove(&name);
        Ok(())
    }

    fn remove_directory(&self, directory: &str) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        if state.names.keys().any(|name| Path::new(&name.0).starts_with(directory)) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        state.directories.retain(|name| !Path::new(name).starts_with(directory));
        Ok(())
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        // A file whose first content has not arrived does not exist.
        Ok(self.state().small.get(name).map(|(it, _)| it.clone()).filter(|it| !it.is_empty()))
    }

    fn replace(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        state.small.entry(name.to_owned()).or_default().1 = Some(content.to_vec());
        state.step()?;
        state.small.insert(name.to_owned(), (content.to_vec(), None));
        Ok(())
    }

    fn used_ratio(&self) -> io::Result<f64> {
        let share = if self.files("reserve").is_empty() { 0.9 } else { 1.0 };
        let used = self.state().used_ratio * share;
        if used.is_nan() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(used) }
    }
}

struct SimFile {
    disk: SimDisk,
    inode: usize,
    directory: String,
}

impl FileExt for SimFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let state = self.disk.state();
        let Inode { cached, bad, .. } = &state.inodes[self.inode];
        if position < bad.end && position + buffer.len() as u64 > bad.start {
            return Err(rustix::io::Errno::IO.into());
        }
        cached.get(position as usize..).unwrap_or_default().read(buffer)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let state = &mut *self.disk.state();
        let (start, mut taken) = (position as usize, bytes.len());
        let written = state.step();
        if state.full_for.is_some_and(|full| self.directory.starts_with(full)) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(room) = &mut state.room_bytes {
            taken = taken.min(*room);
            *room -= taken;
        }
        if written.is_err() {
            taken /= 2;
        }
        let cached = &mut state.inodes[self.inode].cached;
        cached.resize(cached.len().max(start + taken), 0);
        cached[start..start + taken].copy_from_slice(&bytes[..taken]);
        written?;
        if taken < bytes.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(taken) }
    }
}

impl DiskFile for SimFile {
    fn sync(&self) -> io::Result<()> {
        let state = &mut *self.disk.state();
        state.step()?;
        let inode = &mut state.inodes[self.inode];
        if state.sync_fails {
            inode.is_given_up = true;
            return Err(io::Error::new(io::ErrorKind::StorageFull, "sync failed"));
        }
        state.syncs += 1;
        let is_ignored = state.ignored_syncs.is_some_and(|name| self.directory.starts_with(name));
        if !is_ignored && !inode.is_given_up {
            inode.durable.clone_from(&inode.cached);
        }
        Ok(())
    }

    fn inode(&self) -> io::Result<u64> {
        Ok(self.inode as u64)
    }

    fn forget_cache(&self) -> io::Result<()> {
        let inode = &mut self.disk.state().inodes[self.inode];
        if std::mem::take(&mut inode.is_given_up) {
            inode.cached.clone_from(&inode.durable);
        }
        Ok(())
    }

    fn clear(&self, position: u64, bytes: u64) -> io::Result<()> {
        let state = &mut *self.disk.state();
        for bytes in [position, bytes] {
            state.step()?;
            state.inodes[self.inode].cached.resize(bytes as usize, 0);
        }
        Ok(())
    }
}
