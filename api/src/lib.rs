//! The bodies and headers of the name service's HTTP API. The server and the client both use this crate.
//!
//! | file | holds |
//! | --- | --- |
//! | [`access`] | credentials, modes, refusals |
//! | [`headers`] | header names, the media type of problems, the encoding of names in paths |
//! | [`registration`] | register, patch, heartbeat, presence, write permission |
//! | [`route`] | one route, many routes: RocketMQ's own field names |
//! | [`lists`] | brokers, clusters, topics |
//! | [`kv`] | KV configuration |
//! | [`cluster`] | status, members, alarms, probes |
//! | [`drain`] | brokers to which producers send nothing for a while |
//! | [`groups`] | brokers whose master the name cluster elects |
//! | [`history`] | the last changes, and why a route is as it is |
//! | [`mod@todo`] | changes of topics that brokers have not made yet |
//! | [`problem`] | RFC 9457 problem details and the reasons of a conflict |
//! | [`Secret`] (this file) | text that is kept out of logs |
//! | [`OPENAPI`] (`openapi.json`) | the description of all calls. It is not generated; tests compare it with the server |
//!
//! Unknown fields of an answer are ignored, so that a newer replica can add some. Unknown fields of a
//! request are refused (`deny_unknown_fields`), so that nobody overlooks a typing error. In both, `null`
//! means the same as a field that is absent.

pub mod access;
pub mod cluster;
pub mod drain;
pub mod groups;
pub mod headers;
pub mod history;
pub mod kv;
pub mod lists;
pub mod problem;
pub mod registration;
pub mod route;
pub mod todo;

pub use access::{
    AccessMode, AccessRole, AccessStatus, CredentialEntry, MemberProblem, NewProof, ProofAdded,
    ProofEntry, PutAccessMode, PutCredential, Refusals, RefusedCalls, SigningKey, UpgradeFinished,
};
pub use cluster::{
    AddMember, Alarm, Alarms, ClusterStatus, Member, Probe, TransferLeader, Written,
};
pub use drain::{DRAIN_MS, DrainChanged, DrainEntry, DrainList, PutDrain};
pub use groups::{
    ElectMaster, Election, GroupEntry, GroupList, GroupMember, GroupRoles, Join, Joined, MemberLog,
    MemberProgress, PreferMaster, PutInSync,
};
pub use history::{Author, EVENT_KINDS, Event, Events, Explanation, Finding};
pub use kv::{Kv, KvNamespace, PutKv};
pub use lists::{BrokerEntry, BrokerList, ClusterList, TopicList};
pub use problem::{Conflict, Problem};
pub use registration::{
    ChangeTopic, DataVersion, Heartbeat, LEASE_TTL_MAX, LEASE_TTL_MIN, MissingBroker, Patch,
    Patched, PermissionChanged, Presence, PresenceHeld, PutTopic, Registered, Registration,
    Renewed, TopicChanged, TopicConfig, TopicSettings, WritePermission, is_address,
};
pub use route::{BrokerData, QueueData, Route, Routes};
pub use todo::{OBSERVER_PREFIX, PENDING_TOPICS, TopicPut, TopicTodo, TopicTodos};

use serde::{Deserialize, Deserializer, Serialize};

/// The description of all calls in OpenAPI 3.1, as replicas serve it at `/v1/openapi.json`.
pub const OPENAPI: &str = include_str!("../openapi.json");

/// Text that never appears in logs. Requests carry it as it is.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
#[serde(transparent)]
#[from(String, &str)]
#[debug("(secret)")]
pub struct Secret(String);

impl Secret {
    /// The text itself.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// Reads `null` as the default, so that an absent field and `null` mean the same.
pub(crate) fn null_is_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads `null` as `DEFAULT`.
pub(crate) fn null_is<'de, const DEFAULT: u32, D>(deserializer: D) -> Result<u32, D::Error>
where
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or(DEFAULT))
}

#[cfg(test)]
mod tests;
