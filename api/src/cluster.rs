//! The name cluster's own state: status, members, alarms and probes.

use serde::{Deserialize, Serialize};

/// Answer to a write that returns nothing but its index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Log index at which the write took effect.
    pub index: u64,
}

/// A replica, as the cluster's membership lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Node id.
    pub id: u64,
    /// `voter` or `learner`.
    pub role: String,
    /// `host:port` of its Raft peers' port.
    pub peer: String,
    /// `host:port` of its HTTP API; empty while unknown.
    #[serde(default)]
    pub http: String,
    /// `host:port` where it serves RocketMQ's protocol; empty while unknown.
    #[serde(default)]
    pub remoting: String,
    /// Identity of its data directory (uuid).
    #[serde(default)]
    pub disk_id: String,
}

/// Answer to `GET /v1/cluster`: one replica's own view (a local read).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's uuid; None until the cluster has been bootstrapped.
    pub cluster: Option<String>,
    /// The cluster's name, as configured.
    pub cluster_name: Option<String>,
    /// The answering replica.
    pub node_id: u64,
    /// `leader`, `follower`, `candidate`, `learner`, `waiting` or `removed`.
    pub role: String,
    /// Raft term.
    pub term: u64,
    /// Node id of the leader, if known.
    pub leader: Option<u64>,
    /// Highest applied log index.
    pub applied: u64,
    /// Digest of the tables at `applied`, hexadecimal.
    pub digest: String,
    /// Sorted by id.
    #[serde(default)]
    pub members: Vec<Member>,
}

/// Body of `POST /v1/cluster/members`, which adds a learner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AddMember {
    /// Its node id, which no replica of this cluster has ever had.
    pub id: u64,
    /// `host:port` of its Raft peers' port.
    pub peer: String,
}

/// Body of `POST /v1/cluster/transfer`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TransferLeader {
    /// Node id of the voter that is to lead.
    pub leader: u64,
}

/// Something that an operator should know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alarm {
    /// Its name, e.g. `mass-expiry`.
    pub kind: String,
    /// What happened and what can be done.
    pub detail: String,
    /// How long ago it was raised, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
}

/// Answer to `GET /v1/alarms`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarms {
    /// Sorted by kind.
    pub alarms: Vec<Alarm>,
}

/// Answer to `/livez` and `/readyz`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Whether the probe succeeded.
    pub ok: bool,
    /// What is wrong. A successful probe may name things that deserve attention, too.
    #[serde(default)]
    pub reasons: Vec<String>,
}
