//! What calls of the name service take and return, besides the types of the log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, NodeId, Term};

use crate::access::{AccessMode, Identity};
use crate::routes::command::{BrokerKey, BrokerName};

/// A duration as calls and answers carry it: in milliseconds, rounded down.
pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Lists the first five names and counts the others. Returns `None` if there are no names.
pub(crate) fn name_some<'n>(names: impl Iterator<Item = &'n str>) -> Option<String> {
    let mut names = names.fuse();
    let named: Vec<&str> = names.by_ref().take(5).collect();
    (!named.is_empty()).then(|| match names.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    })
}

/// A broker that renews its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) key: BrokerKey,
    /// The broker's process. `None` stands for whichever process made the registration.
    pub(crate) incarnation: Option<u64>,
    pub(crate) epoch: Index,
}

/// The answer to a registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registered {
    /// The log index at which the registration began.
    pub(crate) epoch: Index,
    /// The log index at which this write took effect. For a retry, the index at which it was compared.
    pub(crate) index: Index,
    pub(crate) lease_ttl_ms: u64,
    /// `false` means that nothing was written, and only the lease was renewed.
    pub(crate) changed: bool,
    /// For slaves: the live master's address and HA address.
    pub(crate) master: Option<(String, String)>,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renewed {
    pub(crate) epoch: Index,
    pub(crate) lease_ttl_ms: u64,
    /// The log index of the tables against which the heartbeat was checked.
    pub(crate) index: Index,
}

/// Asks the leader to renew a stock broker's lease, for a repeated registration, a heartbeat or a query of the data
/// version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StockRenewal {
    pub(crate) key: BrokerKey,
    pub(crate) epoch: Index,
    /// The content digest from the earlier comparison that found this same registration unchanged. `None` means that this
    /// is only a heartbeat.
    pub(crate) content_digest: Option<u64>,
}

/// The leader's answer to a [`StockRenewal`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StockRenewalAnswer {
    /// The registration is unchanged, and the lease was renewed. `master` is the same as in [`Registered`].
    Unchanged { master: Option<(String, String)> },
    /// The leader needs the whole registration. It has changed or ended, its expiry is being decided, the leader's term
    /// has changed, or the caller has lost its permission.
    CompareAnew,
}

/// The answer to a stock broker's registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compared {
    pub(crate) registered: Registered,
    /// The digest of the stored content, if the registration was found to be unchanged.
    pub(crate) content_digest: Option<u64>,
}

/// The answer to a change of a registration's topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Patched {
    pub(crate) epoch: Index,
    pub(crate) index: Index,
}

/// The answer to any other write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Written {
    pub(crate) index: Index,
    /// How many rows have changed: topics for a write permission, 0 or 1 for most other writes.
    pub(crate) changed: u32,
}

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Alarm {
    /// For example `mass-expiry`.
    pub(crate) kind: String,
    /// What has happened, and what can be done.
    pub(crate) detail: String,
    pub(crate) age_ms: u64,
    /// The replica that has raised it.
    pub(crate) node_id: NodeId,
}

/// How a topic's queues on one broker change. What is None stays as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueChange {
    /// `None` means at least as many as producers write to.
    pub(crate) read_queues: Option<u32>,
    pub(crate) write_queues: Option<u32>,
    pub(crate) perm: Option<u32>,
    pub(crate) sys_flag: Option<u32>,
    pub(crate) order: Option<bool>,
}

/// A change of a topic, in the routes and on its brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TopicChange {
    /// Creates it on these brokers, or changes it there.
    Put(BTreeMap<BrokerName, QueueChange>),
    /// Deletes it everywhere.
    Delete,
}

/// The answer to a change of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicChanged {
    /// The log index at which the routes have changed.
    pub(crate) index: Index,
    /// How many brokers' queues have changed in the routes. For a deletion, at least the number that have confirmed it.
    pub(crate) changed: u32,
    /// The brokers that do not have the change yet, or have not got the topic's message type.
    pub(crate) missing: Vec<MissingBroker>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissingBroker {
    pub(crate) broker: BrokerName,
    /// Why it does not have the change, and what happens next.
    pub(crate) reason: String,
}

/// A change of what happens to calls that the rules do not allow. What is None stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ModeChange {
    pub(crate) mode: Option<AccessMode>,
    pub(crate) anonymous_reads: Option<bool>,
    /// Enforces the rules although members list calls that would be refused, or do not answer.
    pub(crate) force: bool,
}

/// A call that a replica has refused, or would refuse if the rules were enforced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefusedCall {
    pub(crate) identity: Identity,
    /// The host that it came from.
    pub(crate) address: Option<IpAddr>,
    /// For example `REGISTER_BROKER`.
    pub(crate) call: String,
    /// Why the latest one was refused.
    pub(crate) why: String,
    pub(crate) count: u64,
    /// How long ago the first and the last one were.
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

/// What one replica alone knows of access control.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaAccess {
    pub(crate) refused: Vec<RefusedCall>,
    /// Why the replica cannot check the access of every call.
    pub(crate) problems: Vec<String>,
}

/// What a replica reports of itself. It is sent between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaState {
    pub(crate) role: String,
    pub(crate) term: Term,
    pub(crate) applied: Index,
    /// The digest of its tables at `applied`, in hexadecimal digits.
    pub(crate) digest: String,
    pub(crate) disk_bytes: Option<u64>,
    /// What is wrong with this replica alone.
    pub(crate) problems: Vec<String>,
}

/// The answer to the end of an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpgradeFinished {
    pub(crate) index: Index,
    pub(crate) cluster_version: u32,
}
