//! Routes, with the field names of RocketMQ's `TopicRouteData`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_is_default;

/// A master and its slaves that serve the topic: RocketMQ's `BrokerData`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerData {
    /// Addresses by broker id; 0 is the master.
    #[serde(default, deserialize_with = "null_is_default")]
    pub broker_addrs: BTreeMap<u64, String>,
    /// The name that the master and its slaves share.
    pub broker_name: String,
    /// The RocketMQ cluster it belongs to.
    #[serde(default)]
    pub cluster: String,
    /// 5.x: a slave may act as master.
    #[serde(default)]
    pub enable_acting_master: bool,
}

impl BrokerData {
    /// Address of the master. Messages can be sent to no other broker of the group.
    #[must_use]
    pub fn master(&self) -> Option<&str> {
        self.broker_addrs.get(&0).map(String::as_str)
    }
}

/// One broker's queues of the topic: RocketMQ's `QueueData`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueData {
    /// The name of the broker.
    pub broker_name: String,
    /// 4 read, 2 write, 1 inherit.
    pub perm: u32,
    /// Queues that consumers read.
    pub read_queue_nums: u32,
    /// RocketMQ's `topicSysFlag`.
    #[serde(default)]
    pub topic_sys_flag: u32,
    /// Queues that producers write.
    pub write_queue_nums: u32,
}

impl QueueData {
    /// Whether producers may write to it (RocketMQ's `PermName.isWriteable`).
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.perm & 2 != 0
    }
}

/// A topic's route: RocketMQ's `TopicRouteData`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// Broker groups, sorted by name.
    #[serde(default, deserialize_with = "null_is_default")]
    pub broker_datas: Vec<BrokerData>,
    /// Filter servers by broker address.
    #[serde(default, deserialize_with = "null_is_default")]
    pub filter_server_table: BTreeMap<String, Vec<String>>,
    /// The topic's order configuration, if the cluster is configured to return it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_topic_conf: Option<String>,
    /// Queues, sorted by broker name.
    #[serde(default, deserialize_with = "null_is_default")]
    pub queue_datas: Vec<QueueData>,
}

impl Route {
    /// The address of a broker's master, if it has one.
    #[must_use]
    pub fn master_of(&self, broker: &str) -> Option<&str> {
        self.broker_datas.iter().find(|known| known.broker_name == broker)?.master()
    }

    /// The queues that consumers read, as broker name and queue id, also those of a broker without a master.
    /// A stock broker can register billions, so only the first `most` of each broker are listed.
    pub fn readable_queues(&self, most: u32) -> impl Iterator<Item = (&str, u32)> {
        const READ: u32 = 4;
        self.queue_datas.iter().filter(|data| data.perm & READ != 0).flat_map(move |data| {
            (0..data.read_queue_nums.min(most)).map(|id| (&*data.broker_name, id))
        })
    }
}

/// Answer to `GET /v1/routes?topics=…`. All routes are read at one log index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Routes {
    /// Routes by topic. `None` means that the topic does not exist.
    pub routes: BTreeMap<String, Option<Route>>,
}
