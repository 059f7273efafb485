//! Topics as RocketMQ's protocol lists them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use signpost_remoting::body::DataVersion;
use signpost_remoting::message::QUEUES_MAX;

use crate::attributes::Attributes;
use crate::topics::Topic;

/// The answer to GET_ALL_TOPIC_CONFIG (21), for tools and slaves. Source: RocketMQ `TopicConfigSerializeWrapper`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicListing {
    /// A slave ignores this, because it counts its own versions.
    #[serde(skip_deserializing)]
    pub(crate) data_version: DataVersion,
    pub(crate) topic_config_table: BTreeMap<String, ListedTopic>,
}

/// One topic, with its keys in the order in which RocketMQ writes them. Source: RocketMQ `TopicConfig`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedTopic {
    /// RocketMQ 4 lists none.
    attributes: Option<Attributes>,
    order: bool,
    perm: i32,
    read_queue_nums: i32,
    #[serde(skip_deserializing)]
    topic_filter_type: &'static str,
    #[serde(skip_deserializing)]
    topic_name: String,
    topic_sys_flag: i32,
    write_queue_nums: i32,
}

impl ListedTopic {
    pub(crate) fn new(name: &str, topic: &Topic, attributes: Attributes) -> Self {
        Self {
            attributes: Some(attributes),
            order: topic.order,
            perm: topic.perm.cast_signed(),
            read_queue_nums: topic.read_queue_nums.cast_signed(),
            topic_filter_type: "SINGLE_TAG",
            topic_name: name.to_owned(),
            topic_sys_flag: topic.topic_sys_flag.cast_signed(),
            write_queue_nums: topic.write_queue_nums.cast_signed(),
        }
    }

    /// A stock broker stores any number. A negative one counts as 0, as at the name cluster.
    pub(crate) fn into_parts(self) -> (Topic, Attributes) {
        let unsigned = |number: i32| u32::try_from(number).unwrap_or(0);
        let topic = Topic {
            read_queue_nums: unsigned(self.read_queue_nums).min(QUEUES_MAX),
            write_queue_nums: unsigned(self.write_queue_nums).min(QUEUES_MAX),
            perm: unsigned(self.perm),
            topic_sys_flag: unsigned(self.topic_sys_flag),
            order: self.order,
        };
        (topic, self.attributes.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_stock_master_s_odd_numbers_are_read_within_our_limits() {
        let odd = r#"{"order":false,"perm":6,"readQueueNums":-1,"topicSysFlag":0,"writeQueueNums":2000000000}"#;
        let (topic, _) = serde_json::from_str::<super::ListedTopic>(odd).unwrap().into_parts();
        assert_eq!((topic.read_queue_nums, topic.write_queue_nums), (0, 65_535));
    }
}
