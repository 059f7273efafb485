//! All files of the index: the one that is being filled, in memory, and those that are full.

use std::collections::BTreeMap;
use std::io;
use std::io::ErrorKind::{NotFound, UnexpectedEof};

use super::files::OpenFiles;
use super::index::{ENTRY_BYTES, HEADER_BYTES, Header, Image, IndexEntry, Key, Shape};

/// Where in the data directory the index is.
pub(super) const INDEX_DIRECTORY: &str = "index";
/// The most entries of one slot that a search follows in one file. This limit ends a search in a cyclic chain.
const CHAIN_MAX: usize = 100_000;

pub(super) struct Index {
    image: Image,
    /// Entries of the image from this number on are not in its file yet. 0 means that the file does not exist yet.
    written: u32,
    /// Files that are full, by the physical offset at which they begin.
    full: BTreeMap<u64, Header>,
}

impl Index {
    /// An index without any key.
    pub(super) fn new(shape: Shape) -> Self {
        Self { image: Image::new(shape), written: 0, full: BTreeMap::new() }
    }

    /// Fills this empty index from its files, up to the checkpoint's header. Returns false if the files are not what was
    /// written; then the caller must clear it. Later files are ignored; they are made anew.
    pub(super) fn load(&mut self, files: &OpenFiles, header: Header) -> io::Result<bool> {
        let shape = self.image.shape;
        if header.slots != shape.slots || !(1..=shape.entries).contains(&header.count) {
            return Ok(false);
        }
        if header.count == 1 {
            // No message had a key; a file is begun with its first entry.
            return Ok(true);
        }
        for (start, _) in files.disk.list(INDEX_DIRECTORY)? {
            if start >= header.begin_physical {
                break;
            }
            let mut head = [0; HEADER_BYTES];
            let read = files.get(INDEX_DIRECTORY, start)?.read_up_to(&mut head, 0)?;
            let full = Header::get(&head);
            let is_full = full.count == shape.entries && full.begin_physical == start;
            if read < head.len() || !is_full || full.slots != shape.slots {
                return Ok(false);
            }
            self.full.insert(start, full);
        }
        let entries = match self.read_entries(files, header.begin_physical, &header) {
            Err(error) if [NotFound, UnexpectedEof].contains(&error.kind()) => return Ok(false),
            other => other?,
        };
        let Some(image) = Image::restore(shape, header, &entries) else { return Ok(false) };
        (self.image, self.written) = (image, header.count);
        Ok(true)
    }

    /// Forgets all keys. The files stay.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.image.shape);
    }

    /// The header of the file that is being filled.
    pub(super) fn header(&self) -> Header {
        self.image.header
    }

    /// Adds keys and writes them. Returns how many were added, and the error that stopped it.
    pub(super) fn add(&mut self, files: &OpenFiles, keys: &[Key]) -> (usize, io::Result<()>) {
        for (added, key) in keys.iter().enumerate() {
            if self.image.is_full() {
                if let Err(error) = self.write(files) {
                    return (added, Err(error));
                }
                let header = self.image.header;
                self.full.insert(header.begin_physical, header);
                (self.image, self.written) = (Image::new(self.image.shape), 0);
            }
            self.image.add(*key);
        }
        (keys.len(), self.write(files))
    }

    fn write(&mut self, files: &OpenFiles) -> io::Result<()> {
        let Header { begin_physical, count, .. } = self.image.header;
        if self.image.is_empty() || self.written == count {
            return Ok(());
        }
        let file = match self.written {
            0 => files.create(INDEX_DIRECTORY, begin_physical, self.image.shape.bytes())?,
            _ => files.get(INDEX_DIRECTORY, begin_physical)?,
        };
        files.mark_dirty(INDEX_DIRECTORY, begin_physical);
        let (position, entries) = self.image.entries_from(self.written.max(1));
        file.write_all_at(entries, position)?;
        file.write_all_at(self.image.head(), 0)?;
        self.written = count;
        Ok(())
    }

    /// Appends the log offsets of messages that may have a key with this hash and a time in this range, the latest
    /// first. It reads no further file once there are `max`.
    pub(super) fn find(
        &self,
        files: &OpenFiles,
        hash: i32,
        (begin_ms, end_ms): (i64, i64),
        max: usize,
        to: &mut Vec<u64>,
    ) -> io::Result<()> {
        self.image.find(hash, begin_ms, end_ms, to);
        let shape = self.image.shape;
        for (start, header) in self.full.iter().rev() {
            if to.len() >= max {
                break;
            }
            if header.end_ms < begin_ms {
                continue;
            }
            let file = files.get(INDEX_DIRECTORY, *start)?;
            let mut number = [0; 4];
            file.read_exact_at(&mut number, shape.slot_position(hash))?;
            let mut number = u32::from_be_bytes(number);
            for _ in 0..CHAIN_MAX {
                if !(1..shape.entries).contains(&number) {
                    break;
                }
                let mut entry = [0; ENTRY_BYTES];
                file.read_exact_at(&mut entry, shape.entry_position(number))?;
                let entry = IndexEntry::get(&entry);
                if entry.hash == hash && header.may_lie(&entry, begin_ms, end_ms) {
                    to.push(entry.physical_offset);
                }
                number = entry.previous;
            }
        }
        Ok(())
    }

    /// Removes the files all of whose messages lie before a log offset.
    pub(super) fn drop_before(&mut self, files: &OpenFiles, log_offset: u64) -> io::Result<()> {
        while let Some(first) = self.full.first_entry()
            && first.get().end_physical < log_offset
        {
            files.remove(INDEX_DIRECTORY, *first.key())?;
            first.remove();
        }
        Ok(())
    }

    /// Forgets the keys from this log offset on. Files stay until [`Self::remove_later_files`], because the last
    /// checkpoint needs them.
    pub(super) fn truncate(&mut self, files: &OpenFiles, end: u64) -> io::Result<()> {
        let shape = self.image.shape;
        let (mut header, mut entries) = (self.header(), self.image.entries_from(1).1.to_vec());
        if self.image.is_empty() || header.end_physical < end {
            return Ok(());
        }
        if header.begin_physical >= end {
            self.full.split_off(&end);
            let Some((start, full)) = self.full.pop_last() else {
                self.clear();
                return Ok(());
            };
            (header, entries) = (full, self.read_entries(files, start, &full)?);
        }
        let offsets = IndexEntry::all(&entries).map(|entry| entry.physical_offset);
        let kept: Vec<u64> = offsets.take_while(|offset| *offset < end).collect();
        header.count = kept.len() as u32 + 1;
        header.end_physical = kept.last().copied().unwrap_or(header.begin_physical);
        let image = Image::restore(shape, header, &entries[..kept.len() * ENTRY_BYTES]);
        (self.image, self.written) = (image.ok_or(io::ErrorKind::InvalidData)?, header.count);
        Ok(())
    }

    /// Removes the files after the one that is being filled.
    pub(super) fn remove_later_files(&self, files: &OpenFiles) -> io::Result<()> {
        for (start, _) in files.disk.list(INDEX_DIRECTORY)? {
            if self.image.is_empty() || start > self.header().begin_physical {
                files.remove(INDEX_DIRECTORY, start)?;
            }
        }
        Ok(())
    }

    /// Hash and physical offset of every entry.
    pub(super) fn entries(&self, files: &OpenFiles) -> io::Result<Vec<(i32, u64)>> {
        let mut all = Vec::new();
        for (start, header) in &self.full {
            all.extend(self.read_entries(files, *start, header)?);
        }
        all.extend(self.image.entries_from(1).1);
        Ok(IndexEntry::all(&all).map(|entry| (entry.hash, entry.physical_offset)).collect())
    }

    /// The bytes of all entries of a file.
    fn read_entries(&self, files: &OpenFiles, start: u64, header: &Header) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (header.count - 1) as usize * ENTRY_BYTES];
        let file = files.get(INDEX_DIRECTORY, start)?;
        file.read_exact_at(&mut bytes, self.image.shape.entry_position(1))?;
        Ok(bytes)
    }
}
