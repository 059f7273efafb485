//! Typed headers of requests to name servers, and of their responses.
//!
//! There are none for requests whose fields are optional texts (101, 105, 219, 224, 901), or that have no
//! fields. Any request may have more fields (signatures, namespaces, zones), which are ignored.
//! Source: RocketMQ `remoting.protocol.header.namesrv` (5.3.3), `common.protocol.header.namesrv`
//! (4.9.8).

pub use crate::fields::HeaderError;
use crate::fields::headers;

headers! {
    /// `PUT_KV_CONFIG` (100): set a value of the KV configuration.
    PutKvConfigHeader {
        namespace: String = "namespace",
        key: String = "key",
        /// RocketMQ accepts a request without a value.
        value: Option<String> = "value",
    }

    /// The answer to `GET_KV_CONFIG` (101).
    GetKvConfigResponseHeader {
        value: Option<String> = "value",
    }

    /// `DELETE_KV_CONFIG` (102): delete a value.
    DeleteKvConfigHeader {
        namespace: String = "namespace",
        key: String = "key",
    }

    /// `REGISTER_BROKER` (103): a broker registers. Its body: [`RegisterBody`](crate::body::RegisterBody).
    RegisterBrokerHeader {
        /// The name that it shares with its master or slaves.
        broker_name: String = "brokerName",
        /// `host:port` that clients dial.
        broker_addr: String = "brokerAddr",
        /// The cluster that it belongs to.
        cluster_name: String = "clusterName",
        /// `host:port` for replication.
        ha_server_addr: String = "haServerAddr",
        /// 0 is the master.
        broker_id: u64 = "brokerId",
        /// Whether the body is compressed. Brokers from 5.0.0 to 5.3.3 say no even if it is.
        compressed: bool = "compressed",
        /// [`crc32`](crate::body::registration::crc32) of the body, or 0, which is not checked.
        body_crc32: i32 = "bodyCrc32" or_default,
        /// 5.x: how long it stays registered without a heartbeat, in ms. Without it 120,000.
        heartbeat_timeout_ms: Option<i64> = "heartbeatTimeoutMillis",
        /// 5.x: whether the slave with the smallest id may act as master.
        enable_acting_master: Option<bool> = "enableActingMaster",
        /// 5.x: the broker's zone, set by an RPC hook.
        zone_name: Option<String> = "__ZONE_NAME",
    }

    /// The answer to `REGISTER_BROKER` (103). It is empty for masters, and for slaves whose master is not registered.
    RegisterBrokerResponseHeader {
        /// The master's `host:port` for replication.
        ha_server_addr: Option<String> = "haServerAddr",
        master_addr: Option<String> = "masterAddr",
    }

    /// `UNREGISTER_BROKER` (104), and `QUERY_DATA_VERSION` (322), which asks whether a broker's data version has changed.
    /// The body of `QUERY_DATA_VERSION` is a [`DataVersion`](crate::body::DataVersion).
    BrokerIdentityHeader {
        broker_name: String = "brokerName",
        broker_addr: String = "brokerAddr",
        cluster_name: String = "clusterName",
        broker_id: u64 = "brokerId",
    }

    /// The header of the requests that revoke (205) and restore (327) the write permission of a broker's topics.
    WritePermHeader {
        broker_name: String = "brokerName",
    }

    /// The answer to `WIPE_WRITE_PERM_OF_BROKER` (205).
    WipeWritePermResponseHeader {
        /// Topics whose permission changed.
        wipe_topic_count: i32 = "wipeTopicCount" or_default,
    }

    /// The answer to `ADD_WRITE_PERM_OF_BROKER` (327).
    AddWritePermResponseHeader {
        /// Topics whose permission changed.
        add_topic_count: i32 = "addTopicCount" or_default,
    }

    /// `DELETE_TOPIC_IN_NAMESRV` (216): delete a topic.
    DeleteTopicHeader {
        topic: String = "topic",
        /// Deletes it only from the brokers of this cluster. An empty name stands for all clusters.
        cluster_name: Option<String> = "clusterName",
    }

    /// `REGISTER_TOPIC_IN_NAMESRV` (217): create a topic on registered brokers. The body has its queues in a
    /// [`TopicRouteData`](crate::body::TopicRouteData).
    RegisterTopicHeader {
        topic: String = "topic",
    }

    /// The answer to `QUERY_DATA_VERSION` (322).
    QueryDataVersionResponseHeader {
        /// Whether the name server has another version, or none.
        changed: bool = "changed",
    }

    /// `BROKER_HEARTBEAT` (904): a broker's heartbeat.
    BrokerHeartbeatHeader {
        cluster_name: String = "clusterName",
        broker_addr: String = "brokerAddr",
        broker_name: String = "brokerName",
        broker_id: Option<u64> = "brokerId",
        /// The last master epoch in its log.
        epoch: Option<i32> = "epoch",
        /// The end of its log.
        max_offset: Option<i64> = "maxOffset",
        /// Up to which offset its slaves have the log.
        confirm_offset: Option<i64> = "confirmOffset",
        /// How long it stays registered without a heartbeat, in ms. The spelling is RocketMQ's.
        heartbeat_timeout_ms: Option<i64> = "heartbeatTimeoutMills",
        /// Its priority when a master is elected.
        election_priority: Option<i32> = "electionPriority",
    }

    /// `NOTIFY_MIN_BROKER_ID_CHANGE` (905), which is sent to brokers: the smallest id of their group has changed.
    NotifyMinBrokerIdChangeHeader {
        /// The smallest id now.
        min_broker_id: Option<u64> = "minBrokerId",
        /// The group's name, which stock name servers leave out.
        broker_name: Option<String> = "brokerName",
        /// The address of the smallest id.
        min_broker_addr: Option<String> = "minBrokerAddr",
        /// The address of the broker that is no longer registered.
        offline_broker_addr: Option<String> = "offlineBrokerAddr",
        /// The `host:port` for replication of the new broker.
        ha_broker_addr: Option<String> = "haBrokerAddr",
    }
}
