//! Replays the log at a start, batch by batch, from the offset that queues and index have reached.
//!
//! A batch is valid if its commit mark is right. The log ends before the first batch that is not valid. Usually such a
//! batch was being written, or not synced yet, when the machine stopped. It is cut off.
//!
//! The log is damaged, and the start is refused, in three cases: another segment follows; a later mark says that the log
//! was synced beyond this place; or the file ends inside the batch, at a broker that was never in a group.
//!
//! In the log of a group's member each record counts as a batch of its own (`replica_file.rs`).

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use crc32fast::Hasher;
use signpost_remoting::message::{FIXED_BYTES, MAGIC_V1, MAGIC_V2, StoredMessage};

use super::disk::{Disk, segment_name};
use super::own::{COMMIT_MARK_TOPIC, MARK_BYTES, Mark};
use super::replica_file::{ReplicaFile, may_be_torn};
use super::segment::{self, BLANK_BYTES, BLANK_MAGIC, MAX_BATCH_BYTES, Segment};
use super::{IoContext, LOG_DIRECTORY, StoreError};

/// Bytes read from a segment at once.
const READ_BYTES: usize = 1024 * 1024;
/// A crash leaves fewer zeros than this between the log's end and a later batch.
const GAP_BYTES_MAX: u64 = 2 * MAX_BATCH_BYTES as u64;

/// Is called with the messages of each batch, and the log offset at which the batch ends.
pub(super) type OnBatch<'a> = &'a mut dyn FnMut(&[StoredMessage], u64) -> Result<(), Refusal>;

/// Why the messages of a batch were not accepted.
pub(super) enum Refusal {
    /// The content of the log is wrong.
    Wrong(String),
    Failed(StoreError),
}

#[derive(Default)]
pub(super) struct Replayed {
    /// Offset at which the next record will lie.
    pub(super) end: u64,
    /// Whether the scan of the last segment stopped before it reached a blank.
    pub(super) is_unfinished: bool,
    /// The number of messages that were cut off, because their batch was never acknowledged as synced.
    pub(super) cut_messages: u64,
    /// The segment that is written next; none in an empty directory.
    pub(super) last: Option<Segment>,
    /// Whether bytes of an incomplete batch follow the end.
    pub(super) torn: bool,
}

impl Replayed {
    /// Fails if the log ends before an offset that it is known to have reached.
    fn reaching(self, reached: u64) -> Result<Self, StoreError> {
        if self.end >= reached {
            return Ok(self);
        }
        let start = self.last.map_or(self.end, |segment| segment.start);
        Err(damaged(
            start,
            self.end,
            format!("the log ends here, but reached to {reached} at least"),
        ))
    }
}

/// The log offset of the first segment on the disk; 0 if there is none.
pub(super) fn first_offset(disk: &dyn Disk) -> Result<u64, StoreError> {
    Ok(segment::list(disk)?.first().map_or(0, |(start, _)| *start))
}

/// Replays the log from the batch at offset `from` on, changing nothing. Leftover segments before `log_min` are ignored.
pub(super) fn replay(
    disk: &dyn Disk,
    log_id: u64,
    log_min: u64,
    from: u64,
    on_batch: OnBatch<'_>,
) -> Result<Replayed, StoreError> {
    replay_and_search(disk, log_id, log_min, from, GAP_BYTES_MAX, on_batch)
}

/// Like [`replay`]. It stops searching for later batches after `gap_bytes` zeros.
fn replay_and_search(
    disk: &dyn Disk,
    log_id: u64,
    log_min: u64,
    from: u64,
    gap_bytes: u64,
    on_batch: OnBatch<'_>,
) -> Result<Replayed, StoreError> {
    let trusted_to =
        ReplicaFile::read(disk)?.map(|file| file.trusted_to.min(file.cut_at.unwrap_or(u64::MAX)));
    let mut files = segment::list(disk)?;
    files.retain(|(start, bytes)| start + bytes > log_min || *bytes == 0);
    if let Some((start, _)) = files.first()
        && *start > log_min
    {
        let reason = "the segments before it are missing".to_owned();
        return Err(damaged(*start, log_min, reason));
    }
    let mut replayed = Replayed { end: log_min, ..Replayed::default() };
    for (position, &(start, bytes)) in files.iter().enumerate() {
        let next = files.get(position + 1).map(|(start, _)| *start);
        if next.is_some_and(|next| next != start + bytes) {
            let reason = format!("it has {bytes} bytes, the next file does not begin behind it");
            return Err(damaged(start, start + bytes, reason));
        }
        if start + bytes <= from && next.is_some() {
            continue;
        }
        let file = disk.open(LOG_DIRECTORY, start).context("open a segment")?;
        let segment = Segment { start, bytes, file };
        let from = from.clamp(start, segment.end());
        let mut scan = Scan {
            segment: &segment,
            window: Bytes::new(),
            window_start: 0,
            log_id,
            offset: from,
            batch_start: from,
            crc: Hasher::new(),
            pending: Vec::new(),
            // A segment is synced before the next one is made.
            trusted_to: trusted_to.map(|offset| if next.is_some() { u64::MAX } else { offset }),
        };
        let stopped = scan.run(on_batch)?;
        (replayed.end, replayed.is_unfinished) = (scan.batch_start, stopped.is_some());
        if let Some(reason) = stopped {
            if next.is_some() {
                return Err(damaged(start, scan.batch_start, reason));
            }
            replayed.torn = scan.is_torn(&reason, gap_bytes)?;
            replayed.cut_messages = scan.pending.len() as u64;
        }
        replayed.last = Some(segment);
    }
    replayed.reaching(from.max(trusted_to.unwrap_or(0)))
}

/// Fails unless the whole log can be replayed, and covers these offsets at least. It reads the last segment to its end,
/// because damage may have left any number of zeros before later messages.
pub(super) fn require_log(disk: &dyn Disk, log_id: u64, log: Range<u64>) -> Result<(), StoreError> {
    let all = replay_and_search(disk, log_id, log.start, log.start, u64::MAX, &mut |_, _| Ok(()))?;
    all.reaching(log.end).map(drop)
}

/// Whether the log begins with data, but no commit mark follows within the size of a batch. A replay would take all that
/// for a batch that was never synced, and cut it off.
pub(super) fn has_unmarked_start(disk: &dyn Disk) -> Result<bool, StoreError> {
    let Some(&(start, _)) = segment::list(disk)?.first() else { return Ok(false) };
    let mut head = vec![0; MAX_BATCH_BYTES];
    let file = disk.open(LOG_DIRECTORY, start).context("open a segment")?;
    file.read_up_to(&mut head, 0).context("read a segment")?;
    let head = Bytes::from(head);
    let is_mark = |at| mark_in(head.slice(at..), start + at as u64).is_some();
    Ok(!is_zero(&head) && !mark_starts(&head).any(is_mark))
}

/// Fails if the log is blank where the checkpoint has a message. Segments have their full size from the start, so a replay
/// from the checkpoint does not notice an older copy of one.
pub(super) fn require_message_at(disk: &dyn Disk, offset: u64) -> Result<(), StoreError> {
    let segments = segment::list(disk)?;
    let Some(&(start, _)) = segments.iter().rfind(|(start, _)| *start <= offset) else {
        return Ok(());
    };
    let (file, mut size) = (disk.open(LOG_DIRECTORY, start).context("open a segment")?, [0; 4]);
    file.read_up_to(&mut size, offset - start).context("read a segment")?;
    let reason = "the newest message is missing, as in an older copy of the log";
    if size == [0; 4] { Err(damaged(start, offset, reason.to_owned())) } else { Ok(()) }
}

fn damaged(start: u64, offset: u64, reason: String) -> StoreError {
    StoreError::Damaged { file: segment_name(start), offset, reason }
}

/// One segment that is being read.
struct Scan<'a> {
    segment: &'a Segment,
    /// The piece of the segment that was read last, and its log offset.
    window: Bytes,
    window_start: u64,
    log_id: u64,
    offset: u64,
    /// The start of the batch that is being read. All batches before it are valid.
    batch_start: u64,
    crc: Hasher,
    /// The batch's messages.
    pending: Vec<StoredMessage>,
    /// In the log of a group's member: the records before this offset are known to be synced.
    trusted_to: Option<u64>,
}

impl Scan<'_> {
    /// Reads up to the end of the segment. Returns a reason if the valid batches end before.
    fn run(&mut self, on_batch: OnBatch<'_>) -> Result<Option<String>, StoreError> {
        if self.offset == self.segment.end() {
            return Ok(None);
        }
        loop {
            let rest = self.segment.end() - self.offset;
            let mut head = self.read(self.offset, BLANK_BYTES)?;
            if head.len() < BLANK_BYTES {
                self.refuse_cut_file(!self.pending.is_empty() || !is_zero(&head))?;
                return Ok(Some("the segment has no end".to_owned()));
            }
            let (size, magic) = (head.get_u32(), head.get_u32());
            if magic == BLANK_MAGIC && u64::from(size) == rest && self.pending.is_empty() {
                self.batch_start = self.segment.end();
                return Ok(None);
            }
            let bytes = size as usize;
            let is_record = magic == MAGIC_V1 || (magic == MAGIC_V2 && self.trusted_to.is_some());
            self.refuse_cut_file(is_record && u64::from(size) > rest)?;
            if !is_record || bytes < FIXED_BYTES || u64::from(size) > rest {
                return Ok(Some(format!("no record begins with {size:#x}, {magic:#x}")));
            }
            let record = self.read(self.offset, bytes)?;
            let message = match StoredMessage::decode(&mut record.clone()) {
                Ok(message) => message,
                Err(error) => return Ok(Some(error.to_string())),
            };
            if message.physical_offset != self.offset.cast_signed() {
                let says = message.physical_offset;
                return Ok(Some(format!("the record says that it lies at {says}")));
            }
            let end = self.offset + bytes as u64;
            if let Some(trusted_to) = self.trusted_to {
                if self.offset >= trusted_to && may_be_torn(&message) {
                    return Ok(Some("a part of the record is missing".to_owned()));
                }
                self.pending.extend(Some(message).filter(|one| one.topic != COMMIT_MARK_TOPIC));
                self.end_batch(end, on_batch)?;
            } else if message.topic == COMMIT_MARK_TOPIC {
                let Some((mark, log_id)) = Mark::of(&message, self.offset) else {
                    return Ok(Some("a commit mark is malformed".to_owned()));
                };
                // The id is covered by a checksum, so an interrupted write cannot have changed it.
                if log_id != self.log_id {
                    return Err(StoreError::OtherLog { offset: self.offset, log_id });
                }
                if (mark.batch_start, mark.crc) != (self.batch_start, self.crc.clone().finalize()) {
                    return Ok(Some("the batch is not what its mark says".to_owned()));
                }
                self.end_batch(end, on_batch)?;
            } else {
                self.crc.update(&record);
                self.pending.push(message);
            }
            self.offset = end;
        }
    }

    /// Fails if the file ends inside a batch. A segment gets its size before the first write, and is cut only between batches.
    fn refuse_cut_file(&self, ends_in_batch: bool) -> Result<(), StoreError> {
        if ends_in_batch && self.trusted_to.is_none() {
            let reason = "the file ends inside a batch of messages, as an incomplete copy does";
            return Err(damaged(self.segment.start, self.batch_start, reason.to_owned()));
        }
        Ok(())
    }

    /// Hands over the batch that ends at this log offset, and begins the next one.
    fn end_batch(&mut self, end: u64, on_batch: OnBatch<'_>) -> Result<(), StoreError> {
        on_batch(&std::mem::take(&mut self.pending), end).map_err(|refusal| match refusal {
            Refusal::Failed(error) => error,
            Refusal::Wrong(reason) => damaged(self.segment.start, self.batch_start, reason),
        })?;
        (self.batch_start, self.crc) = (end, Hasher::new());
        Ok(())
    }

    /// Whether anything but zeros lies within `gap_bytes` after the end of the log, which ends for this reason. If so, the
    /// whole rest would be erased, so it is searched: a commit mark there may prove that the log was synced beyond its end.
    fn is_torn(&mut self, reason: &str, gap_bytes: u64) -> Result<bool, StoreError> {
        let (segment, end) = (self.segment, self.batch_start);
        let (mut offset, mut not_blank) = (end, false);
        while not_blank || offset - end < gap_bytes {
            let bytes = self.read(offset, READ_BYTES)?;
            if bytes.is_empty() {
                break;
            }
            let blank = is_zero(&bytes);
            not_blank |= !blank;
            for at in mark_starts(if blank { &[] } else { &bytes }) {
                let found = offset + at as u64;
                let proves = mark_in(self.read(found, MARK_BYTES)?, found)
                    .is_some_and(|(mark, log_id)| log_id == self.log_id && mark.synced > end);
                if proves {
                    let reason =
                        format!("{reason}; the commit mark at {found} says that it was whole");
                    return Err(damaged(segment.start, end, reason));
                }
            }
            // The next piece overlaps with this one, because a mark may begin just before the boundary.
            offset += (bytes.len().saturating_sub(BLANK_BYTES - 1)).max(1) as u64;
        }
        Ok(not_blank)
    }

    /// The bytes at a log offset; fewer where the file ends.
    fn read(&mut self, offset: u64, bytes: usize) -> Result<Bytes, StoreError> {
        let inside = offset.checked_sub(self.window_start).map_or(usize::MAX, |at| at as usize);
        if inside.saturating_add(bytes) <= self.window.len() {
            return Ok(self.window.slice(inside..inside + bytes));
        }
        let rest = self.segment.end().saturating_sub(offset);
        let mut piece = BytesMut::zeroed(rest.min(bytes.max(READ_BYTES) as u64) as usize);
        let filled = self.segment.file.read_up_to(&mut piece, offset - self.segment.start);
        piece.truncate(filled.context("read a segment")?);
        (self.window, self.window_start) = (piece.freeze(), offset);
        Ok(self.window.slice(..bytes.min(self.window.len())))
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    // Comparing slices is many times faster than looking at each byte.
    bytes.chunks(4096).all(|page| page == &[0; 4096][..page.len()])
}

/// The commit mark, and its log's id, with which these bytes at this log offset begin.
fn mark_in(mut bytes: Bytes, offset: u64) -> Option<(Mark, u64)> {
    Mark::of(&StoredMessage::decode(&mut bytes).ok()?, offset)
}

/// The positions at which the size and the magic number of a commit mark occur.
fn mark_starts(bytes: &[u8]) -> impl Iterator<Item = usize> {
    let head = [(MARK_BYTES as u32).to_be_bytes(), MAGIC_V1.to_be_bytes()];
    bytes.windows(8).enumerate().filter(move |(_, at)| *at == head.as_flattened()).map(|(at, _)| at)
}
