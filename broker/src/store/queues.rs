//! Queues and keys in memory: where each queue begins and ends, and the entries and keys that are not in files yet.
//! There is no I/O here; [`super::derived`] writes them to files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::{Buf, BufMut};
use signpost_remoting::body::heartbeat::hash_code;
use signpost_remoting::message::{StoredMessage, properties};

use super::index::{self, Key};
use super::own::{self, Kind, QueueEnd};

/// The topic in which delayed messages wait. As in RocketMQ, its queue entries hold delivery times by the default
/// levels. The schedule does not use them.
pub(crate) const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
/// Size of an entry of a consume queue.
pub(super) const ENTRY_BYTES: u64 = 20;
/// Delays of the levels from 1 on, in ms. Source: RocketMQ `messageDelayLevel`.
const DELAY_LEVELS_MS: [i64; 18] = [
    1_000, 5_000, 10_000, 30_000, 60_000, 120_000, 180_000, 240_000, 300_000, 360_000, 420_000,
    480_000, 540_000, 600_000, 1_200_000, 1_800_000, 3_600_000, 7_200_000,
];

/// First and next offset of a queue; both 0 for one that does not exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueBounds {
    /// The first message that can be read (RocketMQ's logical minimum).
    pub min_offset: i64,
    /// The offset that the next message will get.
    pub max_offset: i64,
}

/// A message of a queue. Source: RocketMQ `ConsumeQueue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    /// Where its record begins in the log.
    pub(super) physical_offset: u64,
    /// Size of the record.
    pub(super) bytes: u32,
    /// What filters compare ([`filter_code`]).
    pub(super) code: i64,
}

impl Entry {
    pub(super) fn put(&self, dst: &mut impl BufMut) {
        dst.put_u64(self.physical_offset);
        dst.put_u32(self.bytes);
        dst.put_i64(self.code);
    }

    pub(super) fn get(mut src: &[u8]) -> Self {
        Self { physical_offset: src.get_u64(), bytes: src.get_u32(), code: src.get_i64() }
    }
}

/// The third field of a message's queue entry, from its properties `TAGS` and `DELAY`: the hash of its tag, or 0
/// without one. For a delayed message it is the time at which it would be due with RocketMQ's default
/// levels. Source: RocketMQ `CommitLog.checkMessageAndReturnSize`.
fn filter_code(message: &StoredMessage, tag: Option<&str>, level: Option<&str>) -> i64 {
    if message.topic == SCHEDULE_TOPIC
        && let Some(Ok(level)) = level.map(str::parse::<usize>)
        && level > 0
    {
        let level = level.min(DELAY_LEVELS_MS.len());
        return message.store_timestamp_ms + DELAY_LEVELS_MS[level - 1];
    }
    hash_code(tag.unwrap_or_default()).into()
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// First offset that can be read.
    pub(super) min: i64,
    /// First offset whose entry is not in a file.
    pub(super) written: i64,
    /// The entries from there on.
    pub(super) tail: Vec<Entry>,
    /// The log offset of its last message; 0 if none is known.
    pub(super) last_physical: u64,
}

impl Queue {
    /// The offset that the next message gets.
    pub(super) fn next(&self) -> i64 {
        self.written + self.tail.len() as i64
    }

    /// Makes an empty queue continue at this offset.
    pub(super) fn begin_at(&mut self, offset: i64) {
        (self.min, self.written) = (offset, offset);
    }
}

/// All queues and keys, up to a log offset.
#[derive(Debug, Default)]
pub(super) struct Queues {
    pub(super) topics: BTreeMap<String, BTreeMap<i32, Queue>>,
    /// Keys that are not in the index yet.
    pub(super) keys: Vec<Key>,
    /// The number of entries and keys that are not in files yet.
    pub(super) unwritten: usize,
    /// Topics that were deleted and whose files are still there.
    pub(super) deleted: BTreeSet<String>,
    /// Log offset of the first segment.
    pub(super) log_min: u64,
    /// The log offset after the last batch that was applied.
    pub(super) log_end: u64,
}

impl Queues {
    /// A queue, if it has ever had a message.
    pub(super) fn queue(&self, topic: &str, queue_id: i32) -> Option<&Queue> {
        self.topics.get(topic)?.get(&queue_id)
    }

    pub(super) fn queue_mut(&mut self, topic: &str, queue_id: i32) -> Option<&mut Queue> {
        self.topics.get_mut(topic)?.get_mut(&queue_id)
    }

    /// Each queue with its topic and its id, in their order.
    pub(super) fn all(&self) -> impl Iterator<Item = (&String, i32, &Queue)> {
        self.topics.iter().flat_map(|(topic, queues)| {
            queues.iter().map(move |(queue_id, queue)| (topic, *queue_id, queue))
        })
    }

    /// Topic and id of each queue that is `wanted`.
    pub(super) fn names_where(&self, wanted: impl Fn(&Queue) -> bool) -> Vec<(String, i32)> {
        let all = self.all().filter(|(_, _, queue)| wanted(queue));
        all.map(|(topic, queue_id, _)| (topic.clone(), queue_id)).collect()
    }

    /// First and next offset of a queue; both 0 for one that does not exist.
    pub(super) fn bounds(&self, topic: &str, queue_id: i32) -> QueueBounds {
        let bounds =
            |queue: &Queue| QueueBounds { min_offset: queue.min, max_offset: queue.next() };
        self.queue(topic, queue_id).map(bounds).unwrap_or_default()
    }

    /// A queue, made if there is none.
    pub(super) fn ensure(&mut self, topic: &str, queue_id: i32) -> &mut Queue {
        if !self.topics.contains_key(topic) {
            self.topics.insert(topic.to_owned(), BTreeMap::new());
        }
        let queues = self.topics.get_mut(topic).expect("put there if it was missing");
        queues.entry(queue_id).or_default()
    }

    /// The log offsets from the first segment to the end of the last batch.
    pub(super) fn log(&self) -> Range<u64> {
        self.log_min..self.log_end
    }

    /// The number of messages that can be read.
    pub(super) fn messages(&self) -> u64 {
        self.all().map(|(.., queue)| (queue.next() - queue.min).cast_unsigned()).sum()
    }

    /// Applies the next record of the log. It fails if a message's queue offset is not the next offset of its queue, which
    /// means that this store did not write the log. Only an empty queue may skip forward.
    pub(super) fn add(&mut self, message: &StoredMessage) -> Result<(), String> {
        match own::kind(message) {
            Kind::Message => self.add_message(message)?,
            Kind::TableChange => {}
            Kind::Deletion(topic) => self.delete(topic),
            Kind::Ends(ends) => {
                for (topic, queue_id, next) in ends {
                    let queue = self.ensure(&topic, queue_id);
                    // Only an empty queue is moved forward. Any other queue gets its end from its messages in the log.
                    if queue.next() < next && queue.min == queue.next() {
                        queue.begin_at(next);
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether [`Self::add`] would refuse this message.
    pub(super) fn is_out_of_order(&self, message: &StoredMessage) -> bool {
        let QueueBounds { min_offset, max_offset } = self.bounds(&message.topic, message.queue_id);
        let offset = message.queue_offset;
        offset != max_offset
            && (min_offset != max_offset || offset < max_offset)
            && own::kind(message) == Kind::Message
    }

    /// Makes the queue of this message begin with it. A stock master writes nothing into its log when it deletes a topic,
    /// so only the offsets of a later topic of that name show it.
    pub(super) fn begin_anew(&mut self, message: &StoredMessage) {
        let queue = self.ensure(&message.topic, message.queue_id);
        let forgotten = std::mem::take(&mut queue.tail).len();
        queue.begin_at(message.queue_offset);
        self.unwritten -= forgotten;
    }

    /// Makes a queue end before this offset. All its entries must be in files.
    pub(super) fn end_at(&mut self, topic: &str, queue_id: i32, next: i64, last_physical: u64) {
        let Some(of_topic) = self.topics.get_mut(topic) else { return };
        if next == 0 {
            of_topic.remove(&queue_id);
        } else if let Some(queue) = of_topic.get_mut(&queue_id) {
            (queue.written, queue.last_physical) = (next, last_physical);
        }
        if of_topic.is_empty() {
            self.topics.remove(topic);
        }
    }

    fn add_message(&mut self, message: &StoredMessage) -> Result<(), String> {
        let StoredMessage { ref topic, queue_id, queue_offset: offset, .. } = *message;
        let queue = self.ensure(topic, queue_id);
        let next = queue.next();
        if next != offset {
            if queue.min != next || offset < next {
                return Err(format!(
                    "queue {queue_id} of {topic} goes from offset {next} to {offset}"
                ));
            }
            // The log no longer holds the queue's first messages.
            queue.begin_at(offset);
        }
        let names = [properties::TAGS, properties::DELAY, properties::UNIQ_KEY, properties::KEYS];
        let [tag, level, unique, keys] = properties::get_each(&message.properties, names);
        queue.last_physical = message.physical_offset.cast_unsigned();
        queue.tail.push(Entry {
            physical_offset: queue.last_physical,
            bytes: u32::try_from(message.encoded_bytes()).unwrap_or(u32::MAX),
            code: filter_code(message, tag, level),
        });
        let known = self.keys.len();
        self.keys.extend(index::keys(unique, keys).map(|key| Key {
            hash: index::key_hash(topic, key),
            physical_offset: message.physical_offset.cast_unsigned(),
            store_timestamp_ms: message.store_timestamp_ms,
        }));
        self.unwritten += 1 + self.keys.len() - known;
        Ok(())
    }

    fn delete(&mut self, topic: &str) {
        if let Some(queues) = self.topics.remove(topic) {
            self.unwritten -= queues.values().map(|queue| queue.tail.len()).sum::<usize>();
            self.deleted.insert(topic.to_owned());
        }
    }

    /// Ends of the queues whose last message lies before a log offset.
    pub(super) fn ends_before(&self, log_offset: u64) -> Vec<QueueEnd> {
        let is_before = |queue: &Queue| queue.next() > 0 && queue.last_physical < log_offset;
        let before = self.all().filter(|(.., queue)| is_before(queue));
        before.map(|(topic, queue_id, queue)| (topic.clone(), queue_id, queue.next())).collect()
    }
}

/// The next offset of each queue that is being written. It is ahead of [`Queues`] by the messages of the present batch.
#[derive(Debug, Default)]
pub(super) struct NextOffsets(BTreeMap<String, BTreeMap<i32, i64>>);

impl NextOffsets {
    /// Takes the next offset of a queue. For a queue that was not written before, `known` returns its bounds.
    pub(super) fn take(
        &mut self,
        topic: &str,
        queue_id: i32,
        known: impl FnOnce() -> QueueBounds,
    ) -> i64 {
        if let Some(next) = self.0.get_mut(topic).and_then(|queues| queues.get_mut(&queue_id)) {
            *next += 1;
            return *next - 1;
        }
        let first = known().max_offset;
        self.0.entry(topic.to_owned()).or_default().insert(queue_id, first + 1);
        first
    }

    /// Releases the offsets that [`take`](Self::take) returned last, because these messages were not stored.
    pub(super) fn give_back(&mut self, messages: &[StoredMessage]) {
        for StoredMessage { topic, queue_id, queue_offset, .. } in messages.iter().rev() {
            if let Some(next) = self.0.get_mut(topic).and_then(|of| of.get_mut(queue_id)) {
                *next = *queue_offset;
            }
        }
    }

    /// A topic has been deleted. Its queues begin again at offset 0.
    pub(super) fn forget(&mut self, topic: &str) {
        self.0.remove(topic);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_of_a_tag_keeps_its_sign() {
        let code = |tag| super::filter_code(&crate::store::tests::message(0), tag, None);
        assert_eq!([None, Some("polygenelubricants")].map(code), [0, i64::from(i32::MIN)]);
    }
}
