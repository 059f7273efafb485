//! How requests to brokers are signed, and how long they wait.

use std::sync::Arc;
use std::time::Duration;

use signpost_mq::{Client, StartFrom};
use signpost_remoting::{RemotingCommand, Reply, request, response};
use signpost_testkit::name_cluster::FakeCluster;
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::time::{sleep, timeout};

use crate::script::{answer, message, success};

/// The pull of the message before the offset takes twice the timeout, as behind other answers on a slow link.
#[tokio::test]
async fn a_request_waits_for_as_long_as_answers_keep_arriving() {
    let (tell, mut pulls) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) =
        answer_with(move |connection, asked| match asked.ext.get("queueOffset") {
            Some("0") => {
                let connection = connection.clone();
                Reply::later(async move {
                    for _ in 0..20 {
                        connection
                            .try_notify(RemotingCommand::request(-1).with_body(vec![0; 64 << 10]));
                        sleep(Duration::from_millis(50)).await;
                    }
                    message(0, 0)
                })
            }
            Some(at) => tell.send(at.to_owned()).map_or(Reply::Nothing, |()| Reply::Nothing),
            None => Reply::Now(answer(response::SUCCESS, 1)),
        })
        .await;
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", &address)]);
    let names = names.client(Default::default()).with_timeout(Duration::from_millis(500));
    let mq = Client::of_cluster(names, Default::default(), None);
    let builder = || mq.consumer("g").subscribe("t", "*").broadcast(None);
    let _consumer = until("it starts", || builder().start_from(StartFrom::Last).start()).await;
    assert_eq!(timeout(PATIENCE, pulls.recv()).await, Ok(Some("1".to_owned())));
}

#[tokio::test]
async fn producers_and_consumers_sign_their_requests_to_brokers() {
    let key = Arc::new(signpost_mq::SigningKey::new("access", "secret"));
    let (tell, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let (address, _port) = answer_with(move |_, asked| {
        tell.send(asked).map_or(Reply::Nothing, |()| Reply::Now(success(0)))
    })
    .await;
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", &address)]);
    let names = names.client(Default::default()).with_timeout(PATIENCE);
    let mq = Client::of_cluster(names, Default::default(), Some(key.clone()));
    let _consumer = mq.consumer("g").subscribe("t", "*").client_id("c").start().await.unwrap();
    let producer = mq.producer().unwrap();
    producer.send_oneway(&signpost_mq::Message::new("t", "body")).await.unwrap();
    let mut awaited = vec![request::HEART_BEAT, request::SEND_MESSAGE_V2];
    while !awaited.is_empty() {
        let asked = timeout(PATIENCE, requests.recv()).await.unwrap().unwrap();
        assert!(key.has_signed(&asked), "{asked:?}");
        awaited.retain(|code| *code != asked.code);
    }
}
