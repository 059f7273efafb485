//! Records that the store writes for itself: commit marks, table changes, topic deletions, and the ends of queues. They are
//! messages of topics that nobody may send to. So the log contains only RocketMQ's records, and queues can be rebuilt
//! from the log alone.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use signpost_remoting::message::{FIXED_BYTES, StoredMessage};

pub(crate) const DELETION_TOPIC: &str = "SYS_TOPIC_DELETION";
pub(crate) const QUEUE_ENDS_TOPIC: &str = "SYS_QUEUE_ENDS";
/// Topic of the changes of a master's tables. No client can have used it, because its name is not legal.
pub(super) const TABLE_CHANGE_TOPIC: &str = "SYS_TABLE.CHANGE";
pub(crate) const COMMIT_MARK_TOPIC: &str = "SYS_COMMIT_MARK";
const MARK_BODY_BYTES: usize = 28;
/// Size of a commit mark's record.
pub(super) const MARK_BYTES: usize = FIXED_BYTES + MARK_BODY_BYTES + COMMIT_MARK_TOPIC.len();

/// The size at which a record of queue ends is full. It may exceed this by one entry, and must fit the smallest segment.
const ENDS_BYTES: usize = 60 * 1024;

/// Topic, id and next offset of a queue.
pub(super) type QueueEnd = (String, i32, i64);

/// What a message in the log means to the store.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind<'a> {
    /// A message for consumers.
    Message,
    /// The topic was deleted, with all its messages before this one.
    Deletion(&'a str),
    /// These queues had reached at least these offsets. The log no longer holds their messages.
    Ends(Vec<QueueEnd>),
    /// A master tells its slaves of a change of its topics or groups.
    TableChange,
}

pub(super) fn kind(message: &StoredMessage) -> Kind<'_> {
    match &*message.topic {
        DELETION_TOPIC => Kind::Deletion(std::str::from_utf8(&message.body).unwrap_or_default()),
        QUEUE_ENDS_TOPIC => Kind::Ends(read_ends(message.body.clone())),
        TABLE_CHANGE_TOPIC => Kind::TableChange,
        _ => Kind::Message,
    }
}

/// The record of a topic's deletion. A start that replays the log forgets the topic's earlier messages when it reaches
/// this record.
pub(super) fn deletion(topic: &str) -> StoredMessage {
    bare_message(DELETION_TOPIC, Bytes::copy_from_slice(topic.as_bytes()))
}

/// The records that keep the ends of queues whose last messages are about to be removed with old segments. Without them
/// the next messages would get offsets that consumers have seen before.
pub(super) fn ends(ends: &[QueueEnd]) -> Vec<StoredMessage> {
    let (mut records, mut body) = (Vec::new(), BytesMut::new());
    for (topic, queue_id, next) in ends {
        body.put_u8(u8::try_from(topic.len()).unwrap_or(u8::MAX));
        body.put_slice(topic.as_bytes());
        body.put_i32(*queue_id);
        body.put_i64(*next);
        if body.len() >= ENDS_BYTES {
            records.push(bare_message(QUEUE_ENDS_TOPIC, body.split().freeze()));
        }
    }
    if !body.is_empty() {
        records.push(bare_message(QUEUE_ENDS_TOPIC, body.freeze()));
    }
    records
}

fn read_ends(mut body: Bytes) -> Vec<QueueEnd> {
    let mut ends = Vec::new();
    while let Some(length) = body.first().map(|length| usize::from(*length))
        && body.len() >= 1 + length + 12
    {
        body.advance(1);
        let topic = String::from_utf8_lossy(&body.split_to(length)).into_owned();
        ends.push((topic, body.get_i32(), body.get_i64()));
    }
    ends
}

/// A message with nothing but a topic and a body.
pub fn bare_message(topic: &str, body: Bytes) -> StoredMessage {
    StoredMessage { body, topic: topic.to_owned(), ..StoredMessage::default() }
}

/// The commit mark: a record after each batch, with the start of the batch and a checksum of its bytes. It shows whether a
/// batch was written completely before a power cut. The checksum of a message cannot show that, because it covers only the
/// body, not the topic and the properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// Log offset of the batch's first record.
    pub(super) batch_start: u64,
    /// CRC-32 of all bytes from there to the mark.
    pub(super) crc: u32,
    /// The log was synced up to this offset when the mark was written. So a broken record before it is damage, not an
    /// interrupted write.
    pub(super) synced: u64,
}

impl Mark {
    /// Appends the mark's record, which will be written at this log offset.
    pub(super) fn put(self, dst: &mut BytesMut, offset: u64, log_id: u64, now_ms: i64) {
        let mut body = BytesMut::with_capacity(MARK_BODY_BYTES);
        body.put_u64(self.batch_start);
        body.put_u32(self.crc);
        body.put_u64(log_id);
        body.put_u64(self.synced);
        let record = StoredMessage {
            physical_offset: offset.cast_signed(),
            born_timestamp_ms: now_ms,
            store_timestamp_ms: now_ms,
            ..bare_message(COMMIT_MARK_TOPIC, body.freeze())
        };
        record.encode_into(dst).expect("a mark's topic and properties are short");
    }

    /// Reads a record as a mark, and returns it with the id of its log. `None` means that it is no mark, or is not at
    /// the offset that it names.
    pub(super) fn of(record: &StoredMessage, offset: u64) -> Option<(Self, u64)> {
        let is_mark = record.topic == COMMIT_MARK_TOPIC
            && record.body.len() == MARK_BODY_BYTES
            && record.properties.is_empty()
            && record.physical_offset == offset.cast_signed();
        if !is_mark {
            return None;
        }
        let mut body = &record.body[..];
        let (batch_start, crc, id) = (body.get_u64(), body.get_u32(), body.get_u64());
        Some((Self { batch_start, crc, synced: body.get_u64() }, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_read_as_they_were_written() {
        let end = |n: i32| (format!("%RETRY%g{n}"), n % 7, 1 << 40 | i64::from(n));
        let all: Vec<QueueEnd> = (0..5000).map(end).collect();
        let records = ends(&all);
        assert!(records.len() > 1);
        assert!(
            records.iter().all(|one| one.encoded_bytes() + 1024 < 64 * 1024),
            "any segment has room"
        );
        let read = records.iter().flat_map(|record| match kind(record) {
            Kind::Ends(ends) => ends,
            other => panic!("{other:?}"),
        });
        assert_eq!(read.collect::<Vec<_>>(), all);
        assert_eq!(kind(&deletion("T")), Kind::Deletion("T"));
        let cut_short = bare_message(QUEUE_ENDS_TOPIC, Bytes::from_static(b"\x05ab"));
        assert_eq!(kind(&cut_short), Kind::Ends(vec![]));
    }
}
