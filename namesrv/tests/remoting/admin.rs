//! Requests that change topics and write permissions (205, 216, 217, 327), and requests for the settings (318, 319).

use serde_json::json;
use signpost_namesrv::fake_log::{put_kv, queues};
use signpost_namesrv::routes::command::{QueueConfig, RouteCommand};
use signpost_remoting::RemotingCommand;

use crate::replica::{Replica, look_up, remark, request, text};

async fn perm(replica: &Replica, topic: &str) -> u64 {
    replica.route(topic).await["queueDatas"][0]["perm"].as_u64().expect("a number")
}

fn put_topic(topic: &str, body: &str) -> RemotingCommand {
    request(217, &[("topic", topic)]).with_body(body.to_owned())
}

#[tokio::test]
async fn write_permission_is_wiped_and_restored_with_the_same_count_each_time() {
    let replica = Replica::with_master(&["T", "U"]).await;
    for (code, count, expected) in [(205, "wipeTopicCount", 4), (327, "addTopicCount", 6)] {
        // mqadmin sends the request to each replica.
        for (name, topics) in [("a", "2"), ("a", "2"), ("a", "2"), ("nobody", "0")] {
            let answer = replica.ask(request(code, &[("brokerName", name)])).await;
            assert_eq!((answer.code, answer.ext.get(count)), (0, Some(topics)), "{code} {name}");
            assert_eq!([perm(&replica, "T").await, perm(&replica, "U").await], [expected; 2]);
        }
    }
    let nameless = replica.ask(request(205, &[])).await;
    assert_eq!((nameless.code, nameless.ext.get("wipeTopicCount")), (0, Some("0")));
}

#[tokio::test]
async fn a_topic_is_deleted_everywhere_or_from_one_cluster() {
    let replica = Replica::with_master(&["T", "U"]).await;
    replica.master_elsewhere("b", &["T", "U"]);
    let delete = |topic, cluster| request(216, &[("topic", topic), ("clusterName", cluster)]);
    for _replica in 0..2 {
        assert_eq!(replica.ask(delete("T", "C")).await.code, 0);
    }
    let route = replica.route("T").await;
    assert_eq!(route["queueDatas"][0]["brokerName"], "b");
    assert_eq!(route["queueDatas"].as_array().map(Vec::len), Some(1));
    for _replica in 0..2 {
        assert_eq!(replica.ask(delete("U", "")).await.code, 0);
    }
    assert_eq!(replica.ask(look_up("U")).await.code, 17);
    assert_eq!(replica.ask(request(216, &[("topic", "Never")])).await.code, 0);
    assert_eq!(replica.ask(request(216, &[])).await.code, 0);
}

#[tokio::test]
async fn an_embedded_broker_that_still_has_a_topic_keeps_its_route_and_is_told_nothing() {
    let replica = Replica::with_master(&["a", "Alone", "Shared"]).await;
    replica.master("by-hand", &["Shared"]);
    let before = replica.log.digest();
    assert_eq!(replica.ask(request(216, &[("topic", "Alone")])).await.code, 0);
    let refused = remark(replica.ask(request(216, &[("topic", "Shared")])).await, 1);
    assert!(refused.contains("deleted on a first"), "{refused}");
    assert_eq!(replica.log.digest(), before);
    replica.ask(request(216, &[("topic", "a")])).await;
    assert_eq!(replica.ask(look_up("a")).await.code, 17, "a system topic can be hidden");
}

#[tokio::test]
async fn a_topic_is_made_on_known_brokers_or_quietly_not_at_all() {
    let replica = Replica::with_master(&["Gone"]).await;
    replica.apply(put_kv(signpost_api::PENDING_TOPICS, "Gone", r#"{"a":{"delete":1}}"#));
    let on = |brokers: &[&str], queues: i32| {
        let of = |name| json!({"brokerName":name,"perm":6,"readQueueNums":queues,"topicSysFlag":0,"writeQueueNums":4});
        json!({"queueDatas": Vec::from_iter(brokers.iter().map(of))}).to_string()
    };
    assert_eq!(replica.ask(put_topic("New", &on(&["a"], 8))).await.code, 0);
    assert_eq!(replica.route("New").await["queueDatas"][0]["readQueueNums"], 8);
    assert_eq!(replica.ask(put_topic("Half", &on(&["a", "nobody"], 4))).await.code, 0);
    assert_eq!(replica.ask(look_up("Half")).await.code, 17, "all of it or nothing");
    for nothing in ["", "{}", r#"{"queueDatas":[]}"#] {
        assert_eq!(replica.ask(put_topic("None", nothing)).await.code, 0, "{nothing}");
    }
    let brokers = [("a".into(), QueueConfig { order: true, ..queues() })].into();
    replica.apply(RouteCommand::PutTopic { topic: "O".into(), brokers });
    assert_eq!(replica.ask(put_topic("O", &on(&["a"], 8))).await.code, 0);
    assert!(format!("{:?}", replica.log.proposed().last()).contains("order: true"));
    let proposed = replica.log.proposed().len();
    assert_eq!(replica.ask(put_topic("Gone", &on(&["a"], 8))).await.code, 0);
    assert_ne!(replica.ask(put_topic("Gone", &on(&["a", "b"], 8))).await.code, 0);
    for wrong in ["[", "nonsense", &on(&["a"], 65_536), &on(&["a"], -1)] {
        assert_eq!(replica.ask(put_topic("Wrong", wrong)).await.code, 1, "{wrong}");
    }
    assert_eq!(replica.ask(put_topic(&"x".repeat(256), "{}")).await.code, 1);
    assert_eq!(replica.log.proposed().len(), proposed);
}

#[tokio::test]
async fn settings_are_shown_and_never_changed() {
    let replica = Replica::start_with(|config| {
        config.order_message_enable = true;
        config.remoting.advertise = Some("name-1:9876".into());
    })
    .await;
    let shown = replica.ask(request(319, &[])).await;
    assert_eq!(shown.code, 0);
    let lines: Vec<&str> = text(&shown).lines().collect();
    assert!(lines.is_sorted() && lines.iter().all(|line| line.contains('=')), "{lines:?}");
    assert!(lines.contains(&"orderMessageEnable=true") && lines.contains(&"listenPort=9876"));
    for secret in ["/", "token", "Home", "Path", "password"] {
        assert!(!text(&shown).contains(secret), "{lines:?}");
    }
    let change = request(318, &[]).with_body("orderMessageEnable=false\n");
    assert!(remark(replica.ask(change).await, 16).contains("cannot be changed over the wire"));
    assert_eq!(replica.ask(request(319, &[])).await.body, shown.body);
}
