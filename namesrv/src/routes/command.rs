//! What is proposed to the log, and what applying it answers.
//!
//! The log stores the enums here, so variants and fields are only ever appended, behind a `cluster_version`.
//! (RocketMQ's `RemotingCommand` is something else: a message on port 9876.)

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;

use super::group::{GroupChange, GroupRefusal};
pub use super::topic_list::{QueueConfig, TopicList};
pub use crate::access::{
    AccessChange, AccessConflict, AccessMode, AccessRole, BrokerPattern, BrokersKey, Caller,
    Credential, Denial, Identity, KnownProof, Proof, SealedSecret,
};

/// RocketMQ's name of a broker group: a master and its slaves share it.
pub type BrokerName = String;

/// The name of a topic.
pub type Topic = String;

/// The name of a cluster of brokers.
pub type ClusterName = String;

/// The name of a topic, broker, cluster or namespace as the tables hold it. Clones share one allocation.
pub type Name = Arc<str>;

/// The identity of a broker. Its address may change, its identity does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BrokerKey {
    pub cluster: ClusterName,
    /// The name that it shares with its master or slaves.
    pub name: BrokerName,
    /// 0 is the master.
    pub id: u64,
}

/// RocketMQ's `DataVersion`. It orders only the registrations that come over port 9876.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataVersion {
    /// Milliseconds since 1970, by the broker's clock.
    pub timestamp: i64,
    /// Grows with each change of the broker's topics.
    pub counter: i64,
    /// 5.x: the controller's epoch.
    pub state_version: i64,
}

/// RocketMQ's `TopicQueueMappingInfo`: which queues of a static topic one broker owns (5.x). Clients get it as the
/// broker has sent it. Serialises to RocketMQ's JSON, keys sorted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueMapping {
    /// The broker that owns them.
    pub bname: BrokerName,
    /// The topic's queue → the broker's queue.
    pub curr_id_map: BTreeMap<i32, i32>,
    /// Set while the mapping is being moved.
    pub dirty: bool,
    /// Grows with each move; clients follow the newest.
    pub epoch: i64,
    /// `__global__`, mostly.
    pub scope: String,
    pub topic: Topic,
    /// How many queues the topic has on all brokers.
    pub total_queues: i32,
}

/// The protocol of a registration. The two have different rules (docs/GUARANTEES.md, "Registrations").
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// `PUT` or `PATCH`: sequence numbers order the writes, and a registration replaces all topics.
    #[default]
    Http,
    /// RocketMQ's `REGISTER_BROKER`: data versions order the writes, and a registration adds its topics.
    Remoting,
}

/// One write of one process. `incarnation` orders the processes, `seq` the writes of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The process. Below 2^53.
    pub incarnation: u64,
    pub seq: u64,
}

/// What a difference was computed against. The tables refuse the difference if the registration has changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    pub epoch: Index,
    pub content_digest: u64,
}

/// A registration, or what changed in one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    pub key: BrokerKey,
    pub protocol: Protocol,
    /// The process and its write. `None` means that it was made by hand, or came over 9876. At the same address it
    /// counts as the next write of the live process, otherwise as a new process.
    pub claim: Option<Claim>,
    /// `host:port` that clients dial.
    pub address: String,
    /// `host:port` for replication. Empty: there is none.
    pub ha_address: String,
    pub data_version: DataVersion,
    /// How long it lives without a heartbeat.
    pub lease_ttl_ms: u64,
    /// The filter servers of this broker. `None` means that they stay as they are.
    pub filter_servers: Option<Vec<String>>,
    /// 5.x: whether a slave may act as master in answers.
    pub enable_acting_master: Option<bool>,
    /// 5.x: its zone.
    pub zone: Option<String>,
    /// If this is `None`, `topics` lists all topics. Otherwise `topics` and `gone` hold only the difference from this
    /// base.
    pub base: Option<Base>,
    /// Topics that are new or changed.
    pub topics: TopicList,
    /// Topics that the broker no longer has.
    pub gone: Vec<Topic>,
    /// Whether it may replace a live process at another address. Only HTTP uses this; on port 9876 the state version
    /// decides.
    pub takeover: bool,
    /// What this broker owns of static topics. All of them are in `topics`.
    pub mappings: BTreeMap<Topic, QueueMapping>,
}

/// A change of some topics of a live registration (`PATCH`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    pub key: BrokerKey,
    /// Which process and which write of it.
    pub claim: Claim,
    /// The registration that is meant.
    pub epoch: Index,
    /// The broker's new data version. `None` leaves it unchanged.
    pub data_version: Option<DataVersion>,
    /// The topics that change. `None` deletes the topic.
    pub topics: BTreeMap<Topic, Option<QueueConfig>>,
}

/// Removes a registration, because its owner or an operator wants it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unregister {
    pub key: BrokerKey,
    /// The process and its write. `None` means that it was made by hand, or came over 9876.
    pub claim: Option<Claim>,
    /// The registration that is meant. `None` means the live one, whichever it is.
    pub epoch: Option<Index>,
}

/// Why a lease has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryCause {
    /// No heartbeat for its whole ttl.
    Silent,
    /// The broker's connections and port show that its process has ended.
    Closed,
}

/// Ends the lease of one registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    pub key: BrokerKey,
    pub epoch: Index,
    pub cause: ExpiryCause,
}

/// A change of a broker name's drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainChange {
    /// Drain it for this long from now on, whether it is drained already or not.
    Begin { for_ms: u64, reason: String },
    /// End its drain.
    End,
    /// Record the time that is left of the drain, if it was last counted at the index `counted`. With 0 the drain ends.
    Count { counted: Index, left_ms: u64 },
}

/// A change of the route tables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteCommand {
    /// Register a broker, or change its registration.
    Register(Register),
    /// Change some topics of a registration.
    Patch(Patch),
    /// Remove a registration.
    Unregister(Unregister),
    /// End a lease. Only the leader proposes this.
    Expire(Expire),
    /// Wipe (`WIPE_WRITE_PERM_OF_BROKER`) or restore (`ADD_WRITE_PERM_OF_BROKER`) the write permission on all topics of a
    /// broker name. As in RocketMQ, restoring it sets `perm` to 6. Without `cluster`, the name may be in any cluster.
    SetWritePermission { cluster: Option<ClusterName>, broker_name: BrokerName, writable: bool },
    /// Create or change a topic on named brokers. If one of them is unknown, all are refused.
    PutTopic { topic: Topic, brokers: BTreeMap<BrokerName, QueueConfig> },
    /// Delete a topic everywhere, or only from the brokers of one cluster.
    DeleteTopic { topic: Topic, cluster: Option<ClusterName> },
    /// Set a KV configuration. `if_index` is the `modified` that the key must have. 0: it must not exist.
    PutKv { namespace: String, key: String, value: String, if_index: Option<Index> },
    /// Delete a KV configuration. `if_index` as in [`RouteCommand::PutKv`].
    DeleteKv { namespace: String, key: String, if_index: Option<Index> },
    /// Raise the version that gates new commands and rules.
    SetClusterVersion(u32),
    /// Change who may do what. It must name its caller.
    ChangeAccess(AccessChange),
    /// A command that somebody has asked for. It is applied only if that caller may still ask for it then.
    By {
        caller: Caller,
        /// Milliseconds since 1970, by the leader's clock. This is for the history, and decides nothing.
        time_ms: u64,
        #[serde(deserialize_with = "crate::access::not_nested")]
        command: Box<RouteCommand>,
    },
    /// [`RouteCommand::Expire`] with a time, as in [`RouteCommand::By`].
    ExpireAt { expire: Expire, time_ms: u64 },
    /// Begin, count or end a drain. It must name its caller.
    ChangeDrain { broker: BrokerName, change: DrainChange },
    /// Change a broker group. It must name its caller.
    ChangeGroup { cluster: ClusterName, name: BrokerName, change: GroupChange },
}

/// Why the tables have refused a command. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A newer process holds, or has held, this identity. This process must stop.
    Superseded { highest: Claim },
    /// Another process holds this identity at another address and is alive.
    LiveElsewhere { address: String },
    /// A lower seq than one already seen, or the same one with other content.
    Stale { highest: Claim },
    /// The registration has changed: it has another epoch, or other content than the base.
    Moved { epoch: Index },
    /// There is no such registration any more. The broker must register again.
    NotRegistered,
    /// The same broker name is registered in this other cluster (HTTP only).
    NameInOtherCluster { cluster: ClusterName },
    /// The command names a broker that does not exist.
    UnknownBroker { broker_name: BrokerName },
    /// The key's `modified` is not the `if_index` of the command. 0: the key does not exist.
    IndexMismatch { modified: Index },
    /// This command needs a higher cluster version than the current one.
    ClusterVersion { current: u32 },
    /// The caller may not ask for this command.
    Denied(Denial),
    /// A change of access control conflicts with the access table.
    Access(AccessConflict),
    /// A change does not fit the broker group of this name.
    Group { name: BrokerName, why: GroupRefusal },
}

/// The answer to an applied command. The index of the answer is that of its log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteOutcome {
    /// The broker is registered since the index `epoch`. `changed` is false if the registration was unchanged. A slave
    /// learns the address and HA address of its live master.
    Registered { epoch: Index, new_epoch: bool, changed: bool, master: Option<(String, String)> },
    /// The registration is gone. Without `removed` it was gone already.
    Unregistered { removed: bool },
    /// The lease has ended.
    Expired,
    /// This many rows have changed.
    Written { changed: u32 },
    /// Nothing was changed.
    Refused(Refusal),
}
