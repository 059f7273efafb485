//! Lists and tables that tools ask a name server for.

use super::declare::{bodies, from_json, to_json};
use super::json::{exactly, list, object, table};
use super::{ADDRESSES_MAX, BROKERS_MAX, BrokerData, TOPICS_MAX, Table};

bodies! {
    /// RocketMQ's `TopicList`: the answer to requests that list topics (206, 224, 304, 311 to 313).
    #[derive(Default)]
    pub TopicList {
        /// `GET_SYSTEM_TOPIC_LIST_FROM_NS` (304) only: the address of any broker. It is left out if there is no broker.
        #[serde(skip_serializing_if = "Option::is_none")]
        broker_addr: Option<String> = "brokerAddr";
        /// The topics, or for `GET_SYSTEM_TOPIC_LIST_FROM_NS` the names of clusters and brokers.
        topic_list: Vec<Box<str>> = "topicList", list(TOPICS_MAX, exactly);
    }

    /// RocketMQ's `KVTable`: one KV namespace. It answers `GET_KVLIST_BY_NAMESPACE` (219) and `REGISTER_BROKER` (103).
    #[derive(Default)]
    pub KvTable {
        /// The values by key.
        table: Table<Box<str>, Box<str>> = "table", table(TOPICS_MAX, exactly);
    }

    /// RocketMQ's `ClusterInfo` (106).
    #[derive(Default)]
    pub ClusterInfo {
        /// The addresses by broker name.
        broker_addr_table: Table<String, BrokerData> =
            "brokerAddrTable", table(BROKERS_MAX, object);
        /// The broker names by cluster.
        cluster_addr_table: Table<String, Vec<String>> =
            "clusterAddrTable", table(BROKERS_MAX, list(BROKERS_MAX, exactly));
    }

    /// RocketMQ's `BrokerMemberGroup` (901).
    #[derive(Default)]
    pub BrokerMemberGroup {
        /// The addresses by broker id.
        broker_addrs: Table<i64, String> = "brokerAddrs", table(ADDRESSES_MAX, exactly);
        broker_name: String = "brokerName";
        /// The cluster, as the request named it.
        cluster: String = "cluster";
    }

    /// RocketMQ's `GetBrokerMemberGroupResponseBody`: the answer to `GET_BROKER_MEMBER_GROUP` (901).
    #[derive(Default)]
    pub MemberGroupAnswer {
        group: BrokerMemberGroup = "brokerMemberGroup", object;
    }
}

from_json!(TopicList, KvTable, ClusterInfo, MemberGroupAnswer);
to_json!(TopicList, KvTable, ClusterInfo, MemberGroupAnswer);
