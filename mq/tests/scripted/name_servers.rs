//! Stock name servers that are frozen, refuse, or lack a master.

use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_mq::{Client, Options};
use signpost_remoting::{RemotingCommand, Reply, response};
use signpost_testkit::logs::listen_at;
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::until_true;
use tokio::time::sleep;

use crate::script::answer;

#[tokio::test]
async fn a_consumer_starts_while_most_name_servers_are_frozen_or_refuse() {
    let no_topic = || Reply::Now(RemotingCommand::response(response::TOPIC_NOT_EXIST));
    let (live, _port) = answer_with(move |_, _| no_topic()).await;
    let (frozen, _port) = answer_with(|_, _| Reply::Nothing).await;
    let refusal = || sleep(Duration::from_millis(50)).map(|()| answer(response::SYSTEM_ERROR, 0));
    let (broken, _port) = answer_with(move |_, _| Reply::later(refusal())).await;
    let options = Options { timeout: Duration::from_secs(3), ..Options::default() };
    let mq = Client::connect(&format!("{frozen};{frozen};{live};{broken}"), options).await.unwrap();
    mq.consumer("g").subscribe("t", "*").start().await.expect("one server is enough");
}

#[tokio::test]
async fn an_outage_of_the_name_servers_is_warned_of() {
    let (log, _listening) = listen_at(tracing::Level::INFO);
    let (code, answered) = tokio::sync::watch::channel(response::TOPIC_NOT_EXIST);
    let (names, _port) = answer_with(move |_, _| Reply::Now(answer(*answered.borrow(), 0))).await;
    let mq = Client::connect(&names, Options::default()).await.unwrap();
    let _consumer = mq.consumer("g").subscribe("t", "*").start().await.unwrap();
    code.send_replace(response::SYSTEM_ERROR);
    until_true("a warning", || log.lines("routes cannot be read").len() == 1).await;
    code.send_replace(response::TOPIC_NOT_EXIST);
    until_true("its end", || log.lines("routes are read again").len() == 1).await;
}

#[tokio::test]
async fn no_broker_is_asked_to_delete_a_topic_while_one_of_its_masters_is_away() {
    let route = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"master.invalid:1"}},
        {"brokerName":"b","brokerAddrs":{"1":"slave.invalid:1"}}]}"#;
    let (names, _port) = answer_with(move |_, _| Reply::Now(answer(0, 0).with_body(route))).await;
    let mq = Client::connect(&names, Options::default()).await.unwrap();
    assert!(mq.delete_topic("t").await.unwrap_err().to_string().contains("broker b has no master"));
}
