//! How a send ended.

use std::pin::Pin;
use std::task::{Context, Poll};

use signpost_remoting::InvokeError;
use tokio::task::JoinHandle;

use crate::message::InvalidMessage;
use crate::queues::MessageQueue;

/// A message that a broker has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// Its id, made by this producer (property `UNIQ_KEY`; Java's `SendResult.msgId`).
    pub message_id: String,
    /// Its id at the broker: store address and commit-log offset.
    pub offset_message_id: String,
    /// The queue that it is in.
    pub queue: MessageQueue,
    /// Its position in that queue. Each message of a batch has its own.
    pub queue_offset: i64,
    /// How safely it is stored.
    pub status: SendStatus,
    /// Which attempt has stored the message. If the outcome of another one is unknown, the message may be stored twice.
    pub attempts: u32,
}

/// RocketMQ's `SendStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendStatus {
    /// As safely as the broker's configuration asks for.
    Ok,
    /// Not synced to disk in time.
    FlushDiskTimeout,
    /// The slave has not confirmed in time.
    FlushSlaveTimeout,
    /// No slave could be reached.
    SlaveNotAvailable,
}

/// Why a send has not succeeded.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SendError {
    /// The message was surely not stored.
    #[error("not sent: {cause}")]
    Failed {
        /// What went wrong last.
        cause: Cause,
        /// What was tried, in order.
        attempts: Vec<Attempt>,
    },
    /// The message may have been stored.
    #[error("may or may not have been sent: last error: {cause}")]
    Unknown {
        /// What went wrong last.
        cause: Cause,
        /// What was tried, in order.
        attempts: Vec<Attempt>,
    },
}

/// One attempt that failed.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The queue that was chosen.
    pub queue: MessageQueue,
    /// The master's address at that moment.
    pub address: String,
    /// What went wrong.
    pub cause: Cause,
}

/// Why a send, or one attempt of it, had no success.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Cause {
    /// The message itself is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidMessage),
    /// The topic has no writable queue, or it is new and the default topic has none (RocketMQ's client error 10005).
    #[error("no route: topic {topic} has no writable queue on any master")]
    NoRoute {
        /// The topic.
        topic: String,
    },
    /// No name replica has told the topic's route yet.
    #[error("the route of topic {topic} is not known: no name replica has answered in time")]
    RouteUnknown {
        /// The topic.
        topic: String,
    },
    /// Too many topics have sends in flight. The limit is 999 topics or 48 KiB of names.
    #[error(transparent)]
    Watch(#[from] signpost_client::WatchError),
    /// The broker answered with an error.
    #[error("broker {broker} answered {code}: {remark}")]
    Broker {
        /// Its name.
        broker: String,
        /// RocketMQ's response code.
        code: i32,
        /// The remark in its answer.
        remark: String,
    },
    /// The broker was not reached, or did not answer.
    #[error("broker {broker}: {error}")]
    Transport {
        /// Its name.
        broker: String,
        /// What happened to the request.
        error: InvokeError,
    },
    /// The broker stored it and answered something unreadable.
    #[error("broker {broker} gave an answer that cannot be read: {problem}")]
    Answer {
        /// Its name.
        broker: String,
        /// What was wrong with it.
        problem: String,
    },
    /// A [`CheckForbiddenHook`](crate::CheckForbiddenHook) refused it.
    #[error("forbidden by {hook}: {reason}")]
    Forbidden {
        /// The hook's name.
        hook: String,
        /// The text of the hook's error.
        reason: String,
    },
    /// An [`RpcHook`](crate::RpcHook) failed.
    #[error("hook {hook} failed: {reason}")]
    Hook {
        /// The hook's name.
        hook: String,
        /// The text of the hook's error.
        reason: String,
    },
    /// The selector named no queue of the topic.
    #[error("the selector chose no queue of topic {topic}, or one that is not writable now")]
    NotSelected {
        /// The topic.
        topic: String,
    },
    /// The one queue that the message may go to is not there, or its broker has no master.
    #[error("queue {0} cannot be sent to: it is not in the route, or its broker has no master")]
    QueueGone(MessageQueue),
    /// The task of an async send was ended: its runtime stopped, or a hook panicked.
    #[error("the sending task was ended")]
    Ended,
    /// The send's own deadline came first.
    #[error("the send's deadline came first")]
    Deadline,
    /// The producer is closed.
    #[error("the producer is closed")]
    Closed,
}

impl SendError {
    /// Whether the message was surely not stored.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }

    /// What went wrong last.
    #[must_use]
    pub fn cause(&self) -> &Cause {
        match self {
            Self::Failed { cause, .. } | Self::Unknown { cause, .. } => cause,
        }
    }

    /// What was tried, in order. Of more than 100 attempts, these are the first 99 and the last.
    #[must_use]
    pub fn attempts(&self) -> &[Attempt] {
        match self {
            Self::Failed { attempts, .. } | Self::Unknown { attempts, .. } => attempts,
        }
    }
}

/// An async send that is under way. Awaiting it returns its outcome. Dropping it does not stop the send.
#[must_use = "the outcome of the send is told here only"]
#[derive(derive_more::Debug)]
#[debug("Pending {{ is_finished: {} }}", _0.is_finished())]
pub struct Pending<T = Sent>(pub(crate) JoinHandle<Result<T, SendError>>);

impl<T> Future for Pending<T> {
    type Output = Result<T, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|ended| {
            // The task has panicked, or was aborted by the end of the runtime. A request may have been sent before.
            let lost = SendError::Unknown { cause: Cause::Ended, attempts: Vec::new() };
            ended.unwrap_or(Err(lost))
        })
    }
}
