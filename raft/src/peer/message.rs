//! The requests and responses between replicas.
//!
//! New variants are added at the end only. A new request has a minimum version ([`PeerRequest::min_version`]), and a
//! new response answers new requests only.
//!
//! Some fields are types of openraft, whose encoding may change with its version. A test compares their encoding with
//! `released.txt`.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse,
};
use serde::{Deserialize, Serialize};

use super::version::PROTOCOL_VERSION;
use crate::machine::{Index, Term};
use crate::store::snapshot::SnapshotHeader;
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote, VoteRequest, VoteResponse};

/// A request to another replica.
#[derive(Serialize, Deserialize)]
pub(crate) enum PeerRequest {
    /// AppendEntries of the Raft paper. Without entries it is a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// RequestVote of the Raft paper.
    Vote(CandidateRequest),
    /// Asks whether the other replica would vote for the sender (Raft thesis, 9.6).
    PreVote(CandidateRequest),
    /// Leadership transfer (Raft thesis, 3.10).
    Transfer(TransferLeaderRequest<TypeConfig>),
    /// Begins a snapshot. Its chunks follow.
    SnapshotBegin { vote: Vote, meta: SnapshotMeta, header: SnapshotHeader },
    /// The next chunk of the snapshot.
    SnapshotChunk(Bytes),
    /// All chunks have been sent: the snapshot is to be installed.
    SnapshotEnd,
    /// Asks the leader for a read index. The sender has just looked up its vote. If leader and sender are a quorum,
    /// that vote confirms the leader, and no round is needed.
    ReadIndex { vote: Vote },
    /// A call of the application.
    Call(Bytes),
    /// Checks that the other replica answers.
    Ping,
    /// The sender believes that this leader's process has ended, and asks whether the receiver agrees.
    LeaderGone { vote: Vote },
}

impl PeerRequest {
    /// The first version of the peers' protocol that has this request. It must not be sent to a replica that speaks
    /// only lower versions.
    pub(crate) fn min_version(&self) -> u16 {
        match self {
            PeerRequest::LeaderGone { .. } => 3,
            _ => PROTOCOL_VERSION,
        }
    }
}

/// The response to a [`PeerRequest`].
#[derive(Serialize, Deserialize)]
pub(crate) enum PeerResponse {
    /// To `Append`.
    Append(AppendResponse),
    /// To `Vote` and `PreVote`.
    Vote(VoteResponse),
    /// To `Transfer`.
    Transfer(TransferLeaderResponse<TypeConfig>),
    /// To `SnapshotBegin` and `SnapshotChunk`.
    Received,
    /// To `SnapshotEnd`.
    Snapshot(SnapshotResponse<TypeConfig>),
    /// To `ReadIndex`: a quorum has confirmed this index.
    ReadIndex { index: Index, term: Term },
    /// To `ReadIndex`: no quorum has confirmed the leader in time.
    NoQuorum,
    /// To `ReadIndex`: this replica does not lead.
    NotLeader,
    /// To `Call`.
    Call(Bytes),
    /// The sender of the request is not in the membership of this log index.
    Removed { membership_index: Index },
    /// To `Ping`. Also to `SnapshotEnd`, again and again while the snapshot is being installed.
    Pong,
    /// This replica has too many calls in progress.
    Overloaded,
    /// This replica cannot answer, because openraft has stopped, or its disk has failed or hangs. A `Call` was not executed.
    Failed(String),
    /// To `LeaderGone`: this replica agrees. `last` is the last entry of its log.
    LeaderGone { last: Option<LogId> },
    /// To `LeaderGone`: this replica cannot confirm that the leader is gone.
    LeaderNotGone,
}

/// What a candidate tells a voter.
#[derive(Serialize, Deserialize)]
pub(crate) struct CandidateRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the term before has handed over to the candidate, or has ended.
    is_transfer: bool,
}

impl From<VoteRequest> for CandidateRequest {
    fn from(request: VoteRequest) -> CandidateRequest {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        CandidateRequest { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl CandidateRequest {
    /// The request for a voter that holds the vote `held`.
    ///
    /// A voter refuses candidates while its leader's lease lasts, unless that leader has handed over. So openraft's
    /// request contains that leader's vote. Our message omits it: the candidate stands in the term after that leader's, and
    /// each term has only one leader. So the voter can use its own vote.
    pub(crate) fn into_request(self, held: Option<Vote>) -> VoteRequest {
        let CandidateRequest { vote, last_log_id, is_transfer } = self;
        let leadership_transfer_from = held.filter(|held| {
            let next_term = held.leader_id.term.checked_add(1);
            is_transfer && held.committed && next_term == Some(vote.leader_id.term)
        });
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

/// What a follower answers to an append.
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The log is durable up to the end of this append. Later entries may not be.
    Success,
    /// No release sends this variant. It stays so that the next two keep their numbers on the wire.
    Unused,
    /// The follower lacks the entry before those of the append.
    Conflict,
    /// The sender is not the leader any more.
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            // Without a hint the leader finds the last common entry by a binary search.
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// The result of an append of the entries after `previous`, up to `last`. `None`: this cannot be its response.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            AppendResponse::Success => Ok(last),
            AppendResponse::Unused => return None,
            AppendResponse::Conflict => {
                Err(AppendError::Conflict { log_id: previous?, hint: None })
            }
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests;
