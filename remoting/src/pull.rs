//! Headers of a pull (11) and of its response (RocketMQ `PullMessageRequestHeader`,
//! `PullMessageResponseHeader`, `PullSysFlag`).
//!
//! The response has a code of `PULLED` ([`crate::response`]), or an error. With `SUCCESS` its body contains stored
//! messages, one after the other ([`StoredMessage::decode_all`](crate::message::StoredMessage::decode_all)).

use crate::fields::{HeaderError, headers};

/// Bits of a pull's sysFlag.
pub mod sys_flag {
    /// Store [`commit_offset`](super::PullHeader::commit_offset) as the group's progress.
    pub const COMMIT_OFFSET: i32 = 0x1;
    /// Hold the request while there is no message.
    pub const SUSPEND: i32 = 0x2;
    /// This request contains the subscription. Without this bit that of the group's heartbeat counts.
    pub const SUBSCRIPTION: i32 = 0x4;
}

headers! {
    /// The header of a pull.
    PullHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// First offset that is wanted.
        queue_offset: i64 = "queueOffset",
        /// The maximum number of messages that are wanted.
        max_msg_nums: i32 = "maxMsgNums",
        /// See [`sys_flag`].
        sys_flag: i32 = "sysFlag",
        /// The group's progress. It counts only with [`sys_flag::COMMIT_OFFSET`].
        commit_offset: i64 = "commitOffset",
        /// How long the request may be held, in ms. It counts only with [`sys_flag::SUSPEND`].
        suspend_timeout_ms: i64 = "suspendTimeoutMillis",
        /// Which messages are wanted. It counts only with [`sys_flag::SUBSCRIPTION`].
        subscription: Option<String> = "subscription",
        /// Version of the subscription: ms since 1970 (Java, Node), ns (Go), or 0.
        sub_version: i64 = "subVersion",
        /// How the subscription is written. Missing or empty: [`TAG`](crate::body::heartbeat::TAG).
        expression_type: Option<String> = "expressionType",
        /// 5.x: the maximum number of bytes that are wanted.
        max_msg_bytes: Option<i32> = "maxMsgBytes",
        /// From 4.9.5 on: name of the broker that is meant.
        broker_name: Option<String> = "bname",
    }

    /// The header of a pull's response. Java clients need all four fields with each code of `response::PULLED`.
    #[derive(Copy)]
    PullResponse {
        /// Broker id to pull from next; 0 is the master.
        suggest_which_broker_id: i64 = "suggestWhichBrokerId",
        /// Offset to pull from next: after the messages that were returned or filtered out, or the
        /// corrected offset.
        next_begin_offset: i64 = "nextBeginOffset",
        /// The queue's oldest offset.
        min_offset: i64 = "minOffset",
        /// The offset that the queue's next message will have.
        max_offset: i64 = "maxOffset",
    }
}

impl PullHeader {
    /// Whether the sysFlag has this bit.
    pub fn has(&self, bit: i32) -> bool {
        self.sys_flag & bit != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExtFields;

    /// A request as a stock Java consumer (4.9.8) sent it.
    fn stock() -> ExtFields {
        let fields = "queueId=3 maxMsgNums=32 sysFlag=2 suspendTimeoutMillis=15000 commitOffset=0 \
            bname=broker-a topic=TopicTest queueOffset=0 expressionType=TAG \
            subVersion=1795359882666 consumerGroup=CG_demo";
        fields.split(' ').filter_map(|field| field.split_once('=')).collect()
    }

    #[test]
    fn the_request_of_a_stock_consumer_is_read_and_written_alike() {
        let header = PullHeader::from_ext(&stock()).unwrap();
        assert_eq!((header.queue_id, header.suspend_timeout_ms), (3, 15_000));
        assert!(header.has(sys_flag::SUSPEND) && !header.has(sys_flag::SUBSCRIPTION));
        assert_eq!((&header.subscription, header.max_msg_bytes), (&None, None));
        assert_eq!(header.to_ext(), stock());
    }

    #[test]
    fn says_which_field_is_wrong() {
        for name in ["consumerGroup", "topic", "queueId", "queueOffset", "maxMsgNums", "subVersion"]
        {
            let mut ext = stock();
            ext.remove(name);
            assert_eq!(PullHeader::from_ext(&ext), Err(HeaderError::Missing(name)));
        }
        let error = PullHeader::from_ext(&stock().with("queueOffset", "three")).unwrap_err();
        assert!(error.to_string().contains("<queueOffset> must be an integer"), "{error}");
        let error = PullResponse::from_ext(&ExtFields::new()).unwrap_err();
        assert_eq!(error.field(), "suggestWhichBrokerId");
    }
}
