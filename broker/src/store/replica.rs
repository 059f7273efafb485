//! The store of a group's member: as a master it begins an epoch, and as a slave it copies its master's log.
//!
//! All of this is done by the writer's thread, between two batches. So it happens in the order in which it was asked for,
//! also if nobody waits for it any more.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::checkpointer::{self, Task};
use super::epochs::{Epoch, Epochs};
use super::flush::Flush;
use super::piece::Piece;
use super::read::Confirmed;
use super::replica_file::{ReplicaFile, may_be_torn};
use super::segment::BLANK_BYTES;
use super::writer::{OpenBatch, Writer, WriterCommand, WriterRole};
use super::{AppendFuture, IoContext, Store, StoreError, own};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogState {
    pub(crate) epochs: Epochs,
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Whether there are messages for consumers in it.
    pub(crate) has_messages: bool,
}

impl Store {
    pub(super) async fn in_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.ask_writer(work)?.await?
    }

    pub(super) fn ask_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<oneshot::Receiver<Result<T, StoreError>>, StoreError> {
        let (done, outcome) = oneshot::channel();
        let work = move |writer: &mut Writer| {
            let _ = done.send(writer.log.failure.check().and_then(|()| work(writer)));
        };
        self.appends.send(WriterCommand::Run(Box::new(work))).map_err(|_| StoreError::Closed)?;
        Ok(outcome)
    }

    /// The epochs and the bounds of the log, as of one moment.
    pub(crate) async fn log_state(&self) -> Result<LogState, StoreError> {
        self.in_writer(|writer| Ok(writer.log_state())).await
    }

    /// Refuses all further appends, until [`Self::begin_epoch`].
    pub(crate) async fn stand_by(&self) -> Result<LogState, StoreError> {
        self.in_writer(|writer| {
            if writer.role == WriterRole::Standalone {
                let known = writer.replica.as_ref().map_or(0, |file| file.confirmed);
                writer.reader.confirm(|confirmed| confirmed.offset = known);
            }
            writer.role = WriterRole::Slave;
            writer.reader.end_confirming();
            Ok(writer.log_state())
        })
        .await
    }

    /// Makes this broker the one that writes the log. All that the log holds is confirmed from now on.
    pub(crate) async fn begin_epoch(&self, number: i32) -> Result<LogState, StoreError> {
        let segment_start = self.in_writer(move |writer| writer.begin_epoch(number)).await?;
        // A slave that now cuts off a deletion rebuilds its queues from its log, and retention may have removed their
        // messages. So the ends of those queues are written again, and it copies them before it joins the in-sync set.
        self.in_writer(move |writer| writer.append_ends(segment_start)).await?;
        self.log_state().await
    }

    /// Appends a piece of the master's log, which has these epochs. On return it is as durable as an acknowledged message.
    pub(crate) async fn copy(&self, piece: Piece, epochs: &Epochs) -> Result<(), StoreError> {
        self.check_room()?;
        let epochs = epochs.up_to(piece.end());
        self.in_writer(move |writer| writer.copy(&piece, epochs)).await
    }

    /// Appends a change of the broker's tables, for its slaves.
    pub(crate) fn append_table_change(&self, change: Bytes) -> Result<AppendFuture, StoreError> {
        self.append_own(own::bare_message(own::TABLE_CHANGE_TOPIC, change))
    }

    /// Saves the confirm offset, so that consumers can read after a restart even without a master. It also
    /// notes how far the log is synced, so that a start can tell damage from an interrupted write.
    pub(crate) async fn save_confirm_offset(&self) -> Result<(), StoreError> {
        self.in_writer(Writer::save_confirm_offset).await
    }
}

impl Writer {
    pub(super) fn log_state(&self) -> LogState {
        let queues = self.derived.queues.read();
        LogState {
            // A copy that has failed may have saved an epoch that begins beyond the end of the log.
            epochs: self
                .replica
                .as_ref()
                .map(|file| file.epochs.up_to(self.end))
                .unwrap_or_default(),
            start: queues.log_min,
            end: self.end,
            has_messages: queues.messages() > 0,
        }
    }

    /// Changes the file `replica`, and makes it if there is none.
    pub(super) fn change_replica(
        &mut self,
        change: impl FnOnce(&mut ReplicaFile),
    ) -> Result<(), StoreError> {
        let mut file = match &self.replica {
            Some(file) => file.clone(),
            None => {
                self.log.sync()?;
                ReplicaFile { trusted_to: self.end, ..ReplicaFile::default() }
            }
        };
        change(&mut file);
        if self.replica.as_ref() != Some(&file) {
            file.write(&*self.disk)?;
            self.replica = Some(file);
        }
        Ok(())
    }

    /// Checks that this broker may append. A store that has left its group forgets its epochs first. Otherwise its
    /// new messages would look like a master's.
    pub(super) fn may_append(&mut self) -> Result<(), StoreError> {
        match self.role {
            WriterRole::Slave => Err(StoreError::NotMaster),
            WriterRole::Standalone
                if self.replica.as_ref().is_some_and(|file| file.epochs.last().is_some()) =>
            {
                self.change_replica(|file| file.epochs = Epochs::default())
            }
            WriterRole::Standalone | WriterRole::Master => Ok(()),
        }
    }

    /// Syncs the log and notes in the file `replica` that all records before `end` are complete. This is needed after a
    /// record that only looks like a torn write ([`may_be_torn`]), because recovery would otherwise cut the log there.
    pub(super) fn mark_trusted_up_to(&mut self, end: u64) -> Result<(), StoreError> {
        self.log.sync()?;
        let marked = self.change_replica(|file| file.trusted_to = end);
        marked.map_err(|error| self.log.failure.set("mark the log as trusted", &error))
    }

    pub(super) fn save_confirm_offset(&mut self) -> Result<(), StoreError> {
        let Some(file) = &self.replica else { return Ok(()) };
        if self.role == WriterRole::Standalone && file.epochs.last().is_some() {
            // Before `stand_by`, and after leaving a group, the reader counts the whole log as confirmed. The group may not
            // have confirmed it, so that offset is not saved.
            return Ok(());
        }
        let (confirmed, end) = (self.reader.confirmed_end(), self.end);
        self.log.sync()?;
        self.change_replica(|file| (file.confirmed, file.trusted_to) = (confirmed, end))
    }

    /// Returns the start of the segment that is being written.
    fn begin_epoch(&mut self, number: i32) -> Result<u64, StoreError> {
        let mut epochs = self.log_state().epochs;
        // What the log held before it had any epoch belongs to the first one, so that slaves copy it.
        let start = if epochs.last().is_some() { self.end } else { 0 };
        if !epochs.push(Epoch { number, start }) {
            let last = epochs.last().map_or(0, |last| last.number);
            let why = format!("it has epoch {last}, which is not before {number}");
            return Err(StoreError::Diverged(why));
        }
        self.change_replica(|file| file.epochs = epochs)?;
        self.batch = OpenBatch::default();
        // Stock slaves do not note an epoch that is empty. So it begins with a commit mark, if there is room for one.
        match self.write_mark() {
            Ok(()) | Err(StoreError::Full(_)) => {}
            Err(error) => return Err(error),
        }
        self.role = WriterRole::Master;
        self.reader.confirm(|confirmed| *confirmed = Confirmed { epoch: number, offset: u64::MAX });
        Ok(self.segment.start)
    }

    fn copy(&mut self, piece: &Piece, epochs: Epochs) -> Result<(), StoreError> {
        if self.role != WriterRole::Slave || piece.offset != self.end {
            let why = format!("it ends at {}, and cannot go on at {}", self.end, piece.offset);
            return Err(StoreError::Diverged(why));
        }
        self.batch = OpenBatch::default();
        self.wait_for_checkpointer(piece.messages.len())?;
        if self.end == self.segment.end() {
            self.rotate_segment()?;
        }
        self.change_replica(|file| file.epochs = epochs)?;
        self.fit_segment(piece)?;
        self.write_at_end(&piece.bytes)?;
        if piece.messages.iter().any(may_be_torn) {
            self.mark_trusted_up_to(piece.end())?;
        } else if piece.ends_segment || self.options.flush == Flush::Sync {
            self.log.sync()?;
        }
        self.end = piece.end();
        self.take_in(piece).map_err(|error| self.log.failure.set("apply copied records", &error))
    }

    /// Segments end where the master's do, whatever size this broker would give them.
    fn fit_segment(&mut self, piece: &Piece) -> Result<(), StoreError> {
        let needed = piece.end() - self.segment.start;
        let bytes = match piece.ends_segment {
            true => needed,
            false if needed + BLANK_BYTES as u64 <= self.segment.bytes => return Ok(()),
            false => needed + BLANK_BYTES as u64 + self.options.segment_bytes / 8,
        };
        if bytes != self.segment.bytes {
            let position = self.end - self.segment.start;
            let file = &self.segment.file;
            let resized = file.clear(position, bytes).and_then(|()| file.sync());
            self.reader.0.records.forget_sizes();
            resized.map_err(|error| self.log.failure.set("resize a segment", &error))?;
            self.segment.bytes = bytes;
        }
        Ok(())
    }

    fn take_in(&mut self, piece: &Piece) -> Result<(), StoreError> {
        let mut queues = self.derived.queues.write();
        for message in &piece.messages {
            if queues.is_out_of_order(message) {
                // The checkpointer must not be writing the queue's old entries when it begins anew.
                queues.log_end = message.physical_offset.cast_unsigned();
                drop(queues);
                checkpointer::ask(&self.checkpointer, Task::WriteOut)?;
                queues = self.derived.queues.write();
                queues.begin_anew(message);
            }
            let added = queues.add(message).map_err(std::io::Error::other);
            added.context("add a message to its queue")?;
        }
        queues.log_end = self.end;
        let is_much = queues.unwritten >= self.options.write_out_at;
        drop(queues);
        piece.messages.iter().for_each(&mut self.on_message);
        if is_much {
            // If the checkpointer's thread has ended, the next copy fails.
            let _ = self.checkpointer.send((Task::WriteOut, None));
        }
        Ok(())
    }
}
