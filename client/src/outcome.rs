//! The result of a call: an [`Answer`], or a [`CallError`] that says whether the call may have been executed.

use std::time::Duration;

use hyper::HeaderMap;

use crate::types::{Conflict, Problem, headers};

/// How an answer was read, as the replica says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// It includes everything that was acknowledged before the call.
    Linearizable,
    /// It is what the replica knew.
    Local,
}

/// How fresh an answer is and where it comes from: its `Signpost-*` headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Freshness {
    /// Applied log index at which it was read.
    pub index: u64,
    /// Log index of the last change of what was read (routes).
    pub modified: Option<u64>,
    /// Node id of the leader, if the replica knew one.
    pub leader: Option<u64>,
    /// The replica's Raft term.
    pub term: Option<u64>,
    /// The replica's node id.
    pub node: Option<u64>,
    /// The cluster's uuid.
    pub cluster: Option<String>,
    /// How it was read.
    pub consistency: Option<Consistency>,
    /// Milliseconds since the replica last had the confirmation of a quorum.
    pub quorum_age_ms: Option<u64>,
    /// `host:port` of the replica that answered.
    pub replica: String,
}

impl Freshness {
    /// Reads the headers. One that is missing or unreadable is None; the index is 0.
    pub(crate) fn read(map: &HeaderMap, replica: &str) -> Self {
        let text = |name: &str| map.get(name).and_then(|value| value.to_str().ok());
        let number = |name: &str| text(name).and_then(|value| value.parse::<u64>().ok());
        Self {
            index: number(headers::INDEX).unwrap_or(0),
            modified: number(headers::MODIFIED),
            leader: number(headers::LEADER),
            term: number(headers::TERM),
            node: number(headers::NODE),
            cluster: text(headers::CLUSTER).map(str::to_owned),
            consistency: match text(headers::CONSISTENCY) {
                Some("linearizable") => Some(Consistency::Linearizable),
                Some("local") => Some(Consistency::Local),
                _ => None,
            },
            quorum_age_ms: number(headers::QUORUM_AGE_MS),
            replica: replica.to_owned(),
        }
    }
}

/// A successful call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    /// The answer itself.
    pub value: T,
    /// How fresh it is.
    pub freshness: Freshness,
}

impl<T> Answer<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Answer<U> {
        Answer { value: convert(self.value), freshness: self.freshness }
    }
}

/// The error of a call. It tells whether the call may have been executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call was surely not executed, and will not be.
    #[error("failed: {0}")]
    Failed(Cause),
    /// The call may have been executed, or may still be, at most once. Reads never fail like this.
    #[error("outcome unknown: {0}")]
    Unknown(Cause),
}

/// Why a call failed. If attempts failed for different causes, this is the one that explains most.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// A replica refused it.
    #[error("{replica}: {problem}")]
    Refused {
        /// The replica's explanation.
        problem: Box<Problem>,
        /// For 429: how long to wait before the next call.
        retry_after: Option<Duration>,
        /// `host:port` of the replica.
        replica: String,
    },
    /// The request could not be sent to any replica.
    #[error("no name replica could be reached: {0}")]
    Unreachable(String),
    /// The request was sent, but no answer arrived.
    #[error("no answer: {0}")]
    NoAnswer(String),
    /// The answer could not be understood.
    #[error("answer not understood: {0}")]
    Malformed(String),
}

impl CallError {
    /// Why the call failed.
    #[must_use]
    pub fn cause(&self) -> &Cause {
        match self {
            Self::Failed(cause) | Self::Unknown(cause) => cause,
        }
    }

    /// Whether the call was surely not executed.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// The problem details, if a replica refused the call.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self.cause() {
            Cause::Refused { problem, .. } => Some(problem),
            _ => None,
        }
    }

    /// Whether access control has refused the call. Trying again helps only with another credential.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(self.status(), Some(401 | 403))
    }

    /// The HTTP status, if a replica refused the call.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        self.problem().map(|problem| problem.status)
    }

    /// The reason of a 409.
    #[must_use]
    pub fn conflict(&self) -> Option<Conflict> {
        self.problem()?.conflict()
    }
}
