//! What a broker registers of one topic, and the version of its table of topics.

use smart_default::SmartDefault;

use super::declare::{bodies, from_json};
use super::json::{self, table};
use super::{MAPPING_VERSION, Table};
use crate::raw_json::without_text;

/// The maximum number of queue ids that one mapping may list. RocketMQ's tools create a few hundred.
const MAPPED_QUEUES_MAX: usize = 1_000_000;

bodies! {
    /// RocketMQ's `TopicConfig` without the topic's name, which is the key in the table of topics, and without the
    /// filter type and the attributes, which name servers do not use. Numbers are not checked here; the service
    /// decides whether they make sense.
    /// The defaults are those of RocketMQ's class.
    #[derive(SmartDefault)]
    pub TopicConfig {
        order: bool = "order";
        /// 4 read, 2 write, 1 inherit, 8 priority (unused).
        #[default(6)]
        perm: i32 = "perm";
        #[default(16)]
        read_queue_nums: i32 = "readQueueNums";
        /// Bit 0: a unit topic; bit 1: it has unit subscriptions.
        topic_sys_flag: i32 = "topicSysFlag";
        #[default(16)]
        write_queue_nums: i32 = "writeQueueNums";
    }

    /// RocketMQ's `TopicQueueMappingInfo`: which of a static topic's queues one broker owns (5.x). A
    /// name server stores it and hands it out.
    /// The defaults are those of RocketMQ's class.
    #[derive(SmartDefault)]
    pub TopicQueueMappingInfo {
        /// The broker that owns them.
        bname: String = "bname";
        /// The topic's queue → the broker's queue.
        curr_id_map: Table<i32, i32> =
            "currIdMap", table(MAPPED_QUEUES_MAX, |id, _| serde_json::from_str(without_text(id)));
        /// Set while the mapping is being moved.
        dirty: bool = "dirty";
        /// Grows with each move; clients use the mapping with the highest epoch.
        epoch: i64 = "epoch";
        /// `__global__`.
        #[default("__global__")]
        scope: String = "scope";
        topic: String = "topic";
        /// How many queues the topic has on all brokers.
        total_queues: i32 = "totalQueues";
    }

    /// RocketMQ's `DataVersion` (103, 322).
    #[derive(Default, Copy)]
    pub DataVersion {
        /// Grows with each change of the broker's topics.
        counter: i64 = "counter";
        /// 5.x: the controller's epoch, or 0.
        state_version: i64 = "stateVersion";
        /// When it changed last, in ms since 1970 by the broker's clock.
        timestamp_ms: i64 = "timestamp";
    }
}

from_json!(DataVersion);

impl DataVersion {
    /// Writes it as a peer of this protocol version does: before 5.x without the state version.
    pub fn to_json(&self, version: i32) -> Vec<u8> {
        if version >= MAPPING_VERSION {
            return json::standard(self);
        }
        let Self { counter, timestamp_ms, .. } = self;
        format!("{{\"counter\":{counter},\"timestamp\":{timestamp_ms}}}").into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::BodyError;

    #[test]
    fn both_forms_of_a_version_are_written_and_read() {
        let version = DataVersion { state_version: 2, counter: 3, timestamp_ms: 1_795_359_880_900 };
        let five = br#"{"counter":3,"stateVersion":2,"timestamp":1795359880900}"#;
        assert_eq!(version.to_json(413), five);
        assert_eq!(json::standard(&version), five);
        assert_eq!(DataVersion::from_json(five), Ok(version));
        let four = br#"{"counter":3,"timestamp":1795359880900}"#;
        assert_eq!(version.to_json(409), four);
        assert_eq!(DataVersion::from_json(four), Ok(DataVersion { state_version: 0, ..version }));
    }

    #[test]
    fn numbers_may_be_strings_or_missing() {
        let read = |json: &str| DataVersion::from_json(json.as_bytes());
        let version = DataVersion { counter: 3, ..DataVersion::default() };
        assert_eq!(read(r#"{"counter":"3","timestamp":null,"other":[{}]}"#), Ok(version));
        assert_eq!(read("{}"), Ok(DataVersion::default()));
        for wrong in ["", "[]", "3", r#"{"counter":"x"}"#, r#"{"counter":1e30}"#] {
            std::assert_matches!(read(wrong), Err(BodyError::Json(_)), "{wrong}");
        }
    }

    #[test]
    fn mappings_keep_their_defaults() {
        let nothing = json::read(b"{\"scope\":null}", json::object);
        assert_eq!(nothing, Ok(TopicQueueMappingInfo::default()));
    }
}
