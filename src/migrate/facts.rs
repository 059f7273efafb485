//! The answers of name servers in a form that can be compared. What means the same to clients becomes equal here,
//! whatever the order of a list or the release of the name server. Pure.

use std::collections::BTreeMap;

use signpost_remoting::body::{ClusterInfo, TopicRouteData};

/// Values by name and part, such as a topic and one of its brokers.
pub(super) type Facts = BTreeMap<(String, String), String>;

/// The settings that change what clients and brokers are told, each with its option of `signpost namesrv`. All are off
/// by default, and in the releases that do not know them.
pub(super) const SWITCHES: [(&str, Option<&str>); 4] = [
    ("orderMessageEnable", Some("--order-messages")),
    ("supportActingMaster", Some("--acting-masters")),
    ("notifyMinBrokerIdChanged", Some("--notify-min-id-changed")),
    ("clusterTest", None),
];

/// Whether a switch is on in a name server's settings, which are lines `name=value`.
pub(super) fn is_on(settings: &str, name: &str) -> bool {
    settings.lines().any(|line| line.split_once('=') == Some((name, "true")))
}

/// The switches that are on.
pub(super) fn of_settings(settings: &str) -> Facts {
    let on = SWITCHES.iter().filter(|(name, _)| is_on(settings, name));
    on.map(|(name, _)| (((*name).to_owned(), String::new()), "true".to_owned())).collect()
}

/// A fact for each master and each slave. A stock name server may list a broker without an address; that gives no fact.
pub(super) fn of_brokers(info: &ClusterInfo) -> Facts {
    let mut facts = Facts::new();
    for (name, group) in info.broker_addr_table.iter() {
        for (id, address) in group.broker_addrs.iter() {
            let value = format!("{address} in {}", group.cluster);
            facts.insert((name.clone(), format!("id {id}")), value);
        }
    }
    facts
}

pub(super) fn of_kv(namespace: &str, values: BTreeMap<String, String>) -> Facts {
    let fact = |(key, value)| ((namespace.to_owned(), format!("key {key}")), value);
    values.into_iter().map(fact).collect()
}

/// The facts of a route. Addresses are left out, so that a missing slave is reported once and not for each topic.
pub(super) fn of_route(topic: &str, route: &TopicRouteData) -> Facts {
    let mut facts = Facts::new();
    let mut add = |part: String, value: String| facts.insert((topic.to_owned(), part), value);
    for queues in &route.queue_datas {
        let (read, write) = (queues.read_queue_nums, queues.write_queue_nums);
        let mut value = format!("{read} read and {write} write queues, perm {}", queues.perm);
        if queues.topic_sys_flag != 0 {
            value += &format!(", topicSysFlag {}", queues.topic_sys_flag);
        }
        // Stock name servers keep the mappings of brokers that are gone. So only those with queues count.
        if let Some(mapping) = route.topic_queue_mapping_by_broker.get(&queues.broker_name) {
            let (epoch, total, ids) = (mapping.epoch, mapping.total_queues, &mapping.curr_id_map);
            value += &format!(", static in epoch {epoch} with {ids:?} of {total}");
        }
        add(format!("broker {}", queues.broker_name), value);
    }
    if let Some(conf) = route.order_topic_conf.as_ref().filter(|conf| !conf.is_empty()) {
        add("order configuration".to_owned(), conf.clone());
    }
    for (address, servers) in route.filter_server_table.iter().filter(|(_, of)| !of.is_empty()) {
        add(format!("filter servers of {address}"), servers.join(", "));
    }
    facts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(json: &str) -> Facts {
        of_route("T", &TopicRouteData::from_json(json.as_bytes()).expect("a route"))
    }

    #[test]
    fn routes_that_mean_the_same_are_equal() {
        let stock = route(
            r#"{"brokerDatas":[{"brokerAddrs":{0:"h:1"},"brokerName":"a"}],"orderTopicConf":"",
            "filterServerTable":{"h:1":[]},"topicQueueMappingByBroker":{"gone":{"epoch":1}},
            "queueDatas":[{"brokerName":"b","perm":6,"topicSynFlag":1},{"brokerName":"a","perm":4}]}"#,
        );
        let ours = route(
            r#"{"brokerDatas":[{"brokerAddrs":{"0":"h:1"},"brokerName":"a","enableActingMaster":false}],
            "queueDatas":[{"brokerName":"a","perm":4},{"brokerName":"b","perm":6,"topicSysFlag":1}]}"#,
        );
        assert_eq!(stock, ours);
        assert_eq!(ours.len(), 2);
    }

    #[test]
    fn all_that_clients_use_of_a_route_counts() {
        let with = |queues: &str, more: &str| {
            route(&format!(r#"{{"queueDatas":[{{"brokerName":"a"{queues}}}]{more}}}"#))
        };
        let routes = [
            with("", ""),
            with(r#","perm":4"#, ""),
            with(r#","readQueueNums":4"#, ""),
            with(r#","writeQueueNums":4"#, ""),
            with(r#","topicSysFlag":1"#, ""),
            with("", r#","orderTopicConf":"a:4""#),
            with("", r#","filterServerTable":{"h:1":["f:1"]}"#),
            with("", r#","topicQueueMappingByBroker":{"a":{"currIdMap":{0:0}}}"#),
            with("", r#","topicQueueMappingByBroker":{"a":{"currIdMap":{1:0}}}"#),
        ];
        assert_eq!(routes.iter().collect::<std::collections::BTreeSet<_>>().len(), routes.len());
    }

    #[test]
    fn a_switch_that_is_off_is_like_one_that_is_unknown() {
        let four = of_settings("orderMessageEnable=true\nlistenPort=9876\n");
        let five = of_settings("clusterTest=false\r\norderMessageEnable=true\r\n");
        assert_eq!((four.len(), four), (1, five));
    }
}
