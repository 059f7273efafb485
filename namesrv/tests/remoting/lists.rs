//! Lists of brokers (106, 901), of topics (206, 224, 304, 311 to 313), and of name servers.

use serde_json::json;
use signpost_namesrv::fake_log::{queues, registration};
use signpost_namesrv::routes::command::{QueueConfig, Register};
use signpost_remoting::RemotingCommand;

use crate::replica::{OLD, Replica, json, request, stock_broker, text};

async fn topics(replica: &Replica, code: i32) -> Vec<String> {
    let answer = json(&replica.ask(request(code, &[])).await);
    serde_json::from_value(answer["topicList"].clone()).expect("a list of names")
}

#[tokio::test]
async fn clusters_and_brokers() {
    let replica = Replica::start().await;
    let empty = replica.ask(request(106, &[])).await;
    assert_eq!(text(&empty), r#"{"brokerAddrTable":{},"clusterAddrTable":{}}"#);
    let (zone, enable_acting_master) = (Some("east".into()), Some(true));
    replica.register(Register { zone, enable_acting_master, ..registration("a", 1, &["T"]) });
    replica.master_elsewhere("b", &["T"]);
    // This request fills the cache.
    assert!(!text(&replica.ask(request(106, &[])).await).contains("slave"));
    replica.register(stock_broker("a", 1, "slave:10911", &[]));
    let answer = replica.ask(request(106, &[])).await;
    // Integer keys have no quotes for any client version, as on stock name servers.
    assert!(text(&answer).contains(r#"{0:"a:10911",1:"slave:10911"}"#), "{}", text(&answer));
    let quoted = text(&answer).replace("{0:", "{\"0\":").replace(",1:", ",\"1\":");
    let info: serde_json::Value = serde_json::from_str(&quoted).expect("JSON but for the keys");
    assert_eq!(info["clusterAddrTable"], json!({"C": ["a"], "D": ["b"]}));
    let b = json!({"brokerAddrs": {"0": "b:10911"}, "brokerName": "b", "cluster": "D",
        "enableActingMaster": false});
    assert_eq!(info["brokerAddrTable"]["b"], b);
    let former = replica.ask(RemotingCommand { version: OLD, ..request(106, &[]) }).await;
    assert_eq!(text(&former), text(&answer).replace(r#","enableActingMaster":false"#, ""));
    // The latest registration decides both fields. It is the slave's, which sets neither.
    assert_eq!(info["brokerAddrTable"]["a"]["enableActingMaster"], json!(false));
    assert_eq!(info["brokerAddrTable"]["a"].get("zoneName"), None);
}

#[tokio::test]
async fn members_of_a_name() {
    let replica = Replica::with_master(&["T"]).await;
    let ask = |name: &str| request(901, &[("clusterName", "Any"), ("brokerName", name)]);
    for (name, members) in [("a", r#"{0:"a:10911"}"#), ("nobody", "{}")] {
        let group = format!(r#"{{"brokerAddrs":{members},"brokerName":"{name}","cluster":"Any"}}"#);
        let expected = format!(r#"{{"brokerMemberGroup":{group}}}"#);
        let answer = replica.ask(ask(name)).await;
        assert_eq!((answer.code, text(&answer)), (0, &*expected));
    }
}

#[tokio::test]
async fn topics_of_all_of_a_cluster_and_of_the_system() {
    let replica = Replica::start().await;
    let none = replica.ask(request(304, &[])).await;
    assert_eq!(text(&none), r#"{"topicList":[]}"#, "no broker, no address");
    replica.master("b", &["Q", "T"]);
    replica.master_elsewhere("a", &["T", "U"]);
    assert_eq!(topics(&replica, 206).await, ["Q", "T", "U"]);
    for (cluster, expected) in [("C", "Q,T"), ("D", "T,U"), ("Nowhere", "")] {
        let answer = json(&replica.ask(request(224, &[("cluster", cluster)])).await);
        let expected: Vec<&str> = expected.split_terminator(',').collect();
        assert_eq!(answer["topicList"], json!(expected), "{cluster}");
        assert!(answer.get("brokerAddr").is_none());
    }
    let system = json(&replica.ask(request(304, &[])).await);
    assert_eq!(system, json!({"brokerAddr": "a:10911", "topicList": ["C", "D", "a", "b"]}));
}

#[tokio::test]
async fn topics_by_their_unit_bits() {
    let replica = Replica::start().await;
    let with = |sys_flag: u32| QueueConfig { sys_flag, ..queues() };
    let listed = ["none", "unit", "subscribed", "both"].into_iter().zip((0..).map(with));
    replica.register(Register { topics: listed.collect(), ..registration("a", 1, &[]) });
    assert_eq!(topics(&replica, 311).await, ["both", "unit"]);
    assert_eq!(topics(&replica, 312).await, ["both", "subscribed"]);
    assert_eq!(topics(&replica, 313).await, ["subscribed"]);
}

/// Tests RocketMQ's address server, `GET /rocketmq/nsaddr`.
#[tokio::test]
async fn members_are_told_to_who_asks_for_name_servers() {
    let replica = Replica::start().await;
    let expected = "remoting-1:9876;remoting-2:9876;remoting-3:9876";
    for uri in ["/rocketmq/nsaddr", "/rocketmq/nsaddr-unit1?nofix=1"] {
        assert_eq!(replica.http(uri).await, (200, expected.to_owned()), "{uri}");
    }
    for uri in ["/rocketmq", "/rocketmq/", "/rocketmq/other", "/rocketmq/nsaddrs"] {
        assert_eq!(replica.http(uri).await.0, 404, "{uri}");
    }
    replica.log.set_status(|status| status.members.retain(|member| member.id != 2));
    let (_, body) = replica.http("/rocketmq/nsaddr").await;
    assert_eq!(body, "remoting-1:9876;remoting-3:9876", "who is gone is not named");
    replica.log.set_status(|status| status.members[0].remoting.clear());
    replica.log.set_status(|status| status.members[1].remoting = "[::1]:2".into());
    assert_eq!(replica.http("/rocketmq/nsaddr").await.1, "[::1]:2", "replica 1 has no such port");
    for members in [1, 0] {
        replica.log.set_status(|status| status.members.truncate(members));
        assert_eq!(replica.http("/rocketmq/nsaddr").await.0, 503, "there is no address");
    }
    replica.log.set_status(|status| status.removed = true);
    assert_eq!(replica.http("/rocketmq/nsaddr").await.0, 421);
}
