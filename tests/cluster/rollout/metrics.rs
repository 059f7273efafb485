//! Alert rules, dashboard and documentation name the metrics that replicas and brokers serve.

use std::collections::BTreeSet;

use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat};
use signpost_remoting::{RemotingCommand, request};
use signpost_testkit::requests::command;

use super::read;
use crate::support::calls::{client, messages, offset_request};
use crate::support::cluster::{Cluster, Settings};
use crate::support::group::insist;
use crate::support::http;
use crate::support::patient::{until, until_seen};
use crate::support::scripted::ScriptedBroker;

#[tokio::test]
async fn what_is_named_is_served_and_what_is_served_is_documented() {
    let served = served().await;
    let series = names(served.lines().filter(|line| !line.starts_with('#')));
    for file in ["deploy/monitoring/alerts.yml", "deploy/monitoring/dashboard.json"] {
        let named = names(read(file).lines());
        assert!(named.len() > 10, "{file} names only {named:?}");
        let unknown: Vec<_> = named.difference(&series).collect();
        assert!(unknown.is_empty(), "{file} names what nobody serves: {unknown:?}");
    }

    // The documentation names a histogram without the endings of its series.
    let types = served.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let ending = |kind: &str| if kind == "counter" { "_total" } else { "" };
    let metrics = BTreeSet::from_iter(types.map(|(name, kind)| format!("{name}{}", ending(kind))));
    let documented = names(read("docs/METRICS.md").lines());
    let unknown: Vec<_> = documented.difference(&metrics).collect();
    assert!(unknown.is_empty(), "docs/METRICS.md names what nobody serves: {unknown:?}");
    let missing: Vec<_> = metrics.difference(&documented).collect();
    assert!(missing.is_empty(), "docs/METRICS.md lacks {missing:?}");

    // A rule that asks for a misspelt kind of alarm would never fire.
    for kind in read("deploy/monitoring/alerts.yml").split("kind=\"").skip(1) {
        let kind = kind.split('"').next().unwrap_or_default();
        assert!(served.contains(&format!("signpost_alarm{{kind=\"{kind}\"}}")), "{kind}");
    }
}

/// The words in these lines that look like names of our metrics.
fn names<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let words = lines.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let is_ours = |word: &&str| word.starts_with("signpost_") || word.starts_with("rocketmq_");
    words.filter(is_ours).map(str::to_owned).collect()
}

/// The metrics of a replica and a broker. A metric with labels appears only after its first event, so this function
/// causes each kind of event once.
async fn served() -> String {
    let mut cluster = Cluster::start(Settings::calm()).await;
    let metrics = cluster.port();
    let (_a, broker) = cluster.broker_with("a", &[("metrics-listen", &metrics.to_string())]).await;
    let produce = async || cluster.signpost("produce orders --count 16").await.result();
    until("messages are sent", produce).await;

    let client = client();
    for queue in 0..4 {
        until("messages are read", || messages(&client, broker, "orders", queue)).await;
    }
    let stock = ScriptedBroker::start("stock", &[]).await;
    insist(&client, cluster.remoting(1), stock.described(0).registration()).await;
    let group = ConsumerData { group_name: "g".to_owned(), ..ConsumerData::default() };
    let heartbeat =
        Heartbeat { client_id: "c".to_owned(), consumer_data_set: vec![group], ..<_>::default() };
    let dead_letter = [("group", "g"), ("offset", "0"), ("delayLevel", "-1")];
    for asked in [
        RemotingCommand::request(request::HEART_BEAT).with_body(heartbeat.to_json()),
        offset_request(request::UPDATE_CONSUMER_OFFSET, "g", "orders", "0"),
        command(request::CONSUMER_SEND_MSG_BACK, &dead_letter),
    ] {
        insist(&client, broker, asked).await;
    }
    let scrape = async || Ok::<_, ()>(cluster.get(1, "/metrics").await.ok().text());
    let has_asked = |text: &String| text.contains("signpost_peer_round_trip_seconds{");
    let of_replica = until_seen("the replica has asked the others", scrape, has_asked).await;
    of_replica + &http::get(metrics, "/metrics").await.expect("an answer").ok().text()
}
