//! The thread that writes the log. It collects the waiting appends, up to about `BATCH_BYTES`, and stores them and a
//! commit mark with one write. It syncs once, and only then acknowledges them all. So the longer a sync takes, the more
//! appends share the next one. With asynchronous flush it acknowledges them without the sync.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use super::checkpointer::{self, Task, TaskRequest};
use super::derived::Derived;
use super::disk::{Disk, segment_name};
use super::flush::{Flush, SyncProgress};
use super::own::{self, Kind, Mark};
use super::queues::NextOffsets;
use super::read::Reader;
use super::replica_file::{ReplicaFile, may_be_torn};
use super::retention::Ages;
use super::segment::{BATCH_BYTES, Segment, create, put_blank};
use super::{
    AppendRequest, IoContext, LOG_DIRECTORY, OnMessage, PendingMessages, StoreError, StoreOptions,
    io_error,
};

/// The memory of a buffer that has grown beyond this is freed after use.
const KEPT_BYTES: usize = 1024 * 1024;
/// While the log is written, the writer checks this often that the segment's file still exists.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum WriterCommand {
    Append(AppendRequest),
    /// Do this between two batches.
    Run(Box<dyn FnOnce(&mut Writer) + Send>),
}

/// The role of this broker, which decides who may append to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterRole {
    /// This broker is in no group, and takes appends.
    Standalone,
    /// This broker is the master of its group, and takes appends.
    Master,
    /// This broker only copies its master's log, or waits until the group has a master.
    Slave,
}

pub(super) struct Writer {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: StoreOptions,
    pub(super) segment: Segment,
    /// Log offset of the next record.
    pub(super) end: u64,
    pub(super) log: Arc<SyncProgress>,
    pub(super) derived: Arc<Derived>,
    pub(super) checkpointer: Sender<TaskRequest>,
    pub(super) ages: Arc<Mutex<Ages>>,
    pub(super) on_message: OnMessage,
    pub(super) batch: OpenBatch,
    pub(super) reader: Reader,
    /// The replication state that is saved on disk. `None` means that the store has never been in a
    /// group.
    pub(super) replica: Option<ReplicaFile>,
    pub(super) role: WriterRole,
    /// When [`Writer::check_segment_exists`] ran last.
    pub(super) segment_checked: Cell<Instant>,
}

/// The batch that is written next.
#[derive(Default)]
pub(super) struct OpenBatch {
    /// The encoded records.
    buffer: BytesMut,
    /// The appends that the records belong to.
    appends: Vec<AppendRequest>,
    messages: usize,
    /// Up to this number of messages, [`Writer::wait_for_checkpointer`] need not check again.
    messages_max: usize,
    /// When its first append was added. This is the store timestamp of all its messages.
    store_time_ms: i64,
    /// The next offset of each queue that has messages in it.
    next_offsets: NextOffsets,
    /// Whether the checkpointer has been asked to write entries to files, and has not done so yet.
    write_out_requested: bool,
}

impl Writer {
    /// Stores appends until all senders are dropped and the last append is stored.
    pub(super) fn run(mut self, mut inbox: UnboundedReceiver<WriterCommand>) {
        while let Some(first) = inbox.blocking_recv() {
            self.handle(first);
            while self.batch.buffer.len() < BATCH_BYTES
                && let Ok(next) = inbox.try_recv()
            {
                self.handle(next);
            }
            self.flush_batch();
        }
        self.close();
    }

    fn handle(&mut self, command: WriterCommand) {
        match command {
            WriterCommand::Append(append) => self.add(append),
            WriterCommand::Run(work) => {
                self.flush_batch();
                work(self);
            }
        }
    }

    /// Ends the log with the commit mark of an empty batch. If the last real batch is damaged later, the next start then
    /// knows that it was complete, and does not cut it off as an interrupted write.
    fn close(&mut self) {
        let is_working = self.log.failure.check().is_ok();
        if self.replica.is_some() || self.role != WriterRole::Standalone {
            // A replicated log gets no final mark, because it must stay identical on all members.
            if is_working && let Err(error) = self.save_confirm_offset() {
                tracing::warn!(%error, "cannot note the confirm offset; nothing is lost");
            }
        } else if is_working
            // An empty log gets no mark, because the name cluster recognizes an unmounted volume by its empty log.
            && self.end > 0
            && self.segment.fits(self.end, 0)
            && let Err(error) = self.write_batch()
        {
            tracing::warn!(%error, "cannot mark the end of the commit log; nothing is lost");
        }
        // With asynchronous flush there may be something to sync. `sync` itself logs an error and sets `failure`.
        let _ = self.log.sync();
    }

    /// Adds an append's records to the batch. If this segment has no room for them, the next one is begun first.
    fn add(&mut self, mut append: AppendRequest) {
        let messages = append.pending.messages.len();
        if let Err(error) = self.may_append().and_then(|()| self.wait_for_checkpointer(messages)) {
            return refuse(&self.log, append, error);
        }
        if !self.segment.fits(self.end + self.batch.buffer.len() as u64, append.pending.bytes) {
            self.flush_batch();
            if let Err(error) = self.rotate_segment() {
                return refuse(&self.log, append, error);
            }
        }
        if self.batch.appends.is_empty() {
            self.batch.store_time_ms = (self.options.wall_ms)();
        }
        let start = self.batch.buffer.len();
        let mut ends_batch = false;
        let messages = &mut append.pending.messages;
        for at in 0..messages.len() {
            let message = &mut messages[at];
            message.physical_offset = (self.end + self.batch.buffer.len() as u64).cast_signed();
            message.store_timestamp_ms = self.batch.store_time_ms;
            let (topic, queue_id) = (&*message.topic, message.queue_id);
            let known = || self.derived.queues.read().bounds(topic, queue_id);
            message.queue_offset = self.batch.next_offsets.take(topic, queue_id, known);
            ends_batch |= own::kind(message) != Kind::Message;
            if let Err(error) = message.encode_into(&mut self.batch.buffer) {
                self.batch.buffer.truncate(start);
                self.batch.next_offsets.give_back(&messages[..=at]);
                return refuse(&self.log, append, error.into());
            }
        }
        self.batch.messages += messages.len();
        self.batch.appends.push(append);
        if ends_batch {
            // Messages after a deletion begin the topic's queues again at offset 0.
            self.flush_batch();
        }
    }

    /// Appends the next offsets of queues whose messages all lie before a log offset. Returns false if the disk is full.
    /// This runs on the writer's thread. Otherwise a topic could be deleted between reading and writing the offsets, and
    /// the record would bring its queues back.
    pub(super) fn append_ends(&mut self, log_offset: u64) -> Result<bool, StoreError> {
        let ends = self.derived.queues.read().ends_before(log_offset);
        for record in own::ends(&ends) {
            let (bytes, (reply, stored)) = (record.encoded_bytes(), oneshot::channel());
            let total = Arc::new(bytes.into());
            let pending = PendingMessages { messages: vec![record], bytes, total };
            // Such a record ends its batch, so it is answered at once.
            self.add(AppendRequest { pending, reply });
            match stored.blocking_recv()? {
                // A slave gets these records from its master.
                Ok(_) | Err(StoreError::NotMaster) => {}
                Err(StoreError::Full(_)) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Waits for the checkpointer if too many entries are only in memory, or if files of a deleted topic still exist: a new
    /// topic of the same name would use the same paths.
    pub(super) fn wait_for_checkpointer(&mut self, messages: usize) -> Result<(), StoreError> {
        if self.batch.messages + messages <= self.batch.messages_max {
            return Ok(());
        }
        let (mut is_full, mut has_deleted) = self.check_unwritten_limit(messages);
        if is_full {
            self.flush_batch();
            (is_full, has_deleted) = self.check_unwritten_limit(messages);
        }
        let task = match has_deleted {
            true => Task::Checkpoint,
            false if is_full => Task::WriteOut,
            false => return Ok(()),
        };
        self.batch.write_out_requested = false;
        checkpointer::ask(&self.checkpointer, task).map_err(|error| match error {
            StoreError::Closed => {
                self.log.failure.set("write queues and index", &"their thread has ended")
            }
            other => other,
        })
    }

    /// Returns whether `unwritten_max` would be exceeded, and whether files of a deleted topic still exist.
    fn check_unwritten_limit(&mut self, messages: usize) -> (bool, bool) {
        let queues = self.derived.queues.read();
        let (unwritten, has_deleted) = (queues.unwritten, !queues.deleted.is_empty());
        // Only the writer increases `unwritten` or adds deleted topics, so the computed room cannot shrink unnoticed.
        let room = self.options.unwritten_max.saturating_sub(unwritten);
        self.batch.messages_max = if has_deleted { 0 } else { room };
        (unwritten > 0 && self.batch.messages + messages > room, has_deleted)
    }

    /// Fills the rest of this segment with a padding record (a "blank"), and begins the next segment.
    pub(super) fn rotate_segment(&mut self) -> Result<(), StoreError> {
        self.log.failure.check()?;
        let next = self.segment.end();
        if self.end < next {
            self.check_segment_exists()?;
            let mut blank = BytesMut::new();
            put_blank(&mut blank, next - self.end);
            let position = self.end - self.segment.start;
            let file = &self.segment.file;
            file.write_all_at(&blank, position).context("end a segment")?;
            // This segment is synced first, because recovery assumes that a segment is complete if the next one exists.
            file.sync().map_err(|error| self.log.failure.set("sync the log", &error))?;
            // From now on nothing may overwrite the padding, even if the next segment cannot be created yet.
            self.end = next;
            self.log.continue_in(file.clone(), next);
            self.reader.0.written.send_replace(next);
        }
        self.segment = create(&*self.disk, next, self.options.segment_bytes)?;
        self.log.continue_in(self.segment.file.clone(), next);
        Ok(())
    }

    /// Writes and syncs the batch, and answers all its appends.
    fn flush_batch(&mut self) {
        if self.batch.appends.is_empty() {
            return;
        }
        let mut outcome = self.write_batch();
        let appends = std::mem::take(&mut self.batch.appends);
        let mut messages = appends.iter().flat_map(|append| &append.pending.messages);
        // A topic's deletion is synced even with asynchronous flush, because nobody repeats it
        // after the broker has confirmed it.
        let is_deletion = |message| matches!(own::kind(message), Kind::Deletion(_));
        // `add` ends the batch after a deletion, so only the last record can be one.
        if outcome.is_ok() && messages.clone().next_back().is_some_and(is_deletion) {
            outcome = self.log.sync();
        }
        if outcome.is_ok() && self.replica.is_some() && messages.any(may_be_torn) {
            outcome = self.mark_trusted_up_to(self.end + self.batch.buffer.len() as u64);
        }
        (self.batch.messages, self.batch.messages_max) = (0, 0);
        match outcome {
            Ok(()) => {
                self.end += self.batch.buffer.len() as u64;
                self.acknowledge(appends);
            }
            Err(error) => {
                for append in appends.into_iter().rev() {
                    self.batch.next_offsets.give_back(&append.pending.messages);
                    refuse(&self.log, append, error.clone());
                }
            }
        }
        self.batch.buffer.clear();
        if self.batch.buffer.capacity() > KEPT_BYTES {
            self.batch.buffer = BytesMut::new();
        }
    }

    /// Writes an empty batch.
    pub(super) fn write_mark(&mut self) -> Result<(), StoreError> {
        if !self.segment.fits(self.end, 0) {
            self.rotate_segment()?;
        }
        let written = self.write_batch();
        let bytes = self.batch.buffer.split().len();
        written?;
        self.end += bytes as u64;
        self.derived.queues.write().log_end = self.end;
        Ok(())
    }

    fn write_batch(&mut self) -> Result<(), StoreError> {
        self.log.failure.check()?;
        let buffer = &mut self.batch.buffer;
        let crc = crc32fast::hash(buffer);
        let mark = Mark { batch_start: self.end, crc, synced: self.log.synced() };
        let offset = self.end + buffer.len() as u64;
        mark.put(buffer, offset, self.options.log_id, (self.options.wall_ms)());
        self.write_at_end(&self.batch.buffer)?;
        match self.options.flush {
            Flush::Sync => self.log.sync(),
            Flush::Async { .. } => Ok(()),
        }
    }

    /// Writes at the end of the log, without a sync. Slaves get these bytes at once, so they sync while the master does.
    pub(super) fn write_at_end(&self, bytes: &[u8]) -> Result<(), StoreError> {
        if self.segment_checked.get().elapsed() >= CHECK_INTERVAL {
            self.check_segment_exists()?;
        }
        let position = self.end - self.segment.start;
        if let Err(error) = self.segment.file.write_all_at(bytes, position) {
            // Recovery ignores a batch whose commit mark is missing. The partial write is still cleared, so that it can
            // never be read. In a group, recovery keeps complete records even without the mark, so there the cleared
            // range must also be synced.
            let file = &self.segment.file;
            let cut = file.clear(position, self.segment.bytes);
            let cut = cut.and_then(|()| if self.replica.is_some() { file.sync() } else { Ok(()) });
            cut.map_err(|error| self.log.failure.set("cut a failed write", &error))?;
            return Err(self.log.failure.set_unless_full("write", io_error("write", error)));
        }
        self.log.is_full.store(false, Ordering::Relaxed);
        self.log.wrote(self.end + bytes.len() as u64);
        self.reader.0.written.send_replace(self.end + bytes.len() as u64);
        Ok(())
    }

    /// Makes the store fail if somebody has removed or replaced the segment's file. Writes to it would succeed, and be lost.
    fn check_segment_exists(&self) -> Result<(), StoreError> {
        self.segment_checked.set(Instant::now());
        let opened = self.disk.open(LOG_DIRECTORY, self.segment.start);
        let is_another = opened.and_then(|found| Ok(found.inode()? != self.segment.file.inode()?));
        if is_another.unwrap_or_else(|error| error.kind() == io::ErrorKind::NotFound) {
            let name = segment_name(self.segment.start);
            let why = format!("{LOG_DIRECTORY}/{name} was removed or replaced while it was in use");
            return Err(self.log.failure.set("write", &why));
        }
        Ok(())
    }

    /// Adds the messages of a batch to their queues, calls the `OnMessage` callback, and answers the senders.
    fn acknowledge(&mut self, appends: Vec<AppendRequest>) {
        let messages = || appends.iter().flat_map(|append| &append.pending.messages);
        let mut queues = self.derived.queues.write();
        for message in messages() {
            if let Err(reason) = queues.add(message) {
                self.log.failure.set("add a message to its queue", &reason);
            }
            if let Kind::Deletion(topic) = own::kind(message) {
                self.batch.next_offsets.forget(topic);
            }
        }
        queues.log_end = self.end;
        let is_much = queues.unwritten >= self.options.write_out_at;
        drop(queues);
        messages().for_each(&mut self.on_message);
        if is_much && !self.batch.write_out_requested {
            // If the checkpointer's thread has ended, the next append fails.
            let _ = self.checkpointer.send((Task::WriteOut, None));
        }
        self.batch.write_out_requested = is_much;
        for AppendRequest { pending, reply } in appends {
            // The sender's connection may have closed. Its messages stay stored.
            let _ = reply.send(Ok(pending));
        }
    }
}

fn refuse(log: &SyncProgress, append: AppendRequest, error: StoreError) {
    log.is_full.fetch_or(matches!(error, StoreError::Full(_)), Ordering::Relaxed);
    // The pending bytes are freed first, so that the next append fits. The sender may be gone.
    drop(append.pending);
    let _ = append.reply.send(Err(error));
}
