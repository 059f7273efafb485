//! A name server whose routes change, or that ends, while it is compared.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use signpost_remoting::{RemotingCommand, Reply, request, response};
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::PATIENCE;

use super::{migrate, patient};
use crate::support::brokers::register;
use crate::support::calls::client;
use crate::support::cluster::{Cluster, Settings};

const TOPICS: usize = 1000;

/// Its own answer to a request, given how many routes it was asked for before.
type Script = fn(&RemotingCommand, usize) -> Option<RemotingCommand>;

/// Checks against a server that answers what a replica answers, except where its script has another answer. Returns the
/// exit code, the report, and how many routes the server was asked for.
async fn check(cluster: &Cluster, script: Script) -> (i32, Value, usize) {
    let (replica, client) = (cluster.remoting(1).to_string(), client());
    let routes_asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&routes_asked);
    let (mirror, _port) = answer_with(move |_, asked| {
        let is_route = asked.code == request::GET_ROUTEINFO_BY_TOPIC;
        let before = counted.fetch_add(usize::from(is_route), Ordering::Relaxed);
        if let Some(answer) = script(&asked, before) {
            return Reply::Now(answer);
        }
        let (client, replica) = (client.clone(), replica.clone());
        Reply::later(async move { client.invoke(&replica, asked, PATIENCE).await.unwrap() })
    })
    .await;
    let (code, report) = migrate(cluster, &format!("check --from {mirror}")).await;
    (code, report, routes_asked.load(Ordering::Relaxed))
}

fn other_route() -> RemotingCommand {
    let route = r#"{"queueDatas":[{"brokerName":"a","perm":4}]}"#;
    RemotingCommand::response(response::SUCCESS).with_body(route)
}

#[tokio::test]
async fn only_lasting_differences_count_and_an_unfinished_comparison_fails() {
    let cluster = Cluster::start(Settings::single().option("lease-ttl", "1h")).await;
    let topics: Vec<String> = (0..TOPICS).map(|n| format!("t-{n}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    register(&cluster.client_with(patient()), "a", &topics, (1, 1)).await.unwrap();

    let passing = check(&cluster, |asked, before| {
        (asked.ext.contains("topic") && before < 100).then(other_route)
    });
    let lasting =
        check(&cluster, |asked, _| asked.ext.get("topic")?.ends_with('7').then(other_route));
    let ending = check(&cluster, |_, before| {
        (before >= 100).then(|| RemotingCommand::error(response::SYSTEM_ERROR, "going down"))
    });
    let unlisted = check(&cluster, |asked, _| {
        let is_list = asked.code == request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER;
        is_list.then(|| RemotingCommand::error(response::SYSTEM_ERROR, "disable"))
    });
    let (passing, lasting, ending, unlisted) = tokio::join!(passing, lasting, ending, unlisted);

    let (code, report, asked) = passing;
    assert_eq!((code, &report["differences"], asked), (0, &json!([]), TOPICS + 100), "{report}");

    let (code, report, _) = lasting;
    assert_eq!((code, &report["counts"]["route"]["blocking"]), (1, &json!(TOPICS / 10)));
    assert_eq!(report["differences"].as_array().unwrap().len(), 10);

    let (code, report, asked) = ending;
    assert!(code == 1 && report["servers"][0].to_string().contains("going down"), "{report}");
    assert!(asked < TOPICS, "it was asked {asked} times");

    let (code, report, _) = unlisted;
    assert!(code == 1 && report.to_string().contains("enableAllTopicList"), "{report}");
}
