//! The types of names.

use std::sync::Arc;

/// RocketMQ's name of a broker group: a master and its slaves share it.
pub type BrokerName = String;

/// The name of a topic.
pub type Topic = String;

/// The name of a cluster of brokers.
pub type ClusterName = String;

/// The name of a topic, broker, cluster or namespace as the tables hold it: they share its memory.
pub type Name = Arc<str>;
