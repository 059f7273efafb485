//! Who consumes: members of groups, groups of a topic, and the locks of ordered consumers.
//! Source: RocketMQ `GetConsumerListByGroupResponseBody`, `ConsumerConnection`, `GroupList`,
//! `LockBatchRequestBody`, `LockBatchResponseBody`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Subscription;
use super::declare::{bodies, from_json, to_json};
use super::json::{exactly, list, object};

/// The maximum number of queues in one request for locks.
const QUEUES_MAX: usize = 16_384;
/// The maximum number of members that an answer may list.
const MEMBERS_MAX: usize = 65_536;

bodies! {
    /// The answer to `GET_CONSUMER_LIST_BY_GROUP` (38): the members of a group.
    #[derive(Default)]
    pub ConsumerIds {
        /// Their client ids.
        consumer_id_list: Vec<String> = "consumerIdList", list(MEMBERS_MAX, exactly);
    }

    /// RocketMQ's `MessageQueue`: a queue of a topic on a broker.
    #[derive(Default, PartialOrd, Ord, Deserialize)]
    pub QueueRef {
        broker_name: String = "brokerName";
        queue_id: i32 = "queueId";
        topic: String = "topic";
    }

    /// The body of `LOCK_BATCH_MQ` (41) and `UNLOCK_BATCH_MQ` (42): queues that a client wants to lock or to unlock.
    #[derive(Default)]
    pub LockBatch {
        client_id: String = "clientId";
        consumer_group: String = "consumerGroup";
        mq_set: Vec<QueueRef> = "mqSet", list(QUEUES_MAX, object);
    }
}

from_json!(ConsumerIds, LockBatch);
to_json!(ConsumerConnections, ConsumerIds, GroupList, LockBatch, LockedQueues);
to_json!(AllProducers, ProducerConnections);

/// The answer to `QUERY_TOPIC_CONSUME_BY_WHO` (300): the groups that consume a topic.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupList {
    /// Their names.
    pub group_list: Vec<String>,
}

/// A client's connection, as tools show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientConnection {
    /// Where it connects from.
    pub client_addr: String,
    /// Its id.
    pub client_id: String,
    /// RocketMQ's name of its language.
    #[serde(default)]
    pub language: String,
    /// Its protocol version.
    #[serde(default)]
    pub version: i32,
}

/// The answer to `GET_CONSUMER_CONNECTION_LIST` (203): a consumer group's connections and subscriptions. A reader that
/// needs only the topics takes `IgnoredAny` for `S`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerConnections<S = Subscription> {
    /// The group's members.
    pub connection_set: Vec<ClientConnection>,
    /// Where the group begins without stored offsets.
    #[serde(default)]
    pub consume_from_where: String,
    /// Push or pull.
    #[serde(default)]
    pub consume_type: String,
    /// Clustering or broadcasting.
    #[serde(default)]
    pub message_model: String,
    /// By topic.
    #[serde(default)]
    pub subscription_table: BTreeMap<String, S>,
}

/// The answer to `GET_PRODUCER_CONNECTION_LIST` (204): a producer group's connections.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ProducerConnections {
    /// The group's members.
    pub connection_set: Vec<ClientConnection>,
}

/// A producer in the answer to `GET_ALL_PRODUCER_INFO` (328).
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ProducerInfo {
    /// Its id.
    pub client_id: String,
    /// RocketMQ's name of its language.
    pub language: String,
    /// When it was last heard of, in ms since 1970.
    pub last_update_timestamp: i64,
    /// Where it connects from.
    #[serde(rename = "remoteIP")]
    pub remote_ip: String,
    /// Its protocol version.
    pub version: i32,
}

/// The answer to `GET_ALL_PRODUCER_INFO` (328): the producers of a broker.
#[derive(Debug, Serialize)]
pub struct AllProducers {
    /// By group.
    pub data: BTreeMap<String, Vec<ProducerInfo>>,
}

/// The answer to `LOCK_BATCH_MQ` (41): the queues that the client has locked.
#[derive(Debug, Serialize, Deserialize)]
pub struct LockedQueues {
    /// The requested queues that nobody else has locked.
    #[serde(default, rename = "lockOKMQSet")]
    pub locked: Vec<QueueRef>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_have_the_form_that_stock_clients_use() {
        let ids = ConsumerIds { consumer_id_list: vec!["id1".to_owned(), "id2".to_owned()] };
        assert_eq!(ids.to_json(), br#"{"consumerIdList":["id1","id2"]}"#);
        assert_eq!(ConsumerIds::from_json(&ids.to_json()), Ok(ids));
        let stock = br#"{"clientId":"x","consumerGroup":"g","mqSet":[{"brokerName":"b","queueId":0,"topic":"T"}]}"#;
        let batch = LockBatch::from_json(stock).unwrap();
        assert_eq!(batch.to_json(), stock);
        let locked = LockedQueues { locked: batch.mq_set };
        assert_eq!(
            locked.to_json(),
            br#"{"lockOKMQSet":[{"brokerName":"b","queueId":0,"topic":"T"}]}"#
        );
        let read: LockedQueues = serde_json::from_slice(&locked.to_json()).unwrap();
        assert_eq!(read.locked, locked.locked);
        assert_eq!(LockBatch::from_json(b"{}"), Ok(LockBatch::default()));
        assert!(LockBatch::from_json(br#"{"mqSet":[7]}"#).is_err());
        let shown = <ConsumerConnections>::default().to_json();
        assert_eq!(
            String::from_utf8(shown).unwrap(),
            r#"{"connectionSet":[],"consumeFromWhere":"","consumeType":"","messageModel":"","subscriptionTable":{}}"#
        );
    }
}
