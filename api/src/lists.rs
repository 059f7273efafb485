//! Lists of brokers, clusters and topics. Each is sorted, and read at one log index.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::DataVersion;

/// One live registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerEntry {
    /// The RocketMQ cluster it belongs to.
    pub cluster: String,
    /// The name that a master and its slaves share.
    pub name: String,
    /// 0 is the master.
    pub id: u64,
    /// `host:port` that clients dial.
    pub address: String,
    /// `host:port` for replication.
    pub ha_address: Option<String>,
    /// Log index at which the registration began.
    pub epoch: u64,
    /// Number of the process that holds the registration.
    pub incarnation: u64,
    /// Number of the last write of that process.
    pub seq: Option<u64>,
    /// How long it lives without a heartbeat, in milliseconds.
    pub lease_ttl_ms: u64,
    /// The version of the broker's topics, as the broker reported it.
    pub data_version: Option<DataVersion>,
    /// How many topics it registered.
    pub topics: Option<u64>,
}

/// Answer to `GET /v1/brokers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerList {
    /// Sorted by cluster, name, id.
    pub brokers: Vec<BrokerEntry>,
}

/// Answer to `GET /v1/clusters`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterList {
    /// Broker names by RocketMQ cluster.
    pub clusters: BTreeMap<String, Vec<String>>,
}

/// Answer to `GET /v1/topics`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicList {
    /// Sorted.
    pub topics: Vec<String>,
}
