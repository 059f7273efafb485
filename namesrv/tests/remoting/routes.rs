//! The route of a topic (105): forms, zones, acting masters, order configuration; equality with HTTP.

use serde_json::json;
use signpost_namesrv::fake_log::{put_kv, registration};
use signpost_namesrv::routes::ORDER_TOPIC_CONFIG;
use signpost_namesrv::routes::command::Register;
use signpost_remoting::RemotingCommand;
use signpost_remoting::body::TopicRouteData;

use crate::replica::{
    NEW, OLD, Replica, consistency, json, look_up, remark, request, stock_broker, text,
};

/// A slave of 5.x that may act as master.
fn slave(name: &str, id: u64, topics: &[&str]) -> Register {
    let broker = stock_broker(name, id, &format!("{name}-{id}:10911"), topics);
    Register { enable_acting_master: Some(true), ..broker }
}

#[tokio::test]
async fn a_route_as_new_and_old_clients_read_it() {
    let replica = Replica::with_master(&["T"]).await;
    let new = replica.ask(look_up("T")).await;
    let expected = json!({
        "brokerDatas": [{"brokerAddrs": {"0": "a:10911"}, "brokerName": "a", "cluster": "C",
            "enableActingMaster": false}],
        "filterServerTable": {},
        "queueDatas": [{"brokerName": "a", "perm": 6, "readQueueNums": 16, "topicSysFlag": 0,
            "writeQueueNums": 16}],
    });
    assert_eq!(json(&new), expected);
    assert_eq!(consistency(&new), None, "a quorum has confirmed it");
    let old = replica.ask(RemotingCommand { version: OLD, ..look_up("T") }).await;
    let former = text(&new)
        .replace(r#"{"0":"#, "{0:")
        .replace(r#","enableActingMaster":false"#, "")
        .replace(r#""topicSysFlag":0"#, r#""topicSynFlag":0,"topicSysFlag":0"#);
    assert_eq!(text(&old), former, "bare integer keys, and the fields that such clients know");
    let asked = request(105, &[("topic", "T"), ("acceptStandardJsonOnly", "TRUE")]);
    let standard = replica.ask(RemotingCommand { version: OLD, ..asked }).await;
    assert_eq!(standard.body, new.body);
}

#[tokio::test]
async fn the_plain_form_is_that_of_http_byte_for_byte() {
    let replica = Replica::with_master(&["T", "%RETRY%g"]).await;
    replica.master("b", &["T"]);
    for topic in ["T", "%RETRY%g"] {
        let path = topic.replace('%', "%25");
        let (status, over_http) = replica.http(&format!("/v1/routes/{path}")).await;
        assert_eq!(status, 200);
        assert_eq!(text(&replica.ask(look_up(topic)).await), over_http, "{topic}");
    }
}

#[tokio::test]
async fn a_topic_that_does_not_exist_is_17_with_rocketmqs_words() {
    let replica = Replica::start().await;
    let begins = "No topic route info in name server for the topic: Never\n";
    assert!(remark(replica.ask(look_up("Never")).await, 17).starts_with(begins));
    assert!(remark(replica.ask(request(105, &[])).await, 17).contains("topic: null"));
}

#[tokio::test]
async fn order_configuration_is_part_of_a_route_when_it_is_switched_on() {
    for switched_on in [false, true] {
        let replica = Replica::start_with(|config| config.order_message_enable = switched_on).await;
        replica.master("a", &["T"]);
        assert!(replica.route("T").await.get("orderTopicConf").is_none());
        replica.apply(put_kv(ORDER_TOPIC_CONFIG, "T", "a:4"));
        let route = replica.route("T").await;
        let expected = switched_on.then(|| json!("a:4"));
        assert_eq!(route.get("orderTopicConf"), expected.as_ref());
    }
}

#[tokio::test]
async fn a_zone_sees_its_own_brokers_and_groups_without_a_master() {
    let replica = Replica::start().await;
    let zoned = |name: &str, zone: &str| Register {
        zone: Some(zone.into()),
        filter_servers: Some(vec![format!("filter-of-{name}:1")]),
        ..registration(name, 1, &["T"])
    };
    replica.register(zoned("a", "East"));
    replica.register(zoned("b", "Zürich"));
    replica.register(slave("c", 1, &["T", "U"]));
    let in_zone =
        |zone| request(105, &[("topic", "T"), ("__ZONE_MODE", "true"), ("__ZONE_NAME", zone)]);
    let brokers = |answer: &RemotingCommand| {
        assert_eq!(answer.code, 0, "{answer:?}");
        let route = TopicRouteData::from_json(&answer.body).expect("a route");
        let names: Vec<_> = route.queue_datas.into_iter().map(|it| it.broker_name).collect();
        assert!(route.broker_datas.iter().map(|it| &it.broker_name).eq(&names), "{names:?}");
        let filters = Vec::from_iter(route.filter_server_table.into_iter().map(|(of, _)| of));
        (names, filters)
    };
    let east: (Vec<String>, Vec<String>) = brokers(&replica.ask(in_zone("EAST")).await);
    assert_eq!(east, (vec!["a".to_owned(), "c".to_owned()], vec!["a:10911".to_owned()]));
    assert_eq!(brokers(&replica.ask(in_zone("ZÜRICH")).await).0, ["b", "c"]);
    assert_eq!(brokers(&replica.ask(in_zone("nowhere")).await), (vec!["c".to_owned()], vec![]));
    for blank in ["", " "] {
        assert_eq!(brokers(&replica.ask(in_zone(blank)).await).0.len(), 3, "{blank:?} is no zone");
    }
    let off = request(105, &[("topic", "T"), ("__ZONE_MODE", "no"), ("__ZONE_NAME", "east")]);
    assert_eq!(brokers(&replica.ask(off).await).0.len(), 3);
    // In the route of a zone, integer keys have no quotes for any client version, as on stock name servers.
    assert!(text(&replica.ask(in_zone("east")).await).contains(r#"{0:"a:10911"}"#));
}

#[tokio::test]
async fn an_acting_master_is_a_view_and_changes_nothing() {
    let member_topic = "rmq_sys_SYNC_BROKER_MEMBER_a";
    let topics = ["T", member_topic];
    let shown = Replica::start_with(|config| config.remoting.support_acting_master = true).await;
    let hidden = Replica::start().await;
    for replica in [&shown, &hidden] {
        replica.register(slave("a", 2, &topics));
        replica.register(slave("a", 1, &topics));
    }
    assert_eq!(shown.log.digest(), hidden.log.digest());
    for version in [NEW, OLD] {
        let of_version = |topic| RemotingCommand { version, ..look_up(topic) };
        let addresses = |answer: RemotingCommand| {
            let route = TopicRouteData::from_json(&answer.body).expect("a route");
            assert_eq!(route.queue_datas[0].perm & 2, 0, "still closed to writers");
            route.broker_datas[0].broker_addrs.clone().into_iter().collect::<Vec<_>>()
        };
        let (one, two) = ("a-1:10911".to_owned(), "a-2:10911".to_owned());
        let as_it_is = vec![(1, one.clone()), (2, two.clone())];
        let acting = addresses(shown.ask(of_version("T")).await);
        assert_eq!(acting, [(0, one), (2, two)]);
        assert_eq!(addresses(hidden.ask(of_version("T")).await), as_it_is);
        assert_eq!(addresses(shown.ask(of_version(member_topic)).await), as_it_is);
    }
    let (_, over_http) = shown.http("/v1/routes/T").await;
    assert_eq!(over_http, text(&hidden.ask(look_up("T")).await), "HTTP shows the tables");
    // The master comes: nobody acts for it any more.
    shown.register(Register { enable_acting_master: Some(true), ..registration("a", 1, &topics) });
    let route = shown.route("T").await;
    let expected = json!({"0": "a:10911", "1": "a-1:10911", "2": "a-2:10911"});
    assert_eq!(route["brokerDatas"][0]["brokerAddrs"], expected);
}
