//! The bodies of requests and responses.
//!
//! | file | holds |
//! | --- | --- |
//! | [`registration`] | [`RegisterBody`]: what a broker registers (103), plain or compressed |
//! | [`topic`] | what a registration says of one topic: [`TopicConfig`], [`TopicQueueMappingInfo`]; the [`DataVersion`] (103, 322) |
//! | [`route`] | [`TopicRouteData`] (105, 217), [`BrokerData`], [`QueueData`] |
//! | [`lists`] | [`TopicList`], [`KvTable`], [`ClusterInfo`], [`BrokerMemberGroup`] |
//! | [`heartbeat`] | [`Heartbeat`]: a client's groups and [`Subscription`]s (34); what a filter check asks (46) |
//! | [`consumers`] | members of groups (38, 203, 204, 328), groups of a topic (300), locks of queues (41, 42) |
//! | [`assignment`] | which queues a consumer is to read (400) |
//! | [`stats`] | queues' offsets (202, 222, 223) and groups' progress (208, 317), keyed by objects; throughput (315) |
//! | [`group`] | [`SubscriptionGroup`]: settings of a consumer group (200, 201, 352) |
//! | [`replication`] | a broker's slaves or its master (907), and the epochs of its log (1007) |
//! | [`table`] | [`Table`]: a map that takes little memory |
//! | [`json`] | reads and writes JSON as fastjson does, with limits on depth and memory |
//! | `declare` | the macro by which most bodies are declared |
//!
//! Everything that comes from outside has a limit: depth, inflated bytes, entries, and memory. Reading a
//! body takes at most four times its bytes and a small constant; for a compressed body the inflated
//! bytes count. Only [`json::parse`] and the readers of [`stats`] have no such limit: they read the answers of servers.
//! Unknown fields are ignored, and missing ones have the defaults of RocketMQ's classes.
//!
//! Source: RocketMQ `remoting.protocol.body`, `remoting.protocol.route` (5.3.3), `common.protocol`
//! (4.9.8).

pub mod assignment;
pub mod consumers;
mod declare;
pub mod group;
pub mod heartbeat;
pub mod json;
pub mod lists;
pub mod registration;
pub mod replication;
pub mod route;
pub mod stats;
pub mod table;
pub mod topic;
/// Keeps the path under which [`DataVersion`] was released.
pub mod version {
    pub use super::DataVersion;
}

pub use consumers::{ConsumerConnections, LockBatch, QueueRef};
pub use group::SubscriptionGroup;
pub use heartbeat::{Heartbeat, Subscription};
pub use lists::{BrokerMemberGroup, ClusterInfo, KvTable, MemberGroupAnswer, TopicList};
pub use registration::RegisterBody;
pub use route::{BrokerData, QueueData, TopicRouteData};
pub use table::Table;
pub use topic::{DataVersion, TopicConfig, TopicQueueMappingInfo};

/// From this protocol version on (3.0.11) a registration is a `RegisterBrokerBody`; before, it is
/// the table of topics alone.
pub const REGISTER_BODY_VERSION: i32 = 37;

/// From this protocol version on (4.9.4) a route is answered in standard JSON.
pub const STANDARD_JSON_VERSION: i32 = 401;

/// From this protocol version on (5.0.0) a compressed registration ends with static-topic mappings.
const MAPPING_VERSION: i32 = 413;

/// The maximum number of topics, or mappings, that one body may list. Services have lower limits of their own.
const TOPICS_MAX: usize = 1_000_000;

/// The maximum number of brokers that a route or the table of clusters may list.
const BROKERS_MAX: usize = 65_536;

/// The maximum number of filter servers that one broker may list; stock brokers list none.
const FILTER_SERVERS_MAX: usize = 1_024;

/// The maximum number of addresses that one broker name may have.
const ADDRESSES_MAX: usize = 4_096;

/// Why a body cannot be read. The text is what the sender is told, with the code `SYSTEM_ERROR`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    /// The header's checksum is not that of the body. The text is RocketMQ's.
    #[error("crc32 not match")]
    Crc32 {
        /// The checksum in the header.
        header: i32,
        /// The checksum of the body.
        body: i32,
    },
    /// Not the JSON that is expected here: syntax, a type, too many entries.
    #[error("the body cannot be read as JSON: {0}")]
    Json(String),
    /// JSON that nests deeper than any body does.
    #[error("the body's JSON nests deeper than {limit} levels")]
    TooDeep {
        /// The limit in force.
        limit: usize,
    },
    /// The compressed body would inflate to more than the limit.
    #[error("the compressed body inflates to more than {limit} bytes")]
    TooLarge {
        /// The limit in force, in bytes.
        limit: usize,
    },
    /// The compressed body is not a whole zlib stream.
    #[error("the compressed body cannot be inflated: {0}")]
    Zlib(String),
    /// What was inflated is not laid out as a compressed registration is.
    #[error("the compressed registration cannot be read: {0}")]
    Layout(String),
}
