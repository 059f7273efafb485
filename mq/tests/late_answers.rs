//! Name servers and brokers that answer late, or never.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use signpost_mq::{Client, Options, PullConsumer};
use signpost_remoting::message::StoredMessage;
use signpost_remoting::pull::PullResponse;
use signpost_remoting::{RemotingCommand, Reply, request, response};
use signpost_testkit::name_cluster::FakeCluster;
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::PATIENCE;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// An answer to a pull or to a question for an offset, about a queue whose last message has offset 0.
fn answer(code: i32, offset: i64) -> RemotingCommand {
    let pull = PullResponse { next_begin_offset: offset, max_offset: 1, ..Default::default() };
    RemotingCommand::response(code).with_ext(pull.to_ext().with("offset", offset))
}

async fn consumer_at(address: &str) -> PullConsumer {
    let names = FakeCluster::new(1);
    names.put_route("t", &[("a", address)]);
    let names = names.client(Default::default()).with_timeout(PATIENCE);
    let mq = Client::of_cluster(names, Default::default(), None);
    let mut consumer = mq.consumer("g").start_pull().await.unwrap();
    consumer.assign(mq.queues("t").await.unwrap().pop()).await.unwrap();
    consumer
}

#[tokio::test]
async fn a_consumer_starts_while_most_name_servers_are_frozen() {
    let no_topic = || Reply::Now(RemotingCommand::response(response::TOPIC_NOT_EXIST));
    let (live, _port) = answer_with(move |_, _| no_topic()).await;
    let (frozen, _port) = answer_with(|_, _| Reply::Nothing).await;
    let options = Options { timeout: Duration::from_secs(3), ..Options::default() };
    let mq = Client::connect(&format!("{frozen};{frozen};{live}"), options).await.unwrap();
    mq.consumer("g").subscribe("t", "*").start().await.expect("one server is enough");
}

/// The queue has one message. The broker resets the offset to 0 while it holds the commit's check.
#[tokio::test]
async fn a_commit_does_not_undo_a_rewind_that_happens_during_its_check() {
    let [checking, rewound] = [(); 2].map(|()| CancellationToken::new());
    let (store, stored) = std::sync::mpsc::channel();
    let mut record = BytesMut::new();
    StoredMessage::default().encode_into(&mut record).unwrap();
    let after = |event: &CancellationToken, answer: RemotingCommand| {
        Reply::later(event.clone().cancelled_owned().map(|()| answer))
    };
    let (address, _port) = answer_with(move |_, asked| match asked.code {
        request::QUERY_CONSUMER_OFFSET => Reply::Now(answer(response::SUCCESS, 0)),
        request::SEARCH_OFFSET_BY_TIMESTAMP if !checking.is_cancelled() => {
            checking.cancel();
            after(&rewound, answer(response::SUCCESS, 1))
        }
        request::PULL_MESSAGE if asked.ext.get("queueOffset") == Some("1") => {
            after(&checking, answer(response::PULL_OFFSET_MOVED, 0))
        }
        request::PULL_MESSAGE if checking.is_cancelled() => {
            rewound.cancel();
            Reply::Nothing
        }
        request::UPDATE_CONSUMER_OFFSET => {
            store.send(asked.ext).unwrap();
            Reply::Now(RemotingCommand::response(response::SUCCESS))
        }
        _ => Reply::Now(answer(response::SUCCESS, 1).with_body(record.clone())),
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    assert_eq!(consumer.poll(1, PATIENCE).await.len(), 1);
    consumer.commit().await.unwrap();
    assert_eq!(stored.try_recv().unwrap().get("commitOffset"), Some("0"));
}

/// The topic is created again, and gets a message, while the consumer waits at offset 1.
#[tokio::test]
async fn replaced_messages_are_noticed_in_a_queue_whose_messages_have_all_expired() {
    let created = CancellationToken::new();
    let (is_waiting, (store, stored)) = (created.clone(), std::sync::mpsc::channel());
    let (address, _port) = answer_with(move |_, asked| {
        store.send(asked.ext.get("commitOffset").map(|to| (asked.code, to.to_owned()))).ok();
        let first = i64::from(!created.is_cancelled());
        let ext = answer(response::SUCCESS, first).ext.with("minOffset", first);
        if asked.ext.get("queueOffset") == Some("1") {
            created.cancel();
            return Reply::Nothing;
        }
        Reply::Now(RemotingCommand::response(response::SUCCESS).with_ext(ext))
    })
    .await;
    let mut consumer = consumer_at(&address).await;
    timeout(PATIENCE, is_waiting.cancelled()).await.unwrap();
    consumer.commit().await.unwrap();
    assert!(
        stored.try_iter().any(|one| one == Some((request::UPDATE_CONSUMER_OFFSET, "0".into())))
    );
}
