//! Finds messages by physical offset, by key and by time.

use std::io;

use bytes::{Bytes, BytesMut};
use signpost_remoting::message::{StoredMessage, properties};

use super::queues::Entry;
use super::read::{Boundary, QueueBounds, Reader};
use super::{IoContext, StoreError, index};
use crate::durable::if_found;

/// The maximum number of messages that one search by key checks.
const SEARCH_MESSAGES: usize = 10_000;
/// One search returns at most this many bytes, so that the answer fits into a frame of 16 MiB.
const SEARCH_BYTES: usize = 15 << 20;
/// A search by time looks past at most this many unreadable messages in a row.
const UNREADABLE_RUN_MAX: usize = 1024;

impl Reader {
    /// The record at a physical offset; none where no message begins, or its topic was deleted.
    pub(crate) fn message_at(&self, physical_offset: i64) -> Result<Option<Bytes>, StoreError> {
        let Ok(offset) = u64::try_from(physical_offset) else { return Ok(None) };
        let message = self.present(offset).context("read a message")?;
        Ok(message.as_ref().and_then(encoded))
    }

    /// The message at a physical offset, if a queue has it. Bytes inside a message may look like a record, so only an
    /// entry of a queue proves that there is one.
    fn present(&self, physical_offset: u64) -> io::Result<Option<StoredMessage>> {
        let found = self.0.records.find(physical_offset)?;
        let end = |one: &StoredMessage| physical_offset + one.encoded_bytes() as u64;
        let confirmed = found.filter(|one| end(one) <= self.confirm_offset());
        let Some(message) = confirmed else { return Ok(None) };
        let entry = self.entry(&message.topic, message.queue_id, message.queue_offset)?;
        let is_there = entry.is_some_and(|entry| entry.physical_offset == physical_offset);
        Ok(is_there.then_some(message))
    }

    fn entry(&self, topic: &str, queue_id: i32, offset: i64) -> io::Result<Option<Entry>> {
        // Its file may have been removed meanwhile.
        if_found(self.0.derived.entry(topic, queue_id, offset)).map(Option::flatten)
    }

    /// The log offset of a queue's message. `None` means that there is no such message, or its entry cannot be read.
    /// Reads files.
    pub(crate) fn position(&self, topic: &str, queue_id: i32, queue_offset: i64) -> Option<u64> {
        Some(self.0.derived.entry(topic, queue_id, queue_offset).ok()??.physical_offset)
    }

    /// Records of a topic with this key (one of KEYS, or UNIQ_KEY), stored from `begin_ms` to
    /// `end_ms`, both included; the latest `max` of them, the latest first. Reads at most 10,000
    /// messages whose keys have the same hash.
    pub(crate) fn by_key(
        &self,
        topic: &str,
        key: &str,
        max: usize,
        begin_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Bytes>, StoreError> {
        let (mut found, mut bytes, what) = (Vec::new(), 0, "search by key");
        for physical_offset in self.candidates(topic, key, (begin_ms, end_ms)).context(what)? {
            if found.len() == max || bytes > SEARCH_BYTES {
                break;
            }
            let Some(message) = self.present(physical_offset).context(what)? else { continue };
            let names = [properties::UNIQ_KEY, properties::KEYS];
            let [unique, keys] = properties::get_each(&message.properties, names);
            if message.topic == topic
                && (begin_ms..=end_ms).contains(&message.store_timestamp_ms)
                && index::keys(unique, keys).any(|one| one == key)
            {
                bytes += message.encoded_bytes();
                found.extend(encoded(&message).filter(|_| bytes <= SEARCH_BYTES));
            }
        }
        Ok(found)
    }

    /// The log offsets of messages that may have a key, the latest first.
    fn candidates(&self, topic: &str, key: &str, time: (i64, i64)) -> io::Result<Vec<u64>> {
        let hash = index::key_hash(topic, key);
        let derived = &self.0.derived;
        // In this order a key that moves from memory to the index meanwhile is found twice, but never missed.
        let mut all: Vec<u64> = {
            let queues = derived.queues.read();
            let keys = queues.keys.iter().filter(|key| key.hash == hash);
            let keys = keys.filter(|key| (time.0..=time.1).contains(&key.store_timestamp_ms));
            keys.map(|key| key.physical_offset).collect()
        };
        derived.index.lock().find(&derived.files, hash, time, SEARCH_MESSAGES, &mut all)?;
        all.sort_unstable_by(|a, b| b.cmp(a));
        all.dedup();
        all.truncate(SEARCH_MESSAGES);
        Ok(all)
    }

    /// The offset of the message of a queue that was stored around a time. Store timestamps come from the wall clock.
    /// Where that was set back, a time may fit several places, and one of them is found: the message there was stored
    /// at that time or later, and the one before it was not. An unreadable message counts as stored with the next one.
    pub(crate) fn offset_at(
        &self,
        topic: &str,
        queue_id: i32,
        timestamp_ms: i64,
        boundary: Boundary,
    ) -> Result<i64, StoreError> {
        let QueueBounds { min_offset, max_offset } = self.bounds(topic, queue_id)?;
        // The upper boundary is the message before the first one that was stored later.
        let is_upper = boundary == Boundary::Upper;
        let limit_ms = timestamp_ms.saturating_add(is_upper.into());
        let (mut low, mut high) = (min_offset, max_offset);
        while low < high {
            let middle = low + (high - low) / 2;
            let next = (middle..high).take(UNREADABLE_RUN_MAX);
            let mut times = next.filter_map(|at| self.store_time(topic, queue_id, at).transpose());
            let is_older = match times.next().transpose()? {
                Some(stored_ms) => stored_ms < limit_ms,
                // Retention may have removed them meanwhile.
                None => middle < self.stored_bounds(topic, queue_id).min_offset,
            };
            (low, high) = if is_older { (middle + 1, high) } else { (low, middle) };
        }
        Ok(if is_upper { (low - 1).max(min_offset) } else { low })
    }

    /// When the message at a queue's offset was stored, in ms since 1970; none if it is not there or is unreadable.
    pub(crate) fn store_time(
        &self,
        topic: &str,
        queue_id: i32,
        offset: i64,
    ) -> Result<Option<i64>, StoreError> {
        let time = || match self.entry(topic, queue_id, offset)? {
            Some(entry) => self.0.records.store_time(entry.physical_offset),
            None => Ok(None),
        };
        // A damaged entry may point to another message.
        let time = time().context("read a message's time")?;
        Ok(time.filter(|(at, _)| *at == offset).map(|(_, stored_ms)| stored_ms))
    }

    /// When the first message of the log was stored, in ms since 1970.
    pub(crate) fn earliest_store_time(&self) -> Result<Option<i64>, StoreError> {
        let time = self.0.records.store_time(self.log_start()).context("read a message's time")?;
        Ok(time.map(|(_, stored_ms)| stored_ms))
    }
}

/// Encodes a decoded message again, which gives the bytes of its record.
fn encoded(message: &StoredMessage) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    message.encode_into(&mut bytes).ok().map(|()| bytes.freeze())
}
