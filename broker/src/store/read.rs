//! What consumers and operators read: messages by queue; in `find.rs` by physical offset, key and
//! time.
//!
//! A [`Reader`] is cheap to clone, and any number of threads may use it. Its calls block for some file reads. So an
//! async caller has to run them where blocking is allowed (`spawn_blocking`, `block_in_place`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use super::derived::Derived;
use super::flush::SyncProgress;
pub use super::queues::QueueBounds;
use super::records::{Records, Wanted};
use super::{StoreError, io_error};

/// The most queue entries that one [`Reader::read`] checks, so that a filter that matches nothing cannot keep a thread
/// busy. Source: RocketMQ `maxFilterMessageCount` (16,000 bytes of entries a message).
const SCAN_ENTRIES: i64 = 16_000;
/// How many entries are read at once when a filter skips many.
const SCAN_PIECE: usize = 1024;
/// How often a read begins again when old messages are removed meanwhile.
const READ_AGAIN: usize = 3;

/// How much one read returns.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// At most this many messages.
    pub messages: usize,
    /// At most this many bytes of records; the first message is returned however large it is.
    pub bytes: usize,
}

/// How a read went. Source: RocketMQ `GetMessageStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// There are messages.
    Found,
    /// The offset is the next to be written; the queue may be empty. A pull is held, or answered PULL_NOT_FOUND.
    NoneYet,
    /// The filter has accepted none of the messages that were checked, or they cannot be read. The next read should
    /// begin at `next_offset` (PULL_RETRY_IMMEDIATELY).
    NoMatch,
    /// The offset lies before the first message (PULL_OFFSET_MOVED); `next_offset` is the first.
    TooSmall,
    /// The offset lies beyond the next to be written (PULL_OFFSET_MOVED); `next_offset` is that one.
    Overflow,
}

/// Answer of a read.
#[derive(Debug, Clone)]
pub struct Batch {
    /// Stored records exactly as they are in the log, in the order of the queue.
    pub records: Vec<Bytes>,
    /// The offset at which the next read should begin.
    pub next_offset: i64,
    /// The queue's first offset.
    pub min_offset: i64,
    /// The queue's next offset.
    pub max_offset: i64,
    /// The outcome of the read.
    pub status: Status,
}

impl Batch {
    pub(crate) fn empty(bounds: QueueBounds, next_offset: i64, status: Status) -> Self {
        let QueueBounds { min_offset, max_offset } = bounds;
        Self { records: Vec::new(), next_offset, min_offset, max_offset, status }
    }
}

/// Which of the messages around a time is meant. Source: RocketMQ 5 `BoundaryType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Boundary {
    /// The first stored at that time or later; the next offset to be written if there is none.
    Lower,
    /// The last stored at that time or earlier; the first offset if there is none.
    Upper,
}

/// State of the store, for metrics and operators.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct StoreStats {
    /// Log offset of the first segment.
    pub log_start: u64,
    /// Log offset after the last message that can be read.
    pub log_end: u64,
    /// Bytes of the log that a power cut may lose: 0 with synchronous flush.
    pub unsynced_bytes: u64,
    /// Used share of the file system, from 0 to 1.
    pub disk_used_ratio: f64,
    /// Messages that readers have skipped since the start because they cannot be read.
    pub unreadable: u64,
}

/// Everything that is built from the log, for comparisons in tests. It takes memory for each message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Bounds of each queue, and the bytes of its entries.
    pub queues: BTreeMap<(String, i32), (QueueBounds, Vec<u8>)>,
    /// Key hash and physical offset of each index entry of messages that are there.
    pub index: Vec<(i32, u64)>,
}

/// How far the log is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmed {
    /// The epoch in which this broker is the master. 0 means that it is not the master.
    pub(crate) epoch: i32,
    /// The confirm offset. `u64::MAX` means that everything this broker has stored is confirmed.
    pub(crate) offset: u64,
}

/// Reads what the store holds.
#[derive(Clone)]
pub struct Reader(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) derived: Arc<Derived>,
    pub(super) records: Records,
    pub(super) log: Arc<SyncProgress>,
    pub(super) confirmed: watch::Sender<Confirmed>,
    /// How far the log is written, synced or not.
    pub(super) written: watch::Sender<u64>,
}

impl Reader {
    pub(super) fn new(derived: Arc<Derived>, log: Arc<SyncProgress>) -> Self {
        let records = Records::new(derived.clone());
        let confirmed = watch::Sender::new(Confirmed { epoch: 0, offset: u64::MAX });
        let written = watch::Sender::new(log.synced());
        Self(Arc::new(Shared { derived, records, log, confirmed, written }))
    }

    /// Blocks until all that is in the log would survive a power cut.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.0.log.sync()
    }

    /// Reads a queue from an offset on. The filter gets the third field of the queue entry: the hash of the message's
    /// tag, or the delivery time in ms of a delayed message. A message that cannot be read is
    /// skipped, if the rest of the disk can be read.
    pub fn read(
        &self,
        topic: &str,
        queue_id: i32,
        from: i64,
        limits: Limits,
        filter: &dyn Fn(i64) -> bool,
    ) -> Result<Batch, StoreError> {
        let mut left = READ_AGAIN;
        loop {
            let bounds = self.bounds(topic, queue_id)?;
            let outcome = self.read_once(topic, queue_id, from, limits, filter, bounds);
            let now = self.bounds(topic, queue_id)?;
            // If retention or a topic's deletion has removed the messages meanwhile, the new bounds show it.
            let has_gone = now.min_offset > from || now.max_offset < bounds.max_offset;
            match outcome {
                Err(_) if has_gone && left > 0 => left -= 1,
                // The topic may have been deleted and created again meanwhile, so the queue is read once more.
                Ok((_, unreadable)) if !unreadable.is_empty() && left > 0 => left = 0,
                Ok((batch, unreadable)) => {
                    self.0.records.note_unreadable(topic, &unreadable);
                    return Ok(batch);
                }
                Err(error) => return Err(io_error("read messages", error)),
            }
        }
    }

    fn read_once(
        &self,
        topic: &str,
        queue_id: i32,
        from: i64,
        limits: Limits,
        filter: &dyn Fn(i64) -> bool,
        bounds: QueueBounds,
    ) -> io::Result<(Batch, Vec<Wanted>)> {
        let QueueBounds { min_offset, max_offset } = bounds;
        let batch = |next_offset, status| Batch::empty(bounds, next_offset, status);
        if from < min_offset {
            return Ok((batch(min_offset, Status::TooSmall), Vec::new()));
        }
        if from >= max_offset {
            // A former master may have confirmed more than this broker knows of.
            let is_stored = from == max_offset
                || (self.confirm_offset() != u64::MAX
                    && from <= self.stored_bounds(topic, queue_id).max_offset);
            let empty = match is_stored {
                true => batch(from, Status::NoneYet),
                false => batch(max_offset, Status::Overflow),
            };
            return Ok((empty, Vec::new()));
        }
        let messages = limits.messages.max(1);
        let scan_end = from.saturating_add(SCAN_ENTRIES).min(max_offset);
        let (mut chosen, mut bytes, mut next) = (Vec::new(), 0, from);
        let mut piece = messages.min(SCAN_PIECE);
        'scan: while next < scan_end && chosen.len() < messages {
            let left = usize::try_from(scan_end - next).unwrap_or(usize::MAX);
            let entries = self.0.derived.entries(topic, queue_id, next, piece.min(left))?;
            if entries.is_empty() {
                return Err(io::ErrorKind::NotFound.into());
            }
            for entry in entries {
                if filter(entry.code) {
                    let size = entry.bytes as usize;
                    if chosen.len() == messages
                        || (!chosen.is_empty() && bytes + size > limits.bytes)
                    {
                        break 'scan;
                    }
                    bytes += size;
                    chosen.push(Wanted { entry, queue_id, queue_offset: next });
                }
                next += 1;
            }
            piece = SCAN_PIECE;
        }
        let (records, unreadable) = self.0.records.all(&chosen)?;
        let status = if records.is_empty() { Status::NoMatch } else { Status::Found };
        Ok((Batch { records, ..batch(next, status) }, unreadable))
    }

    /// State of the store.
    pub fn stats(&self) -> StoreStats {
        let Shared { derived, log, records, .. } = &*self.0;
        let disk_used_ratio = derived.files.disk.used_ratio().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot tell how full the disk is");
            1.0
        });
        let synced = log.synced();
        let queues = derived.queues.read();
        StoreStats {
            log_start: queues.log_min,
            log_end: queues.log_end,
            unsynced_bytes: queues.log_end.saturating_sub(synced),
            disk_used_ratio,
            unreadable: records.unreadable.lock().len() as u64,
        }
    }

    /// Everything that is built from the log, for comparing it with a rebuild.
    pub fn contents(&self) -> io::Result<Contents> {
        let derived = &self.0.derived;
        let all = derived.queues.read().names_where(|_| true);
        let mut contents = Contents::default();
        for (topic, queue_id) in all {
            let bounds = self.stored_bounds(&topic, queue_id);
            let mut bytes = Vec::new();
            for offset in bounds.min_offset..bounds.max_offset {
                let entry = derived.entry(&topic, queue_id, offset)?;
                entry.ok_or(io::ErrorKind::NotFound)?.put(&mut bytes);
            }
            contents.queues.insert((topic, queue_id), (bounds, bytes));
        }
        let (log_min, unwritten) = (self.log_start(), derived.queues.read().keys.clone());
        contents.index = derived.index.lock().entries(&derived.files)?;
        contents.index.extend(unwritten.iter().map(|key| (key.hash, key.physical_offset)));
        contents.index.retain(|(_, physical_offset)| *physical_offset >= log_min);
        Ok(contents)
    }
}
