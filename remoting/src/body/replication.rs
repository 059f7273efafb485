//! What operators ask a broker about its replication: [`HaStatus`] (907) and [`BrokerEpochs`] (1007).
//! Source: RocketMQ `HARuntimeInfo`, `EpochEntryCache`.

use serde::{Deserialize, Serialize};

/// RocketMQ's `HARuntimeInfo`: what `mqadmin haStatus` prints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HaStatus {
    /// Whether the broker is a master. A slave fills only the last field.
    pub master: bool,
    /// The end of the master's log.
    pub master_commit_log_max_offset: u64,
    /// The size of the in-sync set, without the master.
    pub in_sync_slave_nums: usize,
    /// The slaves that are connected.
    pub ha_connection_info: Vec<SlaveConnection>,
    /// A slave's connection to its master.
    pub ha_client_runtime_info: MasterConnection,
}

/// A slave, as its master sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SlaveConnection {
    /// Where the connection comes from.
    pub addr: String,
    /// The log offset that the slave has acknowledged.
    pub slave_ack_offset: u64,
    /// The bytes that it lacks.
    pub diff: u64,
    /// Whether it is in the in-sync set.
    pub in_sync: bool,
    /// The bytes of the log that it was sent in the last second.
    pub transferred_byte_in_second: u64,
    /// The log offset of the next byte that it is sent.
    pub transfer_from_where: u64,
}

/// A master, as its slave sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterConnection {
    /// The master's HA address, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_addr: Option<String>,
    /// The bytes of the log that have arrived in the last second.
    pub transferred_byte_in_second: u64,
    /// The end of the slave's log.
    pub max_offset: u64,
    /// When the master has last sent something, in ms since 1970. 0: never.
    pub last_read_timestamp: i64,
    /// When the slave has last reported its offset.
    pub last_write_timestamp: i64,
    /// Only brokers whose slaves act as the master use it. In controller mode it is 0.
    pub master_flush_offset: u64,
}

/// RocketMQ's `EpochEntryCache`: what `mqadmin getBrokerEpoch` prints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerEpochs {
    /// The broker's cluster.
    pub cluster_name: String,
    /// Its name.
    pub broker_name: String,
    /// Its id in routes: 0 for the master.
    pub broker_id: u64,
    /// The epochs of its log, the oldest first.
    pub epoch_list: Vec<EpochRange>,
    /// The end of its log.
    pub max_offset: u64,
}

/// The part of a log that one master has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EpochRange {
    /// The master epoch.
    pub epoch: i32,
    /// The log offset of its first byte.
    pub start_offset: u64,
    /// The log offset after its last byte.
    pub end_offset: u64,
}
