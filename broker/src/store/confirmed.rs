//! The confirm offset, beyond which consumers see nothing, and the raw log as slaves get it.
//!
//! A message beyond the confirm offset is not on all members that may be elected. It may be cut off, and another message
//! may get its place in the queue.

use std::io;

use tokio::sync::watch;

use super::derived::Derived;
use super::queues::{Queue, QueueBounds};
use super::read::{Confirmed, Reader};
use super::{IoContext, StoreError};

impl Reader {
    /// Changes the confirm offset. Nobody reads it during `change`.
    pub(crate) fn confirm(&self, change: impl FnOnce(&mut Confirmed)) {
        self.0.confirmed.send_if_modified(|confirmed| {
            let before = *confirmed;
            change(confirmed);
            *confirmed != before
        });
    }

    /// This broker is not the master any more: what it stores from now on is not confirmed.
    pub(crate) fn end_confirming(&self) {
        self.confirm(|confirmed| {
            let stored = self.0.derived.queues.read().log_end;
            *confirmed = Confirmed { epoch: 0, offset: confirmed.offset.min(stored) };
        });
    }

    /// The confirm offset, and its changes.
    pub(crate) fn confirmations(&self) -> watch::Receiver<Confirmed> {
        self.0.confirmed.subscribe()
    }

    /// The log offset up to which consumers may read.
    pub(crate) fn confirmed_end(&self) -> u64 {
        self.confirm_offset().min(self.0.derived.queues.read().log_end)
    }

    /// A receiver of the offset up to which the log is written, synced or not.
    pub(crate) fn writes(&self) -> watch::Receiver<u64> {
        self.0.written.subscribe()
    }

    /// How far the log is written, synced or not.
    pub(crate) fn written(&self) -> u64 {
        *self.0.written.borrow()
    }

    /// The log offset of the first segment.
    pub(crate) fn log_start(&self) -> u64 {
        self.0.derived.queues.read().log_min
    }

    /// Where the segment begins that holds this log offset.
    pub(crate) fn segment_start(&self, offset: u64) -> Option<u64> {
        Some(self.0.records.holding(offset).ok()??.start)
    }

    /// First and next offset of a queue, with the messages that are not confirmed.
    pub(crate) fn stored_bounds(&self, topic: &str, queue_id: i32) -> QueueBounds {
        self.0.derived.queues.read().bounds(topic, queue_id)
    }

    /// First and next offset of a queue, as consumers see it.
    pub(crate) fn bounds(&self, topic: &str, queue_id: i32) -> Result<QueueBounds, StoreError> {
        // The first attempt fails if a file of the queue is removed meanwhile.
        self.bounds_once(topic, queue_id).or_else(|_| self.bounds_once(topic, queue_id))
    }

    fn bounds_once(&self, topic: &str, queue_id: i32) -> Result<QueueBounds, StoreError> {
        let derived = &self.0.derived;
        // The confirm offset is read last. It may fall from `u64::MAX` to the end of the log, but not below.
        let (bounds, log_end) = {
            let queues = derived.queues.read();
            (queues.bounds(topic, queue_id), queues.log_end)
        };
        let confirmed = self.confirm_offset();
        if log_end <= confirmed {
            return Ok(bounds);
        }
        let next = derived.first_beyond(topic, queue_id, bounds, confirmed);
        Ok(QueueBounds { max_offset: next.context("read a queue")?, ..bounds })
    }

    /// The confirm offset. `u64::MAX` means that all that is stored is confirmed.
    pub(super) fn confirm_offset(&self) -> u64 {
        self.0.confirmed.borrow().offset
    }

    /// Appends bytes of the log to `to`: those from `from` to `until`, as far as they are in one segment.
    pub(crate) fn raw(&self, from: u64, until: u64, to: &mut Vec<u8>) -> Result<(), StoreError> {
        let mut read = || {
            let segment = self.0.records.holding(from)?.ok_or(io::ErrorKind::NotFound)?;
            let before = to.len();
            to.resize(before + (until.min(segment.end()) - from) as usize, 0);
            segment.file.read_exact_at(&mut to[before..], from - segment.start)
        };
        read().context("read the log")
    }

    /// The topics that have a message at this log offset or after it, each with its highest queue.
    pub(crate) fn topics_since(&self, log_offset: u64) -> Vec<(String, i32)> {
        let queues = self.0.derived.queues.read();
        let is_used = |queue: &Queue| queue.min < queue.next() && queue.last_physical >= log_offset;
        let used = queues.topics.iter().filter(|(_, of_topic)| of_topic.values().any(is_used));
        used.filter_map(|(topic, of_topic)| Some((topic.clone(), *of_topic.last_key_value()?.0)))
            .collect()
    }
}

impl Derived {
    /// The offset of the first message within these bounds that reaches beyond a log offset; their end if there is none.
    pub(super) fn first_beyond(
        &self,
        topic: &str,
        queue_id: i32,
        bounds: QueueBounds,
        log_offset: u64,
    ) -> io::Result<i64> {
        let (mut low, mut high, mut step) = (bounds.min_offset, bounds.max_offset, 1_i64);
        while low < high {
            // The search begins at the end, where the answer usually is, and where the entries are in memory.
            let middle = (high - step).max(low + (high - low) / 2);
            step = step.saturating_mul(2);
            let is_beyond = match self.entry(topic, queue_id, middle)? {
                Some(one) => one.physical_offset.saturating_add(one.bytes.into()) > log_offset,
                // The entry was removed meanwhile: by retention, or because its queue was truncated.
                None => middle >= self.queues.read().bounds(topic, queue_id).min_offset,
            };
            (low, high) = if is_beyond { (low, middle) } else { (middle + 1, high) };
        }
        Ok(low)
    }
}
