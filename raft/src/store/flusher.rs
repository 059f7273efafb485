//! Group commit. One task syncs the disk, and each sync serves all writes that wait when it begins.
//! After a sync it updates the mark (`mark.rs`): a separate record of the durable vote, the durable
//! end of the log, and the committed index.

use std::io;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::log::RaftLog;
use super::mark::Mark;
use crate::disk::{Disk, copy_of};
use crate::types::{IoFlushed, TypeConfig};

/// If nobody waits for a write, its sync is due after this time. A crash may lose such writes. After the restart, local
/// reads may then go back in time by this much, until the replica hears from the leader.
const LAZY_SYNC: Duration = Duration::from_millis(10);

/// How long a mark may stay unsynced. After a power cut the mark may be this much out of date. A crash of only the
/// process loses no mark that was written.
const MARK_SYNC: Duration = Duration::from_millis(100);

/// How much a request asks for. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FlushLevel {
    Lazy,
    Sync,
    SyncAndMark,
    Close,
}

/// What is asked for, and who is told the result.
type FlushRequest = (FlushLevel, IoFlushed);

/// Requests syncs. All clones share one task, which ends when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Flusher {
    // This needs no bound, because the log waits for a sync when too many bytes are unwritten.
    requests: mpsc::UnboundedSender<FlushRequest>,
}

impl Flusher {
    pub(super) fn start(log: Arc<RaftLog>) -> Flusher {
        let (requests, received) = mpsc::unbounded_channel();
        let state = FlushState { log, mark: None, sync_at: None, sync_mark_at: None };
        tokio::spawn(flush(state, received));
        Flusher { requests }
    }

    /// Completes `appended` once everything that was written before this call is durable, or has failed.
    pub(super) fn complete(&self, appended: IoFlushed) {
        self.request(FlushLevel::Sync, appended);
    }

    /// Waits until everything that was written before this call is durable.
    pub(super) async fn sync(&self) -> io::Result<()> {
        self.wait(FlushLevel::Sync).await
    }

    /// Like [`Self::sync`], but also waits until the mark is durable.
    pub(super) async fn sync_and_mark(&self) -> io::Result<()> {
        self.wait(FlushLevel::SyncAndMark).await
    }

    /// Requests a sync within [`LAZY_SYNC`] of everything that was written before this call. It does not wait for the
    /// sync.
    pub(super) fn sync_lazily(&self) {
        self.request(FlushLevel::Lazy, IoFlushed::noop());
    }

    /// Makes everything durable, the mark too, and ends the task. Later requests fail because the store is closed.
    pub(super) async fn close(&self) -> io::Result<()> {
        self.wait(FlushLevel::Close).await
    }

    async fn wait(&self, level: FlushLevel) -> io::Result<()> {
        let (answer, answered) = TypeConfig::oneshot();
        self.request(level, IoFlushed::signal(answer));
        answered.await.map_err(|_| stopped())?
    }

    fn request(&self, level: FlushLevel, waiter: IoFlushed) {
        if let Err(mpsc::error::SendError((_, waiter))) = self.requests.send((level, waiter)) {
            waiter.io_completed(Err(stopped()));
        }
    }

    /// Whether nothing is synced any more: the store was closed, or the task has panicked.
    pub(super) fn has_ended(&self) -> bool {
        self.requests.is_closed()
    }
}

/// When the oldest entries that are not durable yet were appended.
#[derive(Default)]
pub(super) struct Unsynced {
    /// When the oldest entry of the running sync was appended.
    in_sync: Option<Instant>,
    /// When the oldest entry that waits for the next sync was appended.
    waiting: Option<Instant>,
}

impl Unsynced {
    pub(super) fn note_append(&mut self) {
        self.waiting.get_or_insert_with(Instant::now);
    }

    fn begin_sync(&mut self) {
        self.in_sync = self.in_sync.or(self.waiting.take());
    }

    pub(super) fn delay(&self) -> Duration {
        self.in_sync.or(self.waiting).map_or_default(|since| since.elapsed())
    }
}

fn stopped() -> io::Error {
    io::Error::other("the store is closed")
}

struct FlushState {
    log: Arc<RaftLog>,
    /// The mark that was written last.
    mark: Option<Mark>,
    /// When writes that nobody waits for are due to be synced.
    sync_at: Option<Instant>,
    sync_mark_at: Option<Instant>,
}

impl FlushState {
    /// Makes everything durable that has been written, and then writes the mark.
    async fn sync(&mut self) -> io::Result<()> {
        self.log.syncs.fetch_add(1, Ordering::Relaxed);
        self.sync_at = None;
        self.log.unsynced.lock().begin_sync();
        let mark = self.log.write_out()?;
        self.log.disk.sync().await?;
        self.log.unsynced.lock().in_sync = None;
        if self.mark != Some(mark) {
            mark.put(&*self.log.disk)?;
            self.mark = Some(mark);
            self.sync_mark_at.get_or_insert_with(|| Instant::now() + MARK_SYNC);
        }
        Ok(())
    }

    async fn sync_mark(&mut self) -> io::Result<()> {
        self.sync_mark_at = None;
        self.log.disk.sync_mark().await
    }

    /// Does the syncs that are due although nobody waits for them. After a failure the next write to the disk fails.
    async fn catch_up(&mut self, now: Instant) {
        if self.sync_at.is_some_and(|at| at <= now) {
            let _ = self.sync().await;
        }
        if self.sync_mark_at.is_some_and(|at| at <= now) {
            let _ = self.sync_mark().await;
        }
    }
}

async fn flush(mut state: FlushState, mut received: mpsc::UnboundedReceiver<FlushRequest>) {
    loop {
        let due = [state.sync_at, state.sync_mark_at].into_iter().flatten().min();
        let first = match due {
            None => received.recv().await,
            Some(at) => match timeout_at(at, received.recv()).await {
                Ok(first) => first,
                Err(_) => {
                    state.catch_up(Instant::now()).await;
                    continue;
                }
            },
        };
        let Some(first) = first else { break };
        let (mut waiting, mut highest) = (Vec::new(), FlushLevel::Lazy);
        for (level, waiter) in once(first).chain(from_fn(|| received.try_recv().ok())) {
            highest = highest.max(level);
            if level == FlushLevel::Lazy {
                state.sync_at.get_or_insert_with(|| Instant::now() + LAZY_SYNC);
            } else {
                waiting.push(waiter);
            }
        }
        if waiting.is_empty() {
            continue;
        }
        // All these requests were sent after their writes. So this sync covers them.
        let mut result = state.sync().await;
        if highest >= FlushLevel::SyncAndMark && result.is_ok() {
            result = state.sync_mark().await;
        }
        for waiter in waiting {
            waiter.io_completed(result.as_ref().copied().map_err(copy_of));
        }
        if highest == FlushLevel::Close {
            return;
        }
        // Under load a request is always waiting, so the timeout above never fires. The syncs that are due run here.
        state.catch_up(Instant::now()).await;
    }
}
