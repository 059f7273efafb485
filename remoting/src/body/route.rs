//! A topic's route: the answer to `GET_ROUTEINFO_BY_TOPIC` (105), and the body of `REGISTER_TOPIC_IN_NAMESRV` (217).

use super::declare::{bodies, from_json, to_json};
use super::json::{exactly, list, object, table};
use super::{ADDRESSES_MAX, BROKERS_MAX, FILTER_SERVERS_MAX, Table, TopicQueueMappingInfo};

bodies! {
    /// RocketMQ's `TopicRouteData`.
    #[derive(Default)]
    pub TopicRouteData {
        /// Brokers of the topic, in any order.
        broker_datas: Vec<BrokerData> = "brokerDatas", list(BROKERS_MAX, object);
        /// Filter servers by broker address.
        filter_server_table: Table<String, Vec<String>> =
            "filterServerTable", table(BROKERS_MAX, list(FILTER_SERVERS_MAX, exactly));
        /// `broker:queues;…`. It is left out rather than empty, because 5.x clients take an empty text for a
        /// setting.
        #[serde(skip_serializing_if = "Option::is_none")]
        order_topic_conf: Option<String> = "orderTopicConf";
        /// Queues of the topic, one entry for each broker.
        queue_datas: Vec<QueueData> = "queueDatas", list(BROKERS_MAX, object);
        /// 5.x, static topics: the queues that each broker owns. It is left out if it is empty.
        #[serde(skip_serializing_if = "litemap::LiteMap::is_empty")]
        topic_queue_mapping_by_broker: Table<String, TopicQueueMappingInfo> =
            "topicQueueMappingByBroker", table(BROKERS_MAX, object);
    }

    /// RocketMQ's `QueueData`: the queues of a topic on one broker.
    #[derive(Default)]
    pub QueueData {
        broker_name: String = "brokerName";
        /// 4 read, 2 write, 1 inherit.
        perm: i32 = "perm";
        read_queue_nums: i32 = "readQueueNums";
        /// RocketMQ's topic system flag. Java before 4.9 and Go call it `topicSynFlag`.
        topic_sys_flag: i32 = "topicSysFlag" | "topicSynFlag";
        write_queue_nums: i32 = "writeQueueNums";
    }

    /// RocketMQ's `BrokerData`: the addresses of a broker name.
    #[derive(Default)]
    pub BrokerData {
        /// Addresses by broker id. 0 is the master, -1 a member of a DLedger group that has no leader.
        broker_addrs: Table<i64, String> = "brokerAddrs", table(ADDRESSES_MAX, exactly);
        broker_name: String = "brokerName";
        cluster: String = "cluster";
        /// 5.x: whether the slave with the smallest id may act as master. Name servers before 5.0 leave it out.
        #[serde(skip_serializing_if = "Option::is_none")]
        enable_acting_master: Option<bool> = "enableActingMaster";
        /// 5.x: its zone.
        #[serde(skip_serializing_if = "Option::is_none")]
        zone_name: Option<String> = "zoneName";
    }
}

from_json!(TopicRouteData);
to_json!(TopicRouteData);

/// The brokers in an order configuration such as `a:4;b:4`, each with its number of queues. Entries that cannot be read
/// are left out. As in Java, fields after the second are ignored.
pub fn order_entries(conf: &str) -> impl Iterator<Item = (&str, u32)> {
    let entries = conf.split(';').map(|entry| entry.split(':').map(str::trim));
    entries.filter_map(|mut fields| Some((fields.next()?, fields.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{BodyError, json};

    #[test]
    fn the_answers_of_former_clients_and_servers_are_read() {
        // This route has 4.9's format, the flag's name from before 4.9, white space, nulls and an unknown field.
        let json = br#" { "orderTopicConf" : null, "queueDatas":[{"brokerName":"b","topicSynFlag":"2","perm":6}],
            "brokerDatas":[{"brokerAddrs":{0:"h:1", "1" : "h:2"},"brokerName":"b","cluster":"C"},{"brokerAddrs":null}],
            "filterServerTable":{"h:1":["f:1"],"h:2":null}, "other":{} }"#;
        let route = TopicRouteData::from_json(json).unwrap();
        let queues = QueueData {
            broker_name: "b".to_owned(),
            perm: 6,
            topic_sys_flag: 2,
            ..QueueData::default()
        };
        assert_eq!(route.queue_datas, [queues]);
        let addresses = Table::from([(0, "h:1".to_owned()), (1, "h:2".to_owned())]);
        assert_eq!(route.broker_datas[0].broker_addrs, addresses);
        assert_eq!(route.broker_datas[1], BrokerData::default());
        assert_eq!(route.filter_server_table["h:1"], ["f:1"]);
        assert!(route.filter_server_table["h:2"].is_empty());
        assert!(route.order_topic_conf.is_none() && route.topic_queue_mapping_by_broker.is_empty());
        assert_eq!(TopicRouteData::from_json(b"{}"), Ok(TopicRouteData::default()));
        let wrong = br#"{"brokerDatas":[{"brokerAddrs":{"master":"h:1"}}]}"#;
        std::assert_matches!(TopicRouteData::from_json(wrong), Err(BodyError::Json(_)));
    }

    #[test]
    fn what_is_not_there_is_left_out() {
        let route = TopicRouteData {
            order_topic_conf: Some("b:4".to_owned()),
            broker_datas: vec![BrokerData::default()],
            ..TopicRouteData::default()
        };
        let json = r#"{"brokerDatas":[{"brokerAddrs":{},"brokerName":"","cluster":""}],"filterServerTable":{},"orderTopicConf":"b:4","queueDatas":[]}"#;
        assert_eq!(route.to_json(), json.as_bytes());
        assert_eq!(json::legacy(&route), json.as_bytes());
    }

    #[test]
    fn more_brokers_than_any_route_has_are_refused() {
        let queues = vec![QueueData::default(); BROKERS_MAX + 1];
        let mut route = TopicRouteData { queue_datas: queues, ..TopicRouteData::default() };
        let error = TopicRouteData::from_json(&route.to_json()).unwrap_err().to_string();
        assert!(error.contains("more than 65536 entries"), "{error}");
        route.queue_datas.pop();
        assert_eq!(TopicRouteData::from_json(&route.to_json()), Ok(route));
    }
}
