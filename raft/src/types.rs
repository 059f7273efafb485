//! The types that openraft is set up with here, and short names for those it derives from them.

use bytes::Bytes;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::machine::{NodeId, Term};

openraft::declare_raft_types!(
    /// openraft's configuration: encoded commands in, encoded outcomes out, one leader per term
    /// (Raft paper, section 5.2), and randomness that comes from a seed. Entries without a command have an empty outcome.
    pub(crate) TypeConfig:
        D = Payload,
        R = Bytes,
        NodeId = NodeId,
        Node = Peer,
        Term = Term,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Term, NodeId>,
        AsyncRuntime = Runtime,
);

/// Tokio, with randomness from a task-local seed. Openraft is started inside `Runtime::scope(seed, …)`, so that a
/// simulation can repeat a run.
pub(crate) type Runtime =
    openraft_rt::deterministic_rng::DeterministicRng<openraft_rt_tokio::TokioRuntime>;

/// An encoded command of the machine. It is cheap to clone.
#[derive(derive_more::Debug, Display, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
#[display("{} bytes", _0.len())]
#[debug("Payload({self})")]
pub(crate) struct Payload(pub(crate) Bytes);

/// What the membership says about a replica. Its fields are stored and sent in this order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Peer {
    /// The address of its port for other replicas, `host:port`.
    pub(crate) peer: String,
    /// The address of its HTTP port, `host:port`.
    pub(crate) http: String,
    /// The address of its port for the application's own protocol, `host:port`. Empty if it has none.
    pub(crate) remoting: String,
    /// The id of its data directory, to which its number is bound.
    pub(crate) disk_id: Uuid,
}

pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type EntryPayload = openraft::alias::EntryPayloadOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<NodeId, Peer>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type LogState = openraft::storage::LogState<TypeConfig>;
pub(crate) type State = openraft::RaftState<TypeConfig>;
pub(crate) type IoFlushed = openraft::storage::IOFlushed<TypeConfig>;

/// The log id of an entry. It does not name the leader, because each term has only one.
pub(crate) fn log_id(term: Term, index: u64) -> LogId {
    use openraft::vote::RaftLeaderIdExt as _;
    LogId::new(LeaderId::new_committed(term, 0), index)
}
