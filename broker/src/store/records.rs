//! Reads records from the segment files, by their log offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use rustix::io::Errno;
use signpost_remoting::message::{FIXED_BYTES, MAGIC_V1, StoredMessage, body_crc, sys_flag};

use super::derived::Derived;
use super::queues::Entry;
use super::segment::Segment;
use super::{LOG_DIRECTORY, MAX_APPEND_BYTES};
use crate::durable::if_found;

/// Records that are no further apart than this are read together.
const GAP_BYTES: u64 = 4096;
/// The maximum number of bytes read at once, unless one record alone has more.
const SPAN_BYTES: u64 = 1024 * 1024;
/// The store timestamp of every record begins within its first bytes.
const HEAD_BYTES: usize = 80;
/// This many unreadable messages are logged and counted.
const UNREADABLE_MAX: usize = 10_000;
/// Where the store timestamp lies in a record whose born host is IPv4.
const STORE_TIME_AT: usize = 56;
const IPV6_EXTRA_BYTES: usize = 12;
const MAGIC_AT: usize = 4;
const CRC_AT: usize = 8;
const QUEUE_ID_AT: usize = 12;
const QUEUE_OFFSET_AT: usize = 20;
const PHYSICAL_OFFSET_AT: usize = 28;
const SYS_FLAG_AT: usize = 36;
const BORN_PORT_AT: usize = 52;
const STORE_PORT_AT: usize = 68;
const BODY_LENGTH_AT: usize = 84;

/// Reads records while the writer appends further ones.
pub(super) struct Records {
    derived: Arc<Derived>,
    /// Sizes of the segments by where they begin.
    segments: Mutex<BTreeMap<u64, u64>>,
    /// Log offset and queue offset of the messages that could not be read and were skipped.
    pub(super) unreadable: Mutex<BTreeSet<(u64, i64)>>,
}

/// A message to be read: its queue entry, and the place in the queue that its record must name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) entry: Entry,
    pub(super) queue_id: i32,
    pub(super) queue_offset: i64,
}

impl Records {
    pub(super) fn new(derived: Arc<Derived>) -> Self {
        Self { derived, segments: Mutex::default(), unreadable: Mutex::default() }
    }

    /// The records of some messages, in their order, and separately the messages that cannot be read. Each record is
    /// checked: it is the one that was stored in this queue at this offset, with the same body.
    pub(super) fn all(&self, wanted: &[Wanted]) -> io::Result<(Vec<Bytes>, Vec<Wanted>)> {
        let (mut records, mut unreadable) = (Vec::with_capacity(wanted.len()), Vec::new());
        let mut rest = wanted;
        while let Some(first) = rest.first() {
            let start = first.entry.physical_offset;
            let Some(segment) = self.segment(start)? else {
                // Its entry points to where the log has nothing.
                unreadable.push(*first);
                rest = &rest[1..];
                continue;
            };
            let mut end = end_of(first);
            let more = rest[1..].iter().take_while(|next| {
                let from = next.entry.physical_offset;
                let is_near = from >= end && from - end <= GAP_BYTES && from < segment.end();
                let fits = is_near && end_of(next) - start <= SPAN_BYTES;
                end = if fits { end_of(next) } else { end };
                fits
            });
            let (span, behind) = rest.split_at(1 + more.count());
            let found = match read_span(&segment, span) {
                // Read each record alone, because some of them may be intact.
                Err(error) if is_damage(&error) && is_readable_elsewhere(&segment) => {
                    let alone = span.chunks(1).map(|one| match read_span(&segment, one) {
                        Err(error) if is_damage(&error) => Ok(None),
                        found => Ok(found?.remove(0)),
                    });
                    alone.collect::<io::Result<_>>()?
                }
                found => found?,
            };
            for (one, record) in span.iter().zip(found) {
                unreadable.extend(record.is_none().then_some(*one));
                records.extend(record);
            }
            rest = behind;
        }
        Ok((records, unreadable))
    }

    /// Logs each of these messages once, however many groups skip it.
    pub(super) fn note_unreadable(&self, topic: &str, unreadable: &[Wanted]) {
        let mut known = self.unreadable.lock();
        for Wanted { entry, queue_id, queue_offset } in unreadable {
            if known.len() < UNREADABLE_MAX && known.insert((entry.physical_offset, *queue_offset))
            {
                tracing::error!(
                    topic,
                    queue_id,
                    queue_offset,
                    log_offset = entry.physical_offset,
                    "a message cannot be read, and consumers pass over it: the log is damaged there, or \
                     the consume queue. To build the queues anew from the log, stop the broker, rename \
                     its file `checkpoint` and start it; if the start then refuses, rename it back"
                );
            }
        }
    }

    /// The message at this log offset, if the bytes there decode as one that names this offset.
    pub(super) fn find(&self, physical_offset: u64) -> io::Result<Option<StoredMessage>> {
        let Some(size) = self.bytes_at(physical_offset, 4)? else { return Ok(None) };
        let bytes = (&size[..]).get_u32() as usize;
        if !(FIXED_BYTES..=MAX_APPEND_BYTES).contains(&bytes) {
            return Ok(None);
        }
        let record = self.bytes_at(physical_offset, bytes)?;
        let message = record.and_then(|mut record| StoredMessage::decode(&mut record).ok());
        Ok(message.filter(|one| one.physical_offset == physical_offset.cast_signed()))
    }

    /// The queue offset of the record that begins there, and when it was stored, in ms since 1970.
    pub(super) fn store_time(&self, physical_offset: u64) -> io::Result<Option<(i64, i64)>> {
        let Some(head) = self.bytes_at(physical_offset, HEAD_BYTES)? else { return Ok(None) };
        let long = |at: usize| (&head[at..]).get_i64();
        let is_v6 = (&head[SYS_FLAG_AT..]).get_i32() & sys_flag::BORN_HOST_V6 != 0;
        let stored_ms = long(STORE_TIME_AT + if is_v6 { IPV6_EXTRA_BYTES } else { 0 });
        let is_record = long(PHYSICAL_OFFSET_AT) == physical_offset.cast_signed();
        Ok(is_record.then_some((long(QUEUE_OFFSET_AT), stored_ms)))
    }

    /// Bytes of the log. `None` means that the log does not have them, or that this place of the disk is damaged.
    fn bytes_at(&self, offset: u64, bytes: usize) -> io::Result<Option<Bytes>> {
        // Its file may have been removed meanwhile.
        let Some(segment) = if_found(self.segment(offset))?.flatten() else { return Ok(None) };
        let mut read = vec![0; bytes];
        match segment.file.read_exact_at(&mut read, offset - segment.start) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) if is_damage(&error) && is_readable_elsewhere(&segment) => Ok(None),
            done => done.map(|()| Some(read.into())),
        }
    }

    /// The segment that an offset lies in.
    fn segment(&self, offset: u64) -> io::Result<Option<Segment>> {
        let log = self.derived.queues.read().log();
        if log.contains(&offset) { self.holding(offset) } else { Ok(None) }
    }

    /// Clears the cached sizes, after segments have been removed or resized.
    pub(super) fn forget_sizes(&self) {
        self.segments.lock().clear();
    }

    /// The segment that an offset lies in, also if queues and index have not reached it.
    pub(super) fn holding(&self, offset: u64) -> io::Result<Option<Segment>> {
        let holding = |segments: &BTreeMap<u64, u64>| {
            let (start, bytes) = segments.range(..=offset).next_back()?;
            (offset - start < *bytes).then_some((*start, *bytes))
        };
        let mut segments = self.segments.lock();
        if holding(&segments).is_none() {
            // The writer may have begun another segment since the sizes were listed.
            *segments = self.derived.files.disk.list(LOG_DIRECTORY)?.into_iter().collect();
        }
        let Some((start, bytes)) = holding(&segments) else { return Ok(None) };
        Ok(Some(Segment { start, bytes, file: self.derived.files.get(LOG_DIRECTORY, start)? }))
    }
}

/// Reads neighbouring records with one read. A record that is not as it was stored is `None`.
fn read_span(segment: &Segment, span: &[Wanted]) -> io::Result<Vec<Option<Bytes>>> {
    let start = span.first().map_or(0, |first| first.entry.physical_offset);
    let end = span.last().map_or(start, end_of);
    let limit = SPAN_BYTES.max(MAX_APPEND_BYTES as u64);
    let mut read = vec![0; usize::try_from((end - start).min(limit)).unwrap_or_default()];
    segment.file.read_exact_at(&mut read, start - segment.start)?;
    let read = Bytes::from(read);
    let records = span.iter().map(|one| {
        let at = usize::try_from(one.entry.physical_offset - start).unwrap_or_default();
        let record = read.get(at..at + one.entry.bytes as usize)?;
        is_wanted(record, one).then(|| read.slice_ref(record))
    });
    Ok(records.collect())
}

/// Whether an error says that a place of the disk cannot be read, or that the file ends before it.
fn is_damage(error: &io::Error) -> bool {
    let of_system = Errno::from_io_error(error);
    error.kind() == io::ErrorKind::UnexpectedEof
        || of_system.is_some_and(|errno| [Errno::IO, Errno::BADMSG, Errno::UCLEAN].contains(&errno))
}

/// Whether the disk can be read at another place of the segment. If it cannot, the whole disk has failed, perhaps only
/// for a while, and not just this message.
fn is_readable_elsewhere(Segment { bytes, file, .. }: &Segment) -> bool {
    let can_read = |position| file.read_at(&mut [0], position).is_ok();
    file.forget_cache().is_ok() && (can_read(0) || can_read(bytes.saturating_sub(1)))
}

fn end_of(wanted: &Wanted) -> u64 {
    wanted.entry.physical_offset.saturating_add(wanted.entry.bytes.into())
}

/// Whether these bytes are the wanted record, with the same body, and a consumer can decode them. This is called for every
/// message that is read, so it decodes only what it compares.
fn is_wanted(record: &[u8], wanted: &Wanted) -> bool {
    if record.len() < FIXED_BYTES {
        return false;
    }
    let number = |at: usize| (&record[at..]).get_u32();
    let long = |at: usize| (&record[at..]).get_i64();
    let flags = number(SYS_FLAG_AT).cast_signed();
    let extra = |host| if flags & host == 0 { 0 } else { IPV6_EXTRA_BYTES };
    let born_v6 = extra(sys_flag::BORN_HOST_V6);
    let v6 = born_v6 + extra(sys_flag::STORE_HOST_V6);
    if number(0) as usize != record.len()
        || number(MAGIC_AT) != MAGIC_V1
        || number(QUEUE_ID_AT).cast_signed() != wanted.queue_id
        || long(QUEUE_OFFSET_AT) != wanted.queue_offset
        || long(PHYSICAL_OFFSET_AT) != wanted.entry.physical_offset.cast_signed()
        || record.len() < FIXED_BYTES + v6
        || (number(BORN_PORT_AT + born_v6) | number(STORE_PORT_AT + v6)) > u16::MAX.into()
    {
        return false;
    }
    let body = number(BODY_LENGTH_AT + v6) as usize;
    let Some((body, rest)) = record[BODY_LENGTH_AT + v6 + 4..].split_at_checked(body) else {
        return false;
    };
    has_right_end(rest) && body_crc(body) == number(CRC_AT)
}

/// Whether topic and properties, each after its length, take exactly these bytes, and the topic is UTF-8.
fn has_right_end(rest: &[u8]) -> bool {
    let topic =
        rest.split_first().and_then(|(length, rest)| rest.split_at_checked((*length).into()));
    let topic = topic.filter(|(topic, _)| str::from_utf8(topic).is_ok());
    let properties = topic.and_then(|(_, rest)| rest.split_at_checked(2));
    properties.is_some_and(|(mut length, rest)| usize::from(length.get_u16()) == rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_what_its_entry_says_or_refused() {
        // The message is so short that the flag of an IPv6 host makes its fields reach beyond its end.
        let message = super::super::bare_message("T", "body".into());
        let mut bytes = bytes::BytesMut::new();
        message.encode_into(&mut bytes).unwrap();
        let entry = Entry { physical_offset: 0, bytes: bytes.len() as u32, code: 0 };
        let wanted = Wanted { entry, queue_id: message.queue_id, queue_offset: 0 };
        assert!(is_wanted(&bytes, &wanted));
        assert!(!is_wanted(&bytes, &Wanted { queue_offset: 1, ..wanted }));
        assert!(!is_wanted(&bytes, &Wanted { queue_id: 9, ..wanted }));
        let entry = Entry { physical_offset: 1, ..entry };
        assert!(!is_wanted(&bytes, &Wanted { entry, ..wanted }));
        // A consumer stops at a record that it cannot decode, or whose body has another checksum.
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let is_handed_out = is_wanted(&damaged, &wanted);
            assert!(
                !is_handed_out || StoredMessage::decode(&mut damaged.freeze()).is_ok(),
                "{bit}"
            );
        }
    }
}
