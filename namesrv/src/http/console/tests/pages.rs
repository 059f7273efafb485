//! What pages show: in trouble, with odd names, and of a large cluster.

use std::time::Duration;

use super::*;
use crate::fake_log::Rounds;
use crate::routes::command::BrokerKey;

#[tokio::test(start_paused = true)]
async fn a_follower_shows_the_leaders_leases_and_compares_digests() {
    let ((scene, leaders_log, _leader), visitor) = (ConsoleScene::follower(), Browser::new());
    let register = |name| RouteCommand::Register(registration(name, 1, &["orders"]));
    leaders_log.apply(register("broker-a"));
    tokio::time::sleep(Duration::from_secs(30)).await;
    scene.log.apply(register("broker-a"));
    scene.get(&visitor, "/console/brokers").await.says(200, &["1 min 30 s / 2 min"]);
    let first = scene.get(&visitor, "/").await;
    first.says(200, &["Needs attention", "Replica 3 does not answer", "2 of 3", " equal"]);
    leaders_log.apply(register("broker-b"));
    scene.get(&visitor, "/").await.says(200, &["not compared"]);
    scene.log.apply(register("broker-c"));
    scene.get(&visitor, "/").await.says(200, &["differs", "Replica 2 has other tables"]);
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_pages_show_what_the_replica_knows_and_say_so() {
    let (scene, visitor) = (ConsoleScene::new().await, Browser::new());
    scene.log.set_rounds(Rounds::Hold);
    scene.get(&visitor, "/console/topics").await.says(200, &["No quorum has confirmed", "orders"]);
    scene.log.set_status(|status| status.leader = None);
    scene.get(&visitor, "/").await.says(200, &["No leader"]);
    scene.get(&visitor, "/console/alarms").await.says(200, &["its alarms cannot be shown"]);
    let page = scene.get(&visitor, "/console/brokers").await;
    page.says(200, &["broker-a", "time left unknown"]);
    scene.log.set_status(|status| status.initialized = false);
    scene.get(&visitor, "/").await.says(200, &["has no data yet"]);
    scene.get(&visitor, "/console/topics").await.says(503, &["be shown", "has not received"]);
}

#[tokio::test(start_paused = true)]
async fn brokers_are_not_asked_where_they_may_not_be_called() {
    let scene = ConsoleScene::new().await;
    scene.log.set_status(|status| {
        status.members.iter_mut().for_each(|of| of.peer = "127.0.0.1:1".into())
    });
    let port = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    port.set_nonblocking(true).expect("a socket");
    let address = port.local_addr().expect("bound").to_string();
    scene.register(Register { address, ..registration("claims", 1, &["orders"]) });
    let page = scene.get(&Browser::new(), "/console/consumers").await;
    page.says(200, &["claims: replicas may not call", "broker-a:10911 has a host name"]);
    port.accept().expect_err("nobody has dialled it");
}

/// All pages and previews that have to do with this broker and this topic.
fn addresses(broker: &str, topic: &str) -> Vec<String> {
    let both =
        [("topic", topic), ("broker", broker), ("q", broker), ("next", broker), ("reason", broker)];
    let more = [("for", "1h"), ("preview", "1"), ("kind", NAME_IN_TWO_CLUSTERS), ("replica", "2")];
    let all = page_paths().chain(actions().map(|(action, _)| action.path())).chain([LOGIN]);
    let mut addresses: Vec<_> = all.map(|path| url(path, &[&both[..], &more].concat())).collect();
    addresses.extend(page_paths().map(|path| url(path, &[("topic", topic)])));
    addresses.extend(page_paths().map(str::to_owned));
    addresses.push(url(PutTopic.path(), &[("topic", "new"), ("preview", "1")]));
    addresses
}

/// A broker that has this text wherever a registration can have one.
fn named(text: &str, topics: &[&str]) -> Register {
    let key = BrokerKey { cluster: text.into(), ..master(text) };
    Register { key, address: text.into(), ..registration(text, 1, topics) }
}

#[tokio::test(start_paused = true)]
async fn names_full_of_markup_stay_text() {
    let scene = ConsoleScene::new().await;
    let (broker, topic) = (r#""><xss onload=x>'&amp;"#, r#"</title></textarea>"><xss>+ ü/../?#"#);
    scene.register(named(broker, &[topic]));
    scene.service.alarms.raise(NAME_IN_TWO_CLUSTERS, broker.into());
    let admin = scene.log_in(TOKEN).await;
    let drain = [("broker", broker), ("for", "1h"), ("reason", topic), ("force", "on")];
    let preview = scene.preview(&admin, Drain, &drain).await;
    assert_eq!(scene.confirm(&admin, Drain, &preview).await.status, 303);
    let mut shown = 0;
    for address in addresses(broker, topic) {
        let page = scene.get(&admin, &address).await.text;
        assert!(!page.contains("<xss") && !page.contains("\">&lt;xss"), "{address}: {page}");
        shown += usize::from(page.contains("&quot;&gt;&lt;xss"));
    }
    assert!(shown >= 25, "only {shown} pages show the names");
    let preview = scene.preview(&admin, DeleteTopic, &[("topic", topic)]).await;
    assert_eq!(scene.confirm(&admin, DeleteTopic, &preview).await.status, 303);
    assert!(scene.service.reads().view_unchecked().tables.topic(topic).is_none());
}

async fn assert_no_page_is_large(scene: &ConsoleScene, broker: &str, topic: &str) {
    let admin = scene.log_in(TOKEN).await;
    for address in addresses(broker, topic) {
        let bytes = scene.get(&admin, &address).await.text.len();
        assert!(bytes < 1 << 20, "{address} has {bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hundred_thousand_topics_on_a_thousand_brokers_are_paged_and_found() {
    let (scene, visitor) = (ConsoleScene::new().await, Browser::new());
    for broker in 0..1_000 {
        let topics: Vec<_> = (0..100).map(|n| format!("topic-{:05}", broker * 100 + n)).collect();
        let topics: Vec<&str> = topics.iter().map(String::as_str).chain(["everywhere"]).collect();
        scene.register(registration(&format!("b-{broker:03}"), 1, &topics));
    }
    assert_no_page_is_large(&scene, "b-007", "everywhere").await;
    for (address, expected) in [
        ("/", ["1,002brokers", "100,002topics"]),
        ("/console/topics", ["1 to 50 of 100,002 topics", "b-002 and 997 more"]),
        ("/console/topics?page=2", ["51 to 100 of", "topic-00097"]),
        ("/console/topics?page=99999", ["100,001 to 100,002 of", "topic-99999"]),
        ("/console/topics?q=PIC-777&page=2", ["51 to 100 of 100 topics", "topic-77799"]),
        ("/console/topics?broker=b-007", ["of 101 topics", "topic-00700"]),
        ("/console/topic?topic=everywhere&page=20", ["951 to 1,000 of 1,000 brokers", "b-999"]),
        ("/console/brokers?q=b-99", ["10 brokers", "b-999:10911"]),
        ("/console/consumers", ["those of 20 brokers only", "of 1,002 brokers"]),
    ] {
        scene.get(&visitor, address).await.says(200, &expected);
    }
    let found = scene.get(&visitor, "/console/topics?q=pic-777").await.text;
    assert!(found.contains(r#"href="/console/topics?q=pic-777&amp;page=2""#));
}

#[tokio::test(start_paused = true)]
async fn the_longest_names_that_grow_most_by_escaping_fit_too() {
    let scene = ConsoleScene::new().await;
    let long = |n: usize| format!("{}{n:04}", "\"".repeat(508));
    let topics: Vec<_> = (1_000..1_060).map(long).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    let (operator, due) = (scene.service.by_operator(), scene.service.deadline());
    for broker in (0..60).map(long) {
        scene.register(named(&broker, &topics));
        let drain = Some((60_000, format!("{}!", &broker[1..])));
        operator.set_drain(broker, drain, true, due).await.expect("drained");
    }
    assert_no_page_is_large(&scene, &long(0), topics[0]).await;
    scene.get(&Browser::new(), "/console/brokers?page=2").await.says(200, &["0059!"]);
}

#[tokio::test(start_paused = true)]
async fn broker_groups_show_their_members_and_who_is_alive() {
    let (scene, visitor) = (ConsoleScene::new().await, Browser::new());
    scene.log.add_pair(&scene.service, "<pair>", true);
    let page = scene.get(&visitor, "/console/brokers").await;
    page.says(200, &["Broker groups", "2 copies", "in sync", "epoch 1 at index"]);
    assert!(!page.text.contains("<pair>") && !page.text.contains("no heartbeats"), "{}", page.text);
    scene.log.add_pair(&scene.service, "gone", false);
    scene.get(&visitor, "/console/brokers?q=gone").await.says(200, &["no heartbeats"]);
    for name in (100..=150).map(|n| format!("a{n}")) {
        scene.log.add_pair(&scene.service, &name, true);
        scene.register(Register { key: BrokerKey { id: 2, ..master(&name) }, ..named(&name, &[]) });
    }
    scene.get(&visitor, "/console/brokers?page=2").await.says(200, &["a150-1:", "gone-1:"]);
    scene.get(&visitor, "/console/brokers?q=C").await.says(200, &["a100-1:"]);
}
