//! [`SubscriptionGroup`]: the settings of a consumer group (200, 201, 352).
//! Source: RocketMQ `SubscriptionGroupConfig`, `SubscriptionGroupWrapper`.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use smart_default::SmartDefault;

use super::DataVersion;
use super::declare::{bodies, from_json, to_json};
use super::json::{self, Allowance};

bodies! {
    /// RocketMQ's `SubscriptionGroupConfig`, with the fields that a broker uses.
    /// The defaults are those of RocketMQ's class.
    #[derive(SmartDefault)]
    pub SubscriptionGroup {
        /// The master's id.
        broker_id: i64 = "brokerId";
        /// Whether each member may read every message.
        #[default(true)]
        consume_broadcast_enable: bool = "consumeBroadcastEnable";
        /// Whether the group may consume at all.
        #[default(true)]
        consume_enable: bool = "consumeEnable";
        /// Whether the group begins at the oldest message.
        #[default(true)]
        consume_from_min_enable: bool = "consumeFromMinEnable";
        group_name: String = "groupName";
        /// Whether members are told when others come and go.
        #[default(true)]
        notify_consumer_ids_changed_enable: bool = "notifyConsumerIdsChangedEnable";
        /// Retries until a message goes to the dead-letter topic.
        #[default(16)]
        retry_max_times: i32 = "retryMaxTimes";
        /// Queues of its retry topic.
        #[default(1)]
        retry_queue_nums: i32 = "retryQueueNums";
        /// The broker that a slow consumer is sent to.
        #[default(1)]
        which_broker_when_consume_slowly: i64 = "whichBrokerWhenConsumeSlowly";
    }
}

from_json!(SubscriptionGroup);
to_json!(SubscriptionGroup);

impl SubscriptionGroup {
    /// The settings of a group that nobody has configured.
    pub fn named(name: &str) -> Self {
        Self { group_name: name.to_owned(), ..Self::default() }
    }
}

/// Brokers keep the settings in a file in RocketMQ's format, which a stock broker may have written.
impl<'de> Deserialize<'de> for SubscriptionGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let group = Box::<RawValue>::deserialize(deserializer)?;
        json::object(&group, &Allowance::of(group.get().len())).map_err(D::Error::custom)
    }
}

/// The answer to `GET_ALL_SUBSCRIPTIONGROUP_CONFIG` (201). `T` is the map from the names of groups to their settings.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AllGroups<T> {
    /// No reader of ours needs the version.
    #[serde(skip_deserializing)]
    data_version: DataVersion,
    /// The groups.
    pub subscription_group_table: T,
}

/// Writes the answer to `GET_ALL_SUBSCRIPTIONGROUP_CONFIG` (201).
pub fn all_groups(groups: &BTreeMap<String, SubscriptionGroup>, version: DataVersion) -> Vec<u8> {
    json::standard(&AllGroups { data_version: version, subscription_group_table: groups })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_read_and_write_back_and_have_rocketmq_s_defaults() {
        let group = SubscriptionGroup { retry_max_times: 3, ..SubscriptionGroup::named("g") };
        assert_eq!(SubscriptionGroup::from_json(&group.to_json()), Ok(group));
        let stock = br#"{"groupName":"g","attributes":{},"groupRetryPolicy":{"type":"CUSTOMIZED"},"retryMaxTimes":"5"}"#;
        let read = SubscriptionGroup::from_json(stock).unwrap();
        assert_eq!((read.retry_max_times, read.consume_enable), (5, true));
        assert!(SubscriptionGroup::from_json(b"[]").is_err());
        let table = BTreeMap::from([("g".to_owned(), read)]);
        let text = String::from_utf8(all_groups(&table, DataVersion::default())).unwrap();
        assert!(text.starts_with(r#"{"dataVersion":{"counter":0,"#), "{text}");
    }
}
