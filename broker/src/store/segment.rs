//! Segment files. They have a fixed size, and a record never spans two of them: the rest of a full segment is a blank
//! (RocketMQ `CommitLog`, `MappedFile`).

use std::io;

use bytes::{BufMut, BytesMut};

use super::disk::{Disk, FileHandle, Space};
use super::files::OpenFiles;
use super::own::MARK_BYTES;
use super::{IoContext, LOG_DIRECTORY, MAX_APPEND_BYTES, StoreError};

/// Magic number of the blank, the padding record that fills a segment: its size, this number, and then arbitrary bytes.
pub(super) const BLANK_MAGIC: u32 = 0xCBD4_3194;
/// Size and magic of a blank; a segment always has room for it.
pub(super) const BLANK_BYTES: usize = 8;
/// A batch takes no further append once it has this many bytes.
pub(super) const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The largest batch, with its commit mark and a blank.
pub(super) const MAX_BATCH_BYTES: usize = BATCH_BYTES + MAX_APPEND_BYTES + MARK_BYTES + BLANK_BYTES;

/// A segment that is open.
pub(super) struct Segment {
    /// Log offset of its first byte.
    pub(super) start: u64,
    pub(super) bytes: u64,
    pub(super) file: FileHandle,
}

impl Segment {
    /// Log offset after its last byte: where the next segment begins.
    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes
    }

    /// Whether records of that many bytes and their commit mark fit at this log offset.
    pub(super) fn fits(&self, offset: u64, bytes: usize) -> bool {
        offset + (bytes + MARK_BYTES + BLANK_BYTES) as u64 <= self.end()
    }

    /// Prepares the last segment for writes from `end` on. Everything before `end` is synced afterwards.
    pub(super) fn prepare(self, end: u64, torn: bool, segment_bytes: u64) -> io::Result<Self> {
        // A segment is too short if its creation, or an earlier clearing, was interrupted. Any other keeps its size,
        // because a mistaken `segment_bytes` could fill the disk for good.
        let needed = end - self.start + BLANK_BYTES as u64;
        let bytes = if self.bytes < needed { needed.max(segment_bytes) } else { self.bytes };
        if torn || self.bytes < bytes {
            self.file.clear(end - self.start, bytes)?;
        }
        // The process may have ended between the write and the sync of a batch.
        self.file.sync()?;
        Ok(Self { bytes, ..self })
    }
}

/// Largest append that a new segment of this size takes.
pub(super) fn largest_append_bytes(segment_bytes: u64) -> usize {
    let besides = (MARK_BYTES + BLANK_BYTES) as u64;
    let rest = usize::try_from(segment_bytes.saturating_sub(besides)).unwrap_or(usize::MAX);
    rest.min(MAX_APPEND_BYTES)
}

/// Start offset and length of each segment, in their order.
pub(super) fn list(disk: &dyn Disk) -> Result<Vec<(u64, u64)>, StoreError> {
    disk.list(LOG_DIRECTORY).context("list the segments")
}

/// Appends the blank for the last `rest` bytes of a segment.
pub(super) fn put_blank(dst: &mut BytesMut, rest: u64) {
    // The configuration keeps segments below 2 GiB.
    dst.put_u32(u32::try_from(rest).unwrap_or(u32::MAX));
    dst.put_u32(BLANK_MAGIC);
}

/// Creates the segment that begins at the log offset `start`.
pub(super) fn create(disk: &dyn Disk, start: u64, bytes: u64) -> Result<Segment, StoreError> {
    let file =
        disk.create(LOG_DIRECTORY, start, Space::Reserved(bytes)).context("create a segment")?;
    Ok(Segment { start, bytes, file })
}

/// Removes everything from this offset on from the segments, durably. Returns the segment that holds the offset.
pub(super) fn cut_log(files: &OpenFiles, end: u64) -> io::Result<Option<Segment>> {
    for (start, bytes) in files.disk.list(LOG_DIRECTORY)?.into_iter().rev() {
        if start > end {
            files.remove(LOG_DIRECTORY, start)?;
        } else if end < start + bytes {
            let file = files.disk.open(LOG_DIRECTORY, start)?;
            file.clear(end - start, bytes)?;
            file.sync()?;
            return Ok(Some(Segment { start, bytes, file }));
        }
    }
    Ok(None)
}
