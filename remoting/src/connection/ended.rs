//! How a connection has ended, and whether its peer has closed it cleanly.

use std::io;
use std::time::Duration;

use crate::{FrameError, OtherProtocol, response};

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The peer closed it.
    #[error("closed by the peer")]
    ByPeer,
    /// The peer reset it: its program closed it without reading everything, or its host has restarted.
    #[error("reset by the peer")]
    ResetByPeer,
    /// We closed it.
    #[error("closed by us")]
    Requested,
    /// We closed it after all requests were answered, because we are shutting down or had to make room for
    /// another connection.
    #[error("ended by us, everything answered")]
    Drained,
    /// No byte was read or written for this long.
    #[error("idle for {0:?}")]
    Idle(Duration),
    /// The peer has read so little that nothing could be written for this long.
    #[error("the peer read so slowly that nothing could be written for {0:?}")]
    SlowReader(Duration),
    /// The peer has not ended its frame for this long.
    #[error("the peer did not end a frame in {0:?}")]
    SlowWriter(Duration),
    /// The peer sent what is not a frame.
    #[error("protocol error: {0}")]
    Protocol(String),
    /// The peer sent a frame over the size limit.
    #[error("{}", FrameError::TooLarge { bytes: *bytes, limit: *limit })]
    TooLarge {
        /// The size that the frame announced, in bytes.
        bytes: usize,
        /// The limit in force, in bytes.
        limit: usize,
    },
    /// The peer speaks another protocol, in which it was answered.
    #[error("{}", FrameError::OtherProtocol(*.0))]
    OtherProtocol(OtherProtocol),
    /// Reading or writing failed.
    #[error("failed: {0}")]
    Failed(String),
    /// The handler panicked.
    #[error("the handler panicked")]
    Panicked,
}

impl CloseReason {
    /// The reason for an error of the stream. A broken pipe means that the peer has reset the connection
    /// before we wrote, because we shut down our direction only after the last write. With TLS, a peer whose process has ended
    /// closes the connection without a `close_notify` alert, which shows as `UnexpectedEof`.
    pub(super) fn of_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => Self::ResetByPeer,
            io::ErrorKind::UnexpectedEof => Self::ByPeer,
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<FrameError> for CloseReason {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::TooLarge { bytes, limit } => Self::TooLarge { bytes, limit },
            FrameError::OtherProtocol(protocol) => Self::OtherProtocol(protocol),
            error => Self::Protocol(error.to_string()),
        }
    }
}

/// Why a connection has ended, and its state at that moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// Why the connection has ended.
    pub reason: CloseReason,
    /// The peer's requests to which it has no answer, without one-way requests. The answer may be missing
    /// because the request was not finished, not begun, or because the answer was not sent yet.
    pub unanswered: usize,
    /// The code of the last answer, if there was any.
    pub last_answer_code: Option<i32>,
    /// Whether we were shutting down already.
    pub draining: bool,
}

impl Ended {
    /// Whether the peer has closed the connection although it waited for no answer, and the last answer was
    /// no error. Its process may have ended then. Stock clients also close a connection when an answer is
    /// late, and some when it is an error; those processes live on.
    pub fn is_clean_close_by_peer(&self) -> bool {
        let by_peer = matches!(self.reason, CloseReason::ByPeer | CloseReason::ResetByPeer);
        let is_error = |code| {
            !matches!(
                code,
                response::SUCCESS | response::TOPIC_NOT_EXIST | response::QUERY_NOT_FOUND
            )
        };
        by_peer
            && !self.draining
            && self.unanswered == 0
            && !self.last_answer_code.is_some_and(is_error)
    }

    /// The first release's name of [`Self::is_clean_close_by_peer`].
    #[doc(hidden)]
    pub fn is_farewell(&self) -> bool {
        self.is_clean_close_by_peer()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_peer_can_close_cleanly_and_only_with_everything_answered() {
        let left = Ended {
            reason: CloseReason::ByPeer,
            unanswered: 0,
            last_answer_code: None,
            draining: false,
        };
        let is_clean = |ended: Ended| ended.is_clean_close_by_peer();
        let answered = |code| Ended { last_answer_code: Some(code), ..left.clone() };
        assert!(left.is_clean_close_by_peer());
        assert!(is_clean(Ended { reason: CloseReason::ResetByPeer, ..left.clone() }));
        assert!(is_clean(answered(response::SUCCESS)));
        assert!(is_clean(answered(response::TOPIC_NOT_EXIST)));
        assert!(!is_clean(answered(response::SYSTEM_ERROR)));
        assert!(!is_clean(Ended { unanswered: 1, ..left.clone() }));
        assert!(!is_clean(Ended { draining: true, ..left.clone() }));
        for ours in [
            CloseReason::Requested,
            CloseReason::Drained,
            CloseReason::Idle(Duration::from_secs(120)),
            CloseReason::SlowReader(Duration::from_secs(15)),
            CloseReason::SlowWriter(Duration::from_secs(60)),
            CloseReason::Protocol("no frame".into()),
            CloseReason::TooLarge { bytes: 2, limit: 1 },
            CloseReason::OtherProtocol(OtherProtocol::Tls),
            CloseReason::Failed("timed out".into()),
            CloseReason::Panicked,
        ] {
            assert!(!is_clean(Ended { reason: ours.clone(), ..left.clone() }), "{ours}");
        }
    }
}
