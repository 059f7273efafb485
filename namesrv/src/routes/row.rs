//! The rows of the tables, in memory, in digests and in snapshots.
//!
//! [`Row`] is the canonical form of each row. The digest is a sum over the encodings of all rows, and a snapshot is a
//! list of them. Variants and fields are only ever appended.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;

pub(crate) use super::command::Name;
use super::command::{BrokerKey, Claim, DataVersion, Protocol, QueueConfig, QueueMapping};
use super::content::Content;
use super::group::Group;
use super::pace::count_hash;
use super::removed::Removal;
use crate::access::{AccessSettings, Caller, Credential};

/// A broker's share of a topic, in `topicQueueTable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRow {
    /// What clients see.
    pub queues: QueueConfig,
    /// Whether the broker itself has registered it. A row that an operator has made stays when a registration does
    /// not have it.
    pub registered: bool,
    /// What the broker owns of it, if it is a static topic.
    pub mapping: Option<Arc<QueueMapping>>,
}

/// One topic of `topicQueueTable`. A topic without queues does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRow {
    /// Sorted by broker name. This is a vector because it is copied on write, and copying a vector costs least.
    pub queues: Vec<(Name, QueueRow)>,
    /// When its queues last changed.
    pub modified: Index,
    /// When its order configuration last changed while the topic existed. 0: never.
    pub order_conf_modified: Index,
}

impl TopicRow {
    /// Its queues on this broker.
    pub fn queue(&self, broker: &str) -> Option<&QueueRow> {
        Some(&self.queues[self.place_of(broker).ok()?].1)
    }

    /// Where this broker is in `queues`, or else where it belongs.
    pub(super) fn place_of(&self, broker: &str) -> Result<usize, usize> {
        self.queues.binary_search_by(|(name, _)| (**name).cmp(broker))
    }
}

/// The address of one broker id in `brokerAddrTable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// `host:port` that clients dial.
    pub address: Name,
    /// The cluster of the registration. On 9876 two clusters may use the same broker name.
    pub cluster: Name,
}

/// One broker name of `brokerAddrTable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRow {
    /// The cluster that used this name first.
    pub cluster: Name,
    /// By broker id. Never empty.
    pub addresses: BTreeMap<u64, Slot>,
    /// 5.x: whether the smallest slave may act as master in answers. The latest registration decides.
    pub enable_acting_master: bool,
    /// 5.x: its zone. The latest registration decides.
    pub zone: Option<Name>,
    /// When this row, or a filter server of one of its addresses, last changed as clients see it.
    pub modified: Index,
}

/// The most ids of one broker name, and the most filter servers of one broker. Every row needs such limits: one that does
/// not fit into a record of 64 MiB would stop all replicas.
pub(crate) const BROKER_IDS_MAX: usize = 1_024;
pub(crate) const FILTER_SERVERS_MAX: usize = 64;

/// One live broker, in `brokerLiveTable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub key: Arc<BrokerKey>,
    /// The process and its latest write.
    pub claim: Claim,
    /// The log index at which this registration began.
    pub epoch: Index,
    /// `host:port` that clients dial.
    pub address: Name,
    /// `host:port` for replication. Empty: there is none.
    pub ha_address: Name,
    pub data_version: DataVersion,
    pub lease_ttl_ms: u64,
    /// The protocol of its latest registration.
    pub protocol: Protocol,
    /// `None` means that the broker has not said it, like all brokers before 5.x.
    pub enable_acting_master: Option<bool>,
    pub zone: Option<Name>,
    /// The hash of its content except the topics.
    pub rest_hash: u64,
    /// The digest of its whole content, as a `Base` holds it.
    pub content_digest: u64,
    /// What it registered last, by topic. In a snapshot this follows in records of its own, because its size has no
    /// bound.
    #[serde(skip)]
    pub content: Content,
}

/// A KV configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvRow {
    pub value: Name,
    pub modified: Index,
}

/// What is remembered of a broker that is gone (docs/GUARANTEES.md, claim 5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The highest claim that the broker has ever made.
    pub claim: Claim,
    /// When the broker was removed, or this fence was last raised.
    pub removed: Index,
}

/// The drain of one broker name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drain {
    /// The log index at which it was asked for.
    pub(crate) since: Index,
    pub(crate) caller: Caller,
    pub(crate) reason: String,
    /// The time that was left at the log index `counted`. The log holds no deadline, because clocks may be wrong.
    pub(crate) left_ms: u64,
    pub(crate) counted: Index,
}

/// One row of the replicated tables in canonical form. Derived tables have none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Row {
    ClusterVersion(u32),
    Topic { topic: Name, modified: Index, order_conf_modified: Index },
    Queue { topic: Name, broker: Name, row: QueueRow },
    Broker { name: Name, row: Arc<BrokerRow> },
    ClusterMember { cluster: Name, broker: Name },
    Live(Arc<Registration>),
    FilterServers { key: Arc<BrokerKey>, servers: Arc<Vec<String>> },
    KvNamespace(Name),
    Kv { namespace: Name, key: Name, row: Arc<KvRow> },
    Fence { key: Arc<BrokerKey>, fence: Fence },
    AccessSettings(AccessSettings),
    Credential { name: Name, credential: Arc<Credential> },
    Drain { broker: Name, drain: Arc<Drain> },
    Group { name: Name, group: Arc<Group> },
}

impl Row {
    pub(super) fn fence((key, (removed, claim)): Removal<Arc<BrokerKey>, Claim>) -> Self {
        Self::Fence { key, fence: Fence { claim, removed } }
    }

    /// This row's part of the digest, which is the wrapping sum of all parts.
    pub(super) fn share(&self) -> u128 {
        share_of(self)
    }
}

/// A [`Row::Topic`]'s part of the digest, computed without building the row. 1 is the number of that variant.
pub(super) fn topic_share(topic: &str, row: &TopicRow) -> u128 {
    share_of(&(1_u32, topic, row.modified, row.order_conf_modified))
}

/// A [`Row::Queue`]'s part of the digest, computed without building the row. 2 is the number of that variant.
pub(super) fn queue_share(topic: &str, broker: &str, row: &QueueRow) -> u128 {
    share_of(&(2_u32, topic, broker, row))
}

fn share_of(row: &impl Serialize) -> u128 {
    count_hash();
    let bytes = signpost_raft::codec::encode(row)
        .expect("a row is smaller than the log record that carried its values");
    xxhash_rust::xxh3::xxh3_128(&bytes)
}

impl QueueConfig {
    /// The same bytes that `signpost_raft::codec` produces for this value.
    pub(super) fn encoded(&self) -> [u8; 17] {
        let mut bytes = [0; 17];
        let numbers = [self.read_queues, self.write_queues, self.perm, self.sys_flag];
        bytes[..16].copy_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
        bytes[16] = u8::from(self.order);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_that_are_computed_without_a_row_are_those_of_the_rows() {
        let queues =
            QueueConfig { read_queues: 1, write_queues: 70_000, perm: 6, sys_flag: 9, order: true };
        assert_eq!(signpost_raft::codec::encode(&queues).expect("small"), queues.encoded());
        let (topic, broker) = (Name::from("%RETRY%group"), Name::from("broker-a"));
        let row = TopicRow { queues: Vec::new(), modified: 1 << 40, order_conf_modified: 3 };
        let TopicRow { modified, order_conf_modified, .. } = row;
        let whole = Row::Topic { topic: topic.clone(), modified, order_conf_modified };
        assert_eq!(topic_share(&topic, &row), whole.share());
        for mapping in [None, Some(Arc::new(crate::fake_log::mapping("broker-a", 1)))] {
            for registered in [false, true] {
                let row = QueueRow { queues: queues.clone(), registered, mapping: mapping.clone() };
                let share = queue_share(&topic, &broker, &row);
                let whole = Row::Queue { topic: topic.clone(), broker: broker.clone(), row };
                assert_eq!(share, whole.share());
            }
        }
    }
}
