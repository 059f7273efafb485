//! Appends: messages on their way to the log, and their positions when they are stored.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use signpost_remoting::message::StoredMessage;
use tokio::sync::oneshot;

use super::StoreError;

/// Where a message is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageOffsets {
    /// Position in its queue.
    pub queue_offset: i64,
    /// Position in the commit log.
    pub physical_offset: i64,
}

/// An append that has been handed to the writer. The future returns where the messages are stored, once they are synced
/// (or written, with asynchronous flush).
pub struct AppendFuture(pub(super) oneshot::Receiver<Result<PendingMessages, StoreError>>);

impl Future for AppendFuture {
    type Output = Result<Vec<MessageOffsets>, StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map(|stored| Ok(stored??.offsets()))
    }
}

impl AppendFuture {
    /// Also returns the log offset after the last of the messages.
    pub(crate) async fn with_end(self) -> Result<(Vec<MessageOffsets>, u64), StoreError> {
        let pending = self.0.await??;
        let start = pending.messages.first().map_or(0, |first| first.physical_offset);
        Ok((pending.offsets(), start.cast_unsigned() + pending.bytes as u64))
    }
}

/// Messages that are stored one after the other, as the writer receives them.
pub(super) struct AppendRequest {
    pub(super) pending: PendingMessages,
    /// Gets the messages back once they are stored, with their offsets.
    pub(super) reply: oneshot::Sender<Result<PendingMessages, StoreError>>,
}

/// The messages of an append, on their way to the writer and back. Until they are dropped, their bytes count towards the
/// limit of pending bytes.
pub(super) struct PendingMessages {
    pub(super) messages: Vec<StoredMessage>,
    /// Size of their records.
    pub(super) bytes: usize,
    /// The bytes of all pending appends.
    pub(super) total: Arc<AtomicUsize>,
}

impl PendingMessages {
    /// Where the messages are stored.
    fn offsets(&self) -> Vec<MessageOffsets> {
        let placed = self.messages.iter().map(|message| {
            let StoredMessage { queue_offset, physical_offset, .. } = *message;
            MessageOffsets { queue_offset, physical_offset }
        });
        placed.collect()
    }
}

impl Drop for PendingMessages {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl From<oneshot::error::RecvError> for StoreError {
    fn from(_: oneshot::error::RecvError) -> Self {
        Self::Failed("the writer has gone".into())
    }
}
