//! [`PendingCalls`]: requests that we have sent and that have no response yet, and how they can fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::RemotingCommand;

/// From this many calls on, those whose callers have given up are removed.
const PURGE_MIN_CALLS: usize = 64;

/// Why a request has no response. The variant says what the caller may do next.
#[derive(Debug, Clone, thiserror::Error)]
pub enum InvokeError {
    /// The request never left this process. It can safely be sent again, or elsewhere.
    #[error("not sent: {0}")]
    NotSent(Cause),
    /// The request may have arrived, and may have been carried out once.
    #[error("outcome unknown: {0}")]
    Unknown(Cause),
}

/// What went wrong.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Cause {
    /// No connection could be made.
    #[error("cannot connect: {0}")]
    Connect(Arc<std::io::Error>),
    /// The deadline has passed.
    #[error("timed out")]
    TimedOut,
    /// The connection has ended.
    #[error("the connection closed")]
    Closed,
    /// The command cannot be written as a frame.
    #[error("{0}")]
    Frame(String),
}

impl InvokeError {
    /// Whether it is certain that the request was not carried out.
    pub fn is_definite(&self) -> bool {
        matches!(self, Self::NotSent(_))
    }

    /// What went wrong.
    pub fn cause(&self) -> &Cause {
        match self {
            Self::NotSent(cause) | Self::Unknown(cause) => cause,
        }
    }
}

/// Requests that wait for their responses, by id.
#[derive(Default)]
pub(super) struct PendingCalls {
    waiting: BTreeMap<i32, PendingCall>,
    last_opaque: i32,
    purge_at: usize,
}

pub(super) struct PendingCall {
    /// Position of the request's first byte among all bytes that were ever put into the outbox.
    pub(super) start: u64,
    pub(super) reply: oneshot::Sender<Result<RemotingCommand, InvokeError>>,
}

impl PendingCalls {
    /// An id that no other request has.
    pub(super) fn next_opaque(&mut self) -> i32 {
        loop {
            self.last_opaque = self.last_opaque.wrapping_add(1);
            if !self.waiting.contains_key(&self.last_opaque) {
                return self.last_opaque;
            }
        }
    }

    /// A request with this id is in the outbox.
    pub(super) fn insert(&mut self, opaque: i32, call: PendingCall) {
        if self.waiting.len() >= self.purge_at.max(PURGE_MIN_CALLS) {
            self.waiting.retain(|_, call| !call.reply.is_closed());
            self.purge_at = self.waiting.len() * 2;
        }
        self.waiting.insert(opaque, call);
    }

    /// Hands a response to its caller. A response that nobody waits for is dropped.
    pub(super) fn complete(&mut self, response: RemotingCommand) {
        if let Some(call) = self.waiting.remove(&response.opaque) {
            let _ = call.reply.send(Ok(response));
        }
    }

    /// Tells all callers that the connection has ended, and whether their requests may have left. `written_total` bytes
    /// were written.
    pub(super) fn fail(&mut self, written_total: u64) {
        for (_, call) in std::mem::take(&mut self.waiting) {
            let error = if call.start < written_total {
                InvokeError::Unknown(Cause::Closed)
            } else {
                InvokeError::NotSent(Cause::Closed)
            };
            let _ = call.reply.send(Err(error));
        }
    }
}
