//! Log entries as rows: runs of consecutive entries, each row under its first entry's index. An entry that is larger
//! than a row is a run of its own: a head, and as many parts as it needs.
//!
//! ```text
//! key index          | parts: 4 bytes | crc32 of the whole run: 4 bytes | first piece
//! key index, part    | the part's piece                                 (part = 1, 2, …)
//!
//! the whole run      | an entry's bytes: 4 | the entry | …
//! ```
//!
//! Parts are written before their head and removed after it. So whatever prefix of the writes survives, a head has all
//! its parts, and parts without a head belong to an entry that was never acknowledged, or that was removed. A run of
//! several entries is one row, so it is there as a whole or not at all, and one write truncates it.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io;

use bytes::Buf as _;

use super::record::{
    BODY_BYTES_MAX, checked_body, end_key, head_key, number_at, part_key, with_checksum,
};
use super::sweeper::remove_step;
use super::{damaged, record};
use crate::codec::RECORD_BYTES_MAX;
use crate::disk::{Disk, KeyRange, Row, Table, read_page};
use crate::machine::Index;
use crate::types::Entry;

const HEAD_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;
const PIECE_BYTES_MAX: usize = BODY_BYTES_MAX - HEAD_BYTES;
const PARTS_MAX: u32 = (RECORD_BYTES_MAX / PIECE_BYTES_MAX as u64 + 1) as u32;

/// Rows read at once: at most 1 MiB.
const PAGE_ROWS: usize = 64;

/// Puts successive entries, and returns how many bytes they take.
pub(super) fn put(disk: &dyn Disk, entries: &[Entry]) -> io::Result<u64> {
    let mut bytes = 0;
    let mut first = 0;
    let mut run = Vec::new();
    for entry in entries {
        let before = run.len();
        run.extend([0; LENGTH_BYTES]);
        record::encode_entry(entry, &mut run)?;
        let entry_bytes = run.len() - before - LENGTH_BYTES;
        let length = u32::try_from(entry_bytes).map_err(io::Error::other)?;
        run[before..before + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        bytes += u64::from(length);
        if before == 0 {
            first = entry.log_id.index;
        } else if run.len() > PIECE_BYTES_MAX {
            put_run(disk, first, &run[..before])?;
            run.drain(..before);
            first = entry.log_id.index;
        }
    }
    if !run.is_empty() {
        put_run(disk, first, &run)?;
    }
    Ok(bytes)
}

fn put_run(disk: &dyn Disk, first: Index, whole: &[u8]) -> io::Result<()> {
    let mut pieces = whole.chunks(PIECE_BYTES_MAX);
    let head_piece = pieces.next().unwrap_or_default();
    let mut parts = 0_u32;
    for piece in pieces {
        parts += 1;
        let key = part_key(first, parts);
        disk.put(Table::Log, &key, &with_checksum(Table::Log, &key, &[piece]))?;
    }
    let checksum = crc32fast::hash(whole).to_le_bytes();
    let key = head_key(first);
    let head = with_checksum(Table::Log, &key, &[&parts.to_le_bytes(), &checksum, head_piece]);
    disk.put(Table::Log, &key, &head)
}

/// The first index of the last run that begins at or before entry `index`.
fn run_start(disk: &dyn Disk, index: Index) -> io::Result<Option<Index>> {
    let Some((key, _)) = disk.last_until(Table::Log, &head_key(index))? else { return Ok(None) };
    number_at(&key).map(Some).ok_or_else(|| misplaced(&key))
}

/// The last key of the rows that hold only entries before `index`. The log must hold `index`, too.
pub(super) fn last_key_before(disk: &dyn Disk, index: Index) -> io::Result<Option<Vec<u8>>> {
    Ok(run_start(disk, index)?.and_then(|first| first.checked_sub(1)).map(end_key))
}

/// One step of a truncation: removes the last run, or its entries from `end` on. Returns whether it was the last step.
pub(super) fn truncate_step(disk: &dyn Disk, end: Index) -> io::Result<bool> {
    let Some(first) = run_start(disk, Index::MAX)? else { return Ok(true) };
    if first >= end {
        // The head has the lowest key, so it is removed first.
        let mut left = Some(head_key(first)..=end_key(first));
        while let Some(keys) = left {
            left = remove_step(disk, Table::Log, keys)?;
        }
        return Ok(false);
    }
    let mut kept = Vec::new();
    let mut run = Entries::new(disk, first, Index::MAX)?;
    while let Some((entry, _)) = run.next()? {
        if entry.log_id.index >= end {
            put(disk, &kept)?;
            break;
        }
        kept.push(entry);
    }
    Ok(true)
}

/// The entries on the disk within a range, in order, each verified.
pub(super) struct Entries<'a> {
    disk: &'a dyn Disk,
    first: Index,
    last: Index,
    /// What is left of the run that was read last.
    run: VecDeque<(Entry, u64)>,
    page: VecDeque<Row>,
    /// The keys after this page. `None` means that it is the last page.
    unread: Option<KeyRange>,
    /// Keys of the parts without a head that were passed so far.
    pub(super) orphans: Vec<Vec<u8>>,
}

impl<'a> Entries<'a> {
    /// Reads the entries with `first ≤ index ≤ last`.
    pub(super) fn new(disk: &'a dyn Disk, first: Index, last: Index) -> io::Result<Entries<'a>> {
        let start = run_start(disk, first)?.unwrap_or(first);
        let unread = (first <= last).then(|| head_key(start)..=end_key(last));
        let (run, page, orphans) = Default::default();
        Ok(Entries { disk, first, last, run, page, unread, orphans })
    }

    /// The next entry and the bytes that it takes.
    pub(super) fn next(&mut self) -> io::Result<Option<(Entry, u64)>> {
        loop {
            while let Some((entry, bytes)) = self.run.pop_front() {
                let index = entry.log_id.index;
                if index > self.last {
                    return Ok(None);
                }
                if index >= self.first {
                    return Ok(Some((entry, bytes)));
                }
            }
            let Some((key, value)) = self.row()? else { return Ok(None) };
            let first = number_at(&key).ok_or_else(|| misplaced(&key))?;
            match key.len() {
                8 => self.read_run(first, &key, &value)?,
                // A part before the first entry is left over from an unfinished purge.
                12 if first < self.first => {}
                12 => self.orphans.push(key),
                _ => return Err(misplaced(&key)),
            }
        }
    }

    fn read_run(&mut self, first: Index, key: &[u8], value: &[u8]) -> io::Result<()> {
        let wrong = |what: &str| damaged(Table::Log, key, what);
        let body = checked_body(Table::Log, key, value)?;
        let (mut head, piece) =
            body.split_at_checked(HEAD_BYTES).ok_or_else(|| wrong("it is too short"))?;
        let (parts, checksum) = (head.get_u32_le(), head.get_u32_le());
        if parts > PARTS_MAX {
            return Err(wrong(&format!("it claims {parts} parts")));
        }
        let mut whole = Cow::Borrowed(piece);
        for part in 1..=parts {
            let row = self.row()?.filter(|(key, _)| key.starts_with(&part_key(first, part)));
            let (key, value) = row.ok_or_else(|| wrong(&format!("part {part} is missing")))?;
            whole.to_mut().extend_from_slice(checked_body(Table::Log, &key, &value)?);
        }
        if crc32fast::hash(&whole) != checksum {
            return Err(wrong("its parts do not belong together"));
        }
        let (mut rest, mut index) = (&*whole, first);
        while !rest.is_empty() {
            let (encoded, behind) =
                split_entry(rest).ok_or_else(|| wrong(&format!("entry {index} is cut short")))?;
            let entry = record::decode_entry(encoded).map_err(|error| wrong(&error))?;
            if entry.log_id.index != index {
                return Err(wrong(&format!("it holds entry {} as {index}", entry.log_id.index)));
            }
            self.run.push_back((entry, encoded.len() as u64));
            (rest, index) = (behind, index + 1);
        }
        Ok(())
    }

    fn row(&mut self) -> io::Result<Option<Row>> {
        if self.page.is_empty()
            && let Some(keys) = self.unread.clone()
        {
            let (page, unread) = read_page(self.disk, Table::Log, keys, PAGE_ROWS)?;
            (self.page, self.unread) = (page.into(), unread);
        }
        Ok(self.page.pop_front())
    }
}

/// Splits a run's bytes into its first entry and the rest.
fn split_entry(run: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = run.split_first_chunk::<LENGTH_BYTES>()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

fn misplaced(key: &[u8]) -> io::Error {
    damaged(Table::Log, key, "this key does not belong in the log")
}
