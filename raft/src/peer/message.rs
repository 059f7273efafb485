//! The requests and responses between replicas.
//!
//! New variants are added at the end only. A new request has a minimum version ([`PeerRequest::min_version`]), and a
//! new response answers new requests only.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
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
    Vote(VoteRequest),
    /// Asks whether the other replica would vote for the sender (Raft thesis, 9.6).
    PreVote(VoteRequest),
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
    Append(AppendEntriesResponse<TypeConfig>),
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
    /// This replica cannot answer, because openraft has stopped or its disk has failed. A `Call` was not executed.
    Failed(String),
    /// To `LeaderGone`: this replica agrees. `last` is the last entry of its log.
    LeaderGone { last: Option<LogId> },
    /// To `LeaderGone`: this replica cannot confirm that the leader is gone.
    LeaderNotGone,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;

    /// A released replica knows requests and responses by their positions.
    #[test]
    fn released_variants_keep_their_positions() {
        let position =
            |bytes: Vec<u8>| u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
        let of_request = |request: PeerRequest| position(encode(&request).expect("small"));
        let of_response = |response: PeerResponse| position(encode(&response).expect("small"));
        assert_eq!(of_request(PeerRequest::SnapshotEnd), 6);
        assert_eq!(of_request(PeerRequest::Call(Bytes::new())), 8);
        assert_eq!(of_request(PeerRequest::Ping), 9);
        assert_eq!(of_response(PeerResponse::Received), 3);
        assert_eq!(of_response(PeerResponse::NotLeader), 7);
        assert_eq!(of_response(PeerResponse::Failed(String::new())), 12);
        assert_eq!(PeerRequest::Ping.min_version(), PROTOCOL_VERSION);
        assert!(PeerRequest::LeaderGone { vote: Vote::new(1, 1) }.min_version() > PROTOCOL_VERSION);
    }
}
