//! Typed headers of requests to brokers, except for those of sending ([`crate::send`]) and pulling
//! ([`crate::pull`]) messages.
//!
//! Codes 28, 34, 41, 42, 46, 200 and 201 have none, because everything is in their bodies. Any request may have
//! more fields (signatures, marks of proxies), which are ignored.
//! Source: RocketMQ `remoting.protocol.header` (5.3.3), `common.protocol.header` (4.9.8).

pub use crate::fields::HeaderError;
use crate::fields::headers;

/// A field that any request may have: the name of the broker for which it is meant.
pub const BROKER_NAME: &str = "bname";
/// A field that our name service adds to requests that change (17) or delete (215) a topic: the change's log index.
pub const CHANGE_INDEX: &str = "signpostIndex";
/// A field that accompanies `CHANGE_INDEX`: the name cluster whose log that index belongs to.
pub const CHANGE_CLUSTER: &str = "signpostCluster";

headers! {
    /// `QUERY_MESSAGE` (12): look messages up by key.
    QueryMessageHeader {
        topic: String = "topic",
        /// One of their keys, or their unique key.
        key: String = "key",
        /// The maximum number of messages that are wanted.
        max_num: u32 = "maxNum",
        /// The earliest store time, in ms since 1970.
        begin_timestamp_ms: i64 = "beginTimestamp",
        /// The latest store time.
        end_timestamp_ms: i64 = "endTimestamp",
        /// Whether the key is a unique key. Then the broker's own limit replaces `maxNum`.
        unique_key: bool = "_UNIQUE_KEY_QUERY",
    }

    /// The answer to `QUERY_MESSAGE` (12).
    QueryMessageResponseHeader {
        /// When the index was written last, in ms since 1970.
        index_last_update_timestamp_ms: i64 = "indexLastUpdateTimestamp",
        /// Up to which offset of the commit log it was written.
        index_last_update_physical_offset: i64 = "indexLastUpdatePhyoffset",
    }

    /// `QUERY_CONSUMER_OFFSET` (14): a group's progress in a queue.
    QueryConsumerOffsetHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: u32 = "queueId",
        /// 5.x: false asks for an error instead of 0 if there is no stored offset.
        set_zero_if_not_found: Option<bool> = "setZeroIfNotFound",
    }

    /// `UPDATE_CONSUMER_OFFSET` (15): stores a group's progress.
    UpdateConsumerOffsetHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: u32 = "queueId",
        /// The next offset that the group will consume.
        commit_offset: i64 = "commitOffset",
    }

    /// `UPDATE_AND_CREATE_TOPIC` (17): create or change a topic.
    CreateTopicHeader {
        topic: String = "topic",
        read_queue_nums: u32 = "readQueueNums",
        write_queue_nums: u32 = "writeQueueNums",
        /// Permission bits.
        perm: u32 = "perm",
        /// Unit bits.
        topic_sys_flag: i32 = "topicSysFlag" or_default,
        order: bool = "order",
    }

    /// `UPDATE_AND_CREATE_TOPIC` (17) from 5.x: the topic's attributes, in addition to the [`CreateTopicHeader`].
    TopicAttributesHeader {
        /// Their changes: `+name=value` and `-name`, separated by commas.
        attributes: Option<String> = "attributes",
    }

    /// `SEARCH_OFFSET_BY_TIMESTAMP` (29): the offset at a store time.
    SearchOffsetHeader {
        topic: String = "topic",
        queue_id: u32 = "queueId",
        /// In ms since 1970.
        timestamp_ms: i64 = "timestamp",
        /// 5.x: `LOWER`, which is the default, or `UPPER`.
        boundary: Option<String> = "boundaryType",
    }

    /// `GET_MAX_OFFSET` (30), `GET_MIN_OFFSET` (31) and `GET_EARLIEST_MSG_STORETIME` (32): the queue that is asked about.
    QueueHeader {
        topic: String = "topic",
        queue_id: u32 = "queueId",
    }

    /// The answer to the requests that ask for one offset (14, 29, 30 and 31).
    OffsetResponseHeader {
        /// An offset of the queue.
        offset: i64 = "offset",
    }

    /// The answer to `GET_EARLIEST_MSG_STORETIME` (32).
    StoreTimeResponseHeader {
        /// When the queue's oldest message was stored, in ms since 1970.
        timestamp_ms: i64 = "timestamp",
    }

    /// `VIEW_MESSAGE_BY_ID` (33): the message at an offset of the commit log.
    ViewMessageHeader {
        /// Where its record begins.
        offset: i64 = "offset",
    }

    /// `UNREGISTER_CLIENT` (35): a client leaves.
    UnregisterClientHeader {
        client_id: String = "clientID",
        /// The producer group that it leaves.
        producer_group: Option<String> = "producerGroup",
        /// The consumer group that it leaves.
        consumer_group: Option<String> = "consumerGroup",
    }

    /// `CONSUMER_SEND_MSG_BACK` (36): a consumer could not consume a message.
    SendBackHeader {
        /// Where the message lies in the commit log.
        offset: i64 = "offset",
        group: String = "group",
        /// 0: the broker chooses the delay. Less than 0: the message is not retried.
        delay_level: i32 = "delayLevel" or_default,
        /// The client's id of the message.
        origin_message_id: Option<String> = "originMsgId",
        /// The topic that it was sent to.
        origin_topic: Option<String> = "originTopic",
        /// The maximum number of retries.
        max_reconsume_times: Option<i32> = "maxReconsumeTimes",
    }

    /// The header of requests that name a consumer group (38, 40, 203 and 208).
    ConsumerGroupHeader {
        consumer_group: String = "consumerGroup",
        /// `GET_CONSUME_STATS` (208): only this topic.
        topic: Option<String> = "topic",
    }

    /// The header of requests that name only a topic (202, 215, 300 and 351).
    TopicHeader {
        topic: String = "topic",
    }

    /// `GET_PRODUCER_CONNECTION_LIST` (204): a producer group.
    ProducerGroupHeader {
        producer_group: String = "producerGroup",
    }

    /// `INVOKE_BROKER_TO_RESET_OFFSET` (222): lets a group continue from another offset.
    ResetOffsetHeader {
        group: String = "group",
        topic: String = "topic",
        /// Only this queue. Missing or negative: all queues.
        queue_id: Option<i32> = "queueId",
        /// The new offset in that queue. Missing or -1: the timestamp decides.
        offset: Option<i64> = "offset",
        /// The group continues with the first message that was stored then or later, in ms since 1970. Negative:
        /// after the last message.
        timestamp_ms: i64 = "timestamp",
        /// Whether the group may skip messages.
        is_force: bool = "isForce",
    }

    /// Asks a consumer (221), or its broker (223), for the offsets that the members of a group have in a topic.
    ConsumerStatusHeader {
        topic: String = "topic",
        group: String = "group",
        /// `INVOKE_BROKER_TO_GET_CONSUMER_STATUS` (223): only this client.
        client_id: Option<String> = "clientAddr",
    }

    /// `GET_CONSUMER_RUNNING_INFO` (307) and `CONSUME_MESSAGE_DIRECTLY` (309): one member of a consumer group.
    ConsumerClientHeader {
        consumer_group: String = "consumerGroup",
        client_id: String = "clientId",
        /// `CONSUME_MESSAGE_DIRECTLY` (309): the offset id of the message that it is to consume.
        message_id: Option<String> = "msgId",
    }

    /// `CLONE_GROUP_OFFSET` (314): copies the offsets of one group to another.
    CloneOffsetsHeader {
        /// The group whose offsets are copied.
        from_group: String = "srcGroup",
        /// The group that gets the offsets.
        to_group: String = "destGroup",
        /// Only in this topic.
        topic: Option<String> = "topic",
    }

    /// `VIEW_BROKER_STATS_DATA` (315): throughput.
    StatsHeader {
        /// RocketMQ's name of the statistic.
        name: String = "statsName",
        /// The topic, or `topic@group`.
        key: String = "statsKey",
    }

    /// `GET_BROKER_CONSUME_STATS` (317): progress of all groups.
    BrokerConsumeStatsHeader {
        /// Only in ordered topics.
        is_order: bool = "isOrder",
    }

    /// `GET_SUBSCRIPTIONGROUP_CONFIG` (352): a consumer group's settings.
    GetGroupHeader {
        /// The group.
        group: String = "group",
    }

    /// `DELETE_SUBSCRIPTIONGROUP` (207): delete a consumer group's settings.
    DeleteGroupHeader {
        group_name: String = "groupName",
        /// Whether to delete the group's offsets too.
        clean_offset: bool = "cleanOffset",
    }
}
