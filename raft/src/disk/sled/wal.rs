//! The write-ahead log in front of sled. A sync writes any waiting changes as one record, and makes the file durable.
//!
//! The log alternates between two files. A *generation* is all that is written to one file between two switches. A
//! generation that has ended is flushed into sled while the next one is written. A file is overwritten only
//! after all its rows are durable in sled. Opening replays the rows that sled may lack. Replaying a row that sled
//! already has changes nothing.
//!
//! ```text
//! record: crc32 of the rest: 4 bytes | length of the changes: 4 | generation: 8 | number: 8 | changes
//! change: table: 1 byte | key's length: 2 | value's length: 4, or all ones for a removal | key | value
//! ```
//!
//! Integers are little-endian. Records are numbered without a gap, through all generations. A record without changes
//! ends its generation. It is written only after the previous generation is in sled, so it also says that the other file
//! need not be replayed.
//! An incomplete record in the last generation is the end of the log; in an earlier generation it means that the file is damaged. The
//! last record is followed by zeros, or by leftovers of an older generation.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf as _;

use crate::disk::{Table, invalid_data};

pub(super) const FILES: [&str; 2] = ["wal-0", "wal-1"];
/// A larger file counts as damaged, because the log switches files long before it reaches this size.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A file grows by whole steps, which are filled with zeros. A sync takes about twice as long when the file has grown,
/// because the file system must then write its own records, too.
const GROWTH_BYTES: u64 = 64 * 1024;
/// The buffers for changes and records are reused, up to this size. If each piece of a snapshot had new ones, the
/// allocator would keep megabytes of freed memory.
const BUFFER_BYTES_MAX: usize = 512 * 1024;
const HEADER_BYTES: usize = 24;
const CHANGE_BYTES: usize = 7;
const REMOVED: u32 = u32::MAX;

/// A row that was put, or removed.
pub(super) type Change = (Table, Vec<u8>, Option<Vec<u8>>);

/// The two files of the write-ahead log, and the position at which the next record is written.
#[derive(Debug)]
pub(super) struct Wal {
    files: [Arc<File>; 2],
    /// The files, opened a second time for the sync of a rotation. Linux reports a failed writeback once for each
    /// opening, so two concurrent syncs must not share one.
    reopened: [Arc<File>; 2],
    /// How far each file has been written since it was emptied.
    lengths: [u64; 2],
    /// The current generation. Even generations are in the first file, odd ones in the second.
    generation: u64,
    /// The number of the next record.
    number: u64,
    /// Bytes of this generation.
    bytes: u64,
    /// The next record: room for its header, and the staged changes.
    record: Vec<u8>,
    cleared: bool,
    fdatasync: bool,
}

impl Wal {
    /// Opens both files, or makes them, and returns the changes that they hold, in order. They must be durable
    /// elsewhere before the first append, which empties the files. The directory is not synchronised.
    ///
    /// # Errors
    /// `InvalidData` when a generation has lost its end, or a record is not what was written;
    /// otherwise the operating system's error.
    pub(super) fn open(dir: &Path, fdatasync: bool) -> io::Result<(Wal, Vec<Change>)> {
        let open = |name| {
            let path = dir.join(name);
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
        };
        let both = || io::Result::Ok([open(FILES[0])?, open(FILES[1])?].map(Arc::new));
        let (files, reopened) = (both()?, both()?);
        let mut found = Vec::new();
        for (file, name) in files.iter().zip(FILES) {
            let bytes = file.metadata()?.len();
            if bytes > FILE_BYTES_MAX {
                return Err(invalid_data(format!("{name} is too large: it has {bytes} bytes")));
            }
            // A killed process may not have synced its last record. Sled must hold no change that this log could lose.
            super::sync_and_evict(file)?;
            found.extend(Generation::read(&std::fs::read(dir.join(name))?)?);
        }
        found.sort_by_key(|generation| generation.generation);
        match &found[..] {
            [_, newer] if newer.has_ended => drop(found.remove(0)),
            [older, newer] if !older.is_before(newer) => {
                return Err(invalid_data(format_args!(
                    "the write-ahead log's generation {} breaks off before record {}, and \
                     generation {} begins with record {}",
                    older.generation, older.end, newer.generation, newer.first
                )));
            }
            _ => {}
        }
        let (generation, number) = found.last().map_or((0, 0), |last| (last.generation, last.end));
        let changes = found.into_iter().flat_map(|generation| generation.changes).collect();
        let (record, lengths, bytes, cleared) = (vec![0; HEADER_BYTES], [0; 2], 0, false);
        let wal =
            Wal { files, reopened, lengths, generation, number, bytes, record, cleared, fdatasync };
        Ok((wal, changes))
    }

    /// Empties both files after their records were replayed into sled. Only the first successful call does anything.
    pub(super) fn clear_replayed(&mut self) -> io::Result<()> {
        if self.cleared {
            return Ok(());
        }
        // The older file is emptied first. If a crash left only that file, its replay would undo newer changes.
        for generation in [self.generation + 1, self.generation] {
            let file = &self.files[place_of(generation)];
            file.set_len(0)?;
            file.sync_all()?;
        }
        self.cleared = true;
        Ok(())
    }

    /// Moves encoded changes into the next record. Returns the size of this generation, including the staged changes.
    pub(super) fn stage(&mut self, changes: &mut Vec<u8>) -> u64 {
        self.record.append(changes);
        changes.shrink_to(BUFFER_BYTES_MAX);
        self.bytes + (self.record.len() - HEADER_BYTES) as u64
    }

    /// Writes the staged changes, if there are any, as one record. A sync of [`Wal::file`] makes it durable.
    pub(super) fn append(&mut self) -> io::Result<()> {
        if self.record.len() == HEADER_BYTES { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> io::Result<()> {
        self.clear_replayed()?;
        let record = &mut self.record;
        let length = u32::try_from(record.len() - HEADER_BYTES).map_err(io::Error::other)?;
        record[4..8].copy_from_slice(&length.to_le_bytes());
        record[8..16].copy_from_slice(&self.generation.to_le_bytes());
        record[16..HEADER_BYTES].copy_from_slice(&self.number.to_le_bytes());
        let checksum = crc32fast::hash(&record[4..]);
        record[..4].copy_from_slice(&checksum.to_le_bytes());
        let end = self.bytes + record.len() as u64;
        let place = place_of(self.generation);
        let length = self.lengths[place].max(end.next_multiple_of(GROWTH_BYTES));
        if length > self.lengths[place] {
            record.resize(usize::try_from(length - self.bytes).map_err(io::Error::other)?, 0);
        }
        self.files[place].write_all_at(record, self.bytes)?;
        record.truncate(HEADER_BYTES);
        record.shrink_to(BUFFER_BYTES_MAX);
        self.lengths[place] = length;
        self.bytes = end;
        self.number += 1;
        Ok(())
    }

    /// Bytes of the generation that is written now.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The file that is written now.
    pub(super) fn file(&self) -> WalFile {
        let file = Arc::clone(&self.files[place_of(self.generation)]);
        WalFile { file, fdatasync: self.fdatasync }
    }

    /// Ends and syncs this generation, and switches to the other file. That file's rows must already be durable in sled.
    pub(super) fn rotate(&mut self) -> io::Result<()> {
        self.write()?;
        let file = Arc::clone(&self.reopened[place_of(self.generation)]);
        WalFile { file, fdatasync: self.fdatasync }.sync()?;
        self.generation += 1;
        self.bytes = 0;
        Ok(())
    }
}

/// Bytes of both files. This does not need the [`Wal`], which stays locked while the disk stalls.
pub(super) fn file_bytes(dir: &Path) -> u64 {
    FILES.iter().flat_map(|name| dir.join(name).metadata()).map(|file| file.len()).sum()
}

/// Which of the two files holds a generation.
fn place_of(generation: u64) -> usize {
    usize::from(generation % 2 == 1)
}

/// The log's file, which can be synced while others use the log.
#[derive(Debug)]
pub(super) struct WalFile {
    file: Arc<File>,
    fdatasync: bool,
}

impl WalFile {
    /// Makes durable what was written to it before this call.
    pub(super) fn sync(&self) -> io::Result<()> {
        if self.fdatasync { self.file.sync_data() } else { Ok(()) }
    }
}

/// Adds a change to those of a record, and returns its size.
pub(super) fn add(changes: &mut Vec<u8>, table: Table, key: &[u8], value: Option<&[u8]>) -> u64 {
    let key_bytes = u16::try_from(key.len()).expect("keys are short");
    let value_bytes =
        value.map_or(REMOVED, |value| u32::try_from(value.len()).expect("the disk bounds values"));
    let bytes = CHANGE_BYTES + key.len() + value.map_or(0, <[u8]>::len);
    changes.reserve(bytes);
    changes.push(table as u8);
    changes.extend(key_bytes.to_le_bytes());
    changes.extend(value_bytes.to_le_bytes());
    changes.extend(key);
    changes.extend(value.unwrap_or_default());
    bytes as u64
}

/// A generation, as a file holds it.
#[derive(Default)]
struct Generation {
    generation: u64,
    /// The number of its first record.
    first: u64,
    /// The number after its last one.
    end: u64,
    has_ended: bool,
    changes: Vec<Change>,
}

impl Generation {
    /// Reads a file's records, and stops at the first one that is incomplete or belongs to another
    /// generation. Returns `None` if the file has no record.
    fn read(mut file: &[u8]) -> io::Result<Option<Generation>> {
        let mut found: Option<Generation> = None;
        while let Some((generation, number, mut body, rest)) = record(file) {
            let empty = Self { generation, first: number, end: number, ..Self::default() };
            let so_far = found.get_or_insert(empty);
            if so_far.has_ended || (generation, number) != (so_far.generation, so_far.end) {
                break;
            }
            so_far.has_ended = body.is_empty();
            while !body.is_empty() {
                let what =
                    "a record of the write-ahead log has a valid checksum, but cannot be read";
                so_far.changes.push(take_change(&mut body).ok_or_else(|| invalid_data(what))?);
            }
            so_far.end += 1;
            file = rest;
        }
        Ok(found)
    }

    /// Whether this generation is complete, and `next` follows it without a gap.
    fn is_before(&self, next: &Generation) -> bool {
        self.has_ended && (self.generation + 1, self.end) == (next.generation, next.first)
    }
}

/// The record at the beginning of `bytes`, if it is whole: its generation, number and changes, and
/// what follows it.
fn record(bytes: &[u8]) -> Option<(u64, u64, &[u8], &[u8])> {
    let (mut header, rest) = bytes.split_at_checked(HEADER_BYTES)?;
    let (checksum, length) = (header.get_u32_le(), header.get_u32_le() as usize);
    let (generation, number) = (header.get_u64_le(), header.get_u64_le());
    let (body, rest) = rest.split_at_checked(length)?;
    let is_whole = crc32fast::hash(&bytes[4..HEADER_BYTES + length]) == checksum;
    is_whole.then_some((generation, number, body, rest))
}

fn take_change(body: &mut &[u8]) -> Option<Change> {
    let mut header = body.split_off(..CHANGE_BYTES)?;
    let table = *Table::ALL.get(usize::from(header.get_u8()))?;
    let key = body.split_off(..usize::from(header.get_u16_le()))?;
    let value = match header.get_u32_le() {
        REMOVED => None,
        bytes => Some(body.split_off(..bytes as usize)?.to_vec()),
    };
    Some((table, key.to_vec(), value))
}

#[cfg(test)]
mod tests;
