//! The checkpointer: a thread that writes queues and index to their files, so that the log's writer need not wait for that. It
//! writes them whenever many entries are only in memory. Every few seconds it also writes them and adds a checkpoint.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::time::{Duration, Instant};

use super::derived::Derived;
use super::flush::SyncProgress;
use super::{StoreError, io_error};

/// After a failed task, for example on a full disk, the next checkpoint is tried within this time.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the checkpointer can be asked to do.
pub(super) enum Task {
    /// Write the entries that are only in memory to files.
    WriteOut,
    /// Write them, sync the files, and write a checkpoint. Then remove the files of deleted topics.
    Checkpoint,
    /// Do this between two other tasks.
    Run(CheckpointerWork),
}

type CheckpointerWork = Box<dyn FnOnce(&mut Checkpointer) -> Result<(), StoreError> + Send>;

/// A task, and where its outcome goes if a thread waits for it.
pub(super) type TaskRequest = (Task, Option<SyncSender<Result<(), StoreError>>>);

/// Asks the checkpointer for something, and waits until it is done.
pub(super) fn ask(checkpointer: &Sender<TaskRequest>, task: Task) -> Result<(), StoreError> {
    let (done, outcome) = mpsc::sync_channel(1);
    checkpointer.send((task, Some(done))).map_err(|_| StoreError::Closed)?;
    outcome.recv().map_err(|_| StoreError::Closed)?
}

pub(super) struct Checkpointer {
    pub(super) derived: Arc<Derived>,
    pub(super) log: Arc<SyncProgress>,
    /// The log offset up to which the last checkpoint covers the log.
    pub(super) reached: u64,
}

impl Checkpointer {
    /// Works until all senders of tasks are dropped.
    pub(super) fn run(mut self, tasks: &Receiver<TaskRequest>, checkpoint_every: Duration) {
        // Other tasks do not put the next checkpoint off, or steady load would prevent it for ever.
        let (mut since, mut wait) = (Instant::now(), checkpoint_every);
        loop {
            let left = wait.checked_sub(since.elapsed()).ok_or(RecvTimeoutError::Timeout);
            let (task, done) = match left.and_then(|left| tasks.recv_timeout(left)) {
                Ok(order) => order,
                Err(RecvTimeoutError::Timeout) => (Task::Checkpoint, None),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let is_checkpoint = matches!(task, Task::Checkpoint);
            let outcome = self.log.failure.check().and_then(|()| match task {
                Task::WriteOut => self.write_out(),
                Task::Checkpoint => self.checkpoint(),
                Task::Run(work) => work(&mut self),
            });
            if is_checkpoint {
                (since, wait) = (Instant::now(), checkpoint_every);
            }
            if let Err(error) = &outcome {
                tracing::warn!(%error, "cannot write queues and index; trying again");
                wait = wait.min(since.elapsed() + RETRY_PAUSE);
            }
            if let Some(done) = done {
                // The caller may no longer wait for it.
                let _ = done.send(outcome);
            }
        }
    }

    /// See [`Task::WriteOut`].
    pub(super) fn write_out(&self) -> Result<(), StoreError> {
        self.derived.write_out().map_err(|error| self.failed(error))
    }

    /// See [`Task::Checkpoint`].
    pub(super) fn checkpoint(&mut self) -> Result<(), StoreError> {
        self.log.failure.check()?;
        let is_news = {
            let queues = self.derived.queues.read();
            queues.log_end != self.reached || !queues.deleted.is_empty()
        };
        if is_news {
            let reached = self.derived.checkpoint(Some(&self.log));
            self.reached = reached.map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    /// Removes the log before this offset, and what belongs to it.
    pub(super) fn drop_before(&self, offset: u64) -> Result<(), StoreError> {
        if offset > self.log.synced() {
            // A slave has cut its log since this was asked for.
            return Ok(());
        }
        self.derived.drop_before(offset, &self.log).map_err(|error| self.failed(error))
    }

    fn failed(&self, error: io::Error) -> StoreError {
        // A failed sync of the log is a `StoreError` already.
        error.downcast().unwrap_or_else(|error| {
            let error = io_error("write queues and index", error);
            self.log.failure.set_unless_full("update the queue files", error)
        })
    }
}
