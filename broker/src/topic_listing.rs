//! Topics as RocketMQ's protocol lists them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use signpost_remoting::body::DataVersion;

use crate::attributes::Attributes;
use crate::topics::Topic;

/// All topics as a broker lists them to tools and to its slaves (21). Source: RocketMQ `TopicConfigSerializeWrapper`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicListing {
    /// A slave ignores this, because it counts its own versions.
    #[serde(skip_deserializing)]
    pub(crate) data_version: DataVersion,
    pub(crate) topic_config_table: BTreeMap<String, ListedTopic>,
}

/// One topic (351), with its keys in the order in which RocketMQ writes them. Source: RocketMQ `TopicConfig`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedTopic {
    /// RocketMQ 4 lists none.
    attributes: Option<Attributes>,
    order: bool,
    perm: u32,
    read_queue_nums: u32,
    #[serde(skip_deserializing)]
    topic_filter_type: &'static str,
    #[serde(skip_deserializing)]
    topic_name: String,
    topic_sys_flag: u32,
    write_queue_nums: u32,
}

impl ListedTopic {
    pub(crate) fn new(name: &str, topic: &Topic, attributes: Attributes) -> Self {
        Self {
            attributes: Some(attributes),
            order: topic.order,
            perm: topic.perm,
            read_queue_nums: topic.read_queue_nums,
            topic_filter_type: "SINGLE_TAG",
            topic_name: name.to_owned(),
            topic_sys_flag: topic.topic_sys_flag,
            write_queue_nums: topic.write_queue_nums,
        }
    }

    pub(crate) fn into_parts(self) -> (Topic, Attributes) {
        let Self { read_queue_nums, write_queue_nums, perm, topic_sys_flag, order, .. } = self;
        let topic = Topic { read_queue_nums, write_queue_nums, perm, topic_sys_flag, order };
        (topic, self.attributes.unwrap_or_default())
    }
}
