//! One program that uses all of `signpost-mq`. It must have the same outcome with every broker and name service, so the
//! interop suite runs it too. It expects one broker.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use futures_util::future::OptionFuture;
use signpost_mq::{
    Client, Consumer, Delivery, Error, Message, Options, Producer, ProducerConfig, PullConsumer,
    StartFrom,
};
use signpost_remoting::{ExtFields, RemotingCommand, request};
use signpost_testkit::wait::{PATIENCE, until, until_seen};
use tokio::time::{sleep, timeout};

use crate::support::calls::client;

/// Options with deadlines for a busy machine.
pub(crate) fn patient() -> Options {
    Options { timeout: PATIENCE, route_poll: Duration::from_millis(500), ..Options::default() }
}

pub(crate) async fn connect(addresses: &str) -> Client {
    Client::connect(addresses, patient()).await.expect("the name service answers")
}

/// A producer that stores no message twice.
pub(crate) fn producer(mq: &Client) -> Producer {
    let config = ProducerConfig { send_timeout: PATIENCE, retries: 0, ..ProducerConfig::default() };
    // A stock broker that is slow to learn of a topic creates it by itself, with this many queues.
    let config = ProducerConfig { default_topic_queue_nums: 1, ..config };
    mq.producer_with(config).expect("a producer")
}

/// Creates a topic, and waits until it is routed on this many brokers.
pub(crate) async fn create(mq: &Client, topic: &str, queues: u32, brokers: usize) {
    until("the topic is created and routed", || async {
        mq.create_topic(topic, queues).await.map_err(|error| error.to_string())?;
        let routed = mq.queues(topic).await.map_err(|error| error.to_string())?.len();
        if routed == queues as usize * brokers { Ok(()) } else { Err(format!("{routed} queues")) }
    })
    .await;
}

/// A member of a group that takes all messages of a topic.
pub(crate) async fn member(mq: &Client, group: &str, topic: &str) -> Consumer {
    mq.consumer(group).subscribe(topic, "*").start().await.expect("started")
}

/// The stored progress of a group in the only queue of a topic.
async fn stored(mq: &Client, group: &str, topic: &str) -> Option<i64> {
    let (groups, errors) = mq.consumer_groups(Some(group)).await.expect("a list");
    assert!(errors.is_empty(), "{errors:?}");
    groups.first()?.queues.iter().find(|one| one.queue.topic == topic).map(|one| one.progress)
}

pub(crate) async fn next(consumer: &mut Consumer) -> Delivery {
    let next = timeout(PATIENCE * 2, consumer.recv()).await;
    next.unwrap_or_else(|_| panic!("no message: {consumer:?} has {:?}", consumer.queues()))
}

/// Acknowledges the next message, and returns its body.
async fn take(consumer: &mut Consumer) -> String {
    let delivery = next(consumer).await;
    let body = delivery.text().expect("text");
    delivery.ack();
    body
}

/// The next messages have these bodies, and are acknowledged.
pub(crate) async fn gets(consumer: &mut Consumer, bodies: &[&str]) {
    for body in bodies {
        assert_eq!(take(consumer).await, *body);
    }
}

/// A new topic with one queue and these messages.
pub(crate) async fn topic_with(mq: &Client, topic: &str, bodies: &[&'static str]) -> Producer {
    create(mq, topic, 1, 1).await;
    let producer = producer(mq);
    for body in bodies {
        producer.send(&Message::new(topic, *body)).await.expect("sent");
    }
    producer
}

/// `knows_new_groups`: the broker can say that a group has no progress. 4.9 answers 0 for young queues.
pub(crate) async fn run(mq: &Client, knows_new_groups: bool) {
    tokio::join!(
        tags_batches_and_compression(mq),
        progress_waits_for_the_oldest(mq),
        retries_and_dead_letters(mq),
        ordered_retries(mq),
        ordered_handover(mq),
        broadcasting(mq),
        pulling(mq),
        seeks_the_first_message_of_a_millisecond(mq),
        a_topic_created_again(mq),
        OptionFuture::from(knows_new_groups.then(|| starts(mq))),
    );
    let (groups, _) = mq.consumer_groups(None).await.expect("a list");
    let names: BTreeSet<&str> = groups.iter().map(|group| &*group.group).collect();
    assert!(names.contains("tags") && !names.contains("TOOLS_CONSUMER"), "{names:?}");

    assert!(mq.topics().await.expect("a list").contains(&"tagged".to_owned()));
    delete(mq, "tagged").await;
}

pub(crate) async fn delete(mq: &Client, topic: &str) {
    until("the topic is deleted", || async {
        // A registration that was under way may bring it back to a stock name server.
        mq.delete_topic(topic).await.map_err(|error| error.to_string())?;
        match mq.queues(topic).await {
            Err(Error::NoRoute(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

async fn tags_batches_and_compression(mq: &Client) {
    let producer = topic_with(mq, "tagged", &["no tag"]).await;
    let large = "large ".repeat(2000);
    let tagged = |tag: &str, body: &str| Message::new("tagged", body.to_owned()).with_tag(tag);
    // "BB" has the hash of "Aa", so the broker lets it through.
    let batch = [tagged("BB", "same hash"), tagged("C", "batched"), tagged("D", "other")];
    let first = tagged("Aa", &large).with_key("k").with_property("p", "v");
    let sent = producer.send(&first).await.expect("sent");
    producer.send_batch(&batch).await.expect("sent");
    producer.send(&tagged("C", "last")).await.expect("sent");

    let consumer = mq.consumer("tags").subscribe("tagged", "Aa || C").start().await;
    let mut consumer = consumer.expect("started");
    let got = next(&mut consumer).await;
    assert!(got.record().body.len() < large.len(), "it is stored compressed");
    assert_eq!((got.text().expect("text"), got.id()), (large, sent.message_id));
    let properties = (got.tag(), got.keys().next(), got.property("p"));
    assert_eq!(properties, (Some("Aa"), Some("k"), Some("v")));
    got.ack();
    gets(&mut consumer, &["batched", "last"]).await;
    let (groups, _) = mq.consumer_groups(Some("tags")).await.expect("a list");
    assert_eq!(groups[0].members[0].client_id, consumer.client_id());
    consumer.close().await.expect("closed");
    assert_eq!(stored(mq, "tags", "tagged").await, Some(6));
}

async fn progress_waits_for_the_oldest(mq: &Client) {
    topic_with(mq, "slow", &["0", "1", "2", "3", "4", "5", "6", "7"]).await;
    let builder = || mq.consumer("slow").subscribe("slow", "*").buffer(2, 1 << 20);
    let mut consumer = builder().handover_timeout(Duration::ZERO).start().await.expect("started");
    gets(&mut consumer, &["0"]).await;
    let stuck = next(&mut consumer).await;
    gets(&mut consumer, &["2", "3", "4"]).await;
    let more = timeout(Duration::from_millis(300), consumer.recv()).await;
    assert!(more.is_err(), "twice the buffer lies behind the oldest: {more:?}");
    consumer.close().await.expect("closed");
    stuck.release();
    assert_eq!(stored(mq, "slow", "slow").await, Some(1));
    let mut consumer = builder().start().await.expect("started");
    gets(&mut consumer, &["1", "2", "3", "4", "5", "6", "7"]).await;
}

async fn retries_and_dead_letters(mq: &Client) {
    // Brokers store whole milliseconds.
    let before = SystemTime::now() - Duration::from_millis(1);
    let producer = topic_with(mq, "failing", &["again", "hopeless"]).await;
    // A broker refuses the send-back of this message, because there is no room for the properties that it would add.
    let full = Message::new("failing", "full").with_property("fill", "x".repeat(32_600));
    producer.send(&full).await.expect("sent");
    let consumer = mq.consumer("retries").subscribe("failing", "*").max_retries(1).start().await;
    let mut consumer = consumer.expect("started");
    let (first, second) = (next(&mut consumer).await, next(&mut consumer).await);
    assert!((before..=SystemTime::now()).contains(&first.stored_at()), "{:?}", first.stored_at());
    let id = first.id();
    next(&mut consumer).await.dead_letter();
    first.retry_at_level(1);
    second.dead_letter();
    let again = next(&mut consumer).await;
    assert_eq!((again.id(), again.retries(), again.topic()), (id, 1, "failing"));
    assert_eq!(again.queue().topic, "%RETRY%retries");
    drop(again);
    consumer.close().await.expect("closed");
    assert_eq!(stored(mq, "retries", "failing").await, Some(3));
    assert_eq!(dead_letters(mq, "retries", 3).await, ["again", "full", "hopeless"]);
}

async fn dead_letters(mq: &Client, group: &str, count: usize) -> Vec<String> {
    let mut reader = member(mq, &format!("{group}-dead"), &format!("%DLQ%{group}")).await;
    let mut bodies = Vec::new();
    while bodies.len() < count {
        bodies.push(take(&mut reader).await);
    }
    bodies.sort();
    bodies
}

/// A message that fails holds up those behind it until it is a dead letter.
async fn ordered_retries(mq: &Client) {
    topic_with(mq, "steps", &["one", "poison", "two"]).await;
    let builder = mq.consumer("steps").subscribe("steps", "*").ordered().max_retries(2);
    let consumer = builder.retry_pause(Duration::from_millis(10)).start().await.expect("started");
    let (tell, seen) = tokio::sync::watch::channel(Vec::new());
    let mut told = seen.clone();
    let done = async { drop(told.wait_for(|seen| seen.len() == 5).await) };
    let running = consumer.run(8, done, move |message| {
        let body = message.text().expect("text");
        tell.send_modify(|seen| seen.push(format!("{body} {}", message.retries())));
        async move { if body == "poison" { Err("poison") } else { Ok(()) } }
    });
    timeout(PATIENCE * 2, running).await.expect("in time").expect("closed");
    assert_eq!(*seen.borrow(), ["one 0", "poison 0", "poison 1", "poison 2", "two 0"]);
    assert_eq!(stored(mq, "steps", "steps").await, Some(3));
    assert_eq!(dead_letters(mq, "steps", 1).await, ["poison"]);
}

/// A queue stays with its member for as long as the member works on a message, whatever the handover timeout is.
async fn ordered_handover(mq: &Client) {
    topic_with(mq, "handed", &["one", "two"]).await;
    let member = |id| {
        let builder = mq.consumer("handed").subscribe("handed", "*").ordered().client_id(id);
        builder.handover_timeout(Duration::ZERO).start()
    };
    let mut former = member("b").await.expect("started");
    let in_work = next(&mut former).await;
    // The only queue belongs to the lower id.
    let mut later = member("a").await.expect("started");
    let early = timeout(Duration::from_secs(1), later.recv()).await;
    assert!(early.is_err(), "{early:?}");
    in_work.ack();
    // Half of the time for which a lock that was not given back would hold.
    let second = timeout(PATIENCE, later.recv()).await.expect("the queue is handed over");
    assert_eq!(second.offset(), 1);
    second.ack();
}

async fn broadcasting(mq: &Client) {
    let producer = topic_with(mq, "news", &["old"]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let member = |file| mq.consumer("everyone").subscribe("news", "*").broadcast(file).start();
    let file = || Some(dir.path().join("progress.json"));
    let (mut one, mut other) = tokio::try_join!(member(file()), member(None)).expect("started");
    gets(&mut one, &["old"]).await;
    one.close().await.expect("closed");
    producer.send(&Message::new("news", "new")).await.expect("sent");
    gets(&mut member(file()).await.expect("started"), &["new"]).await;
    gets(&mut other, &["old", "new"]).await;
}

/// The members' buffers are full while the topic is replaced by a longer one, so no broker refuses their old offset.
async fn a_topic_created_again(mq: &Client) {
    topic_with(mq, "reborn", &["old", "older"]).await;
    let member = |group| mq.consumer(group).subscribe("reborn", "*").buffer(1, 1 << 20);
    let mut members = Vec::new();
    for builder in [member("reborn"), member("reborn-all").broadcast(None)] {
        let mut consumer = builder.start().await.expect("started");
        gets(&mut consumer, &["old"]).await;
        members.push((next(&mut consumer).await, consumer));
    }
    delete(mq, "reborn").await;
    let bodies = ["a", "b", "c", "d"];
    topic_with(mq, "reborn", &bodies).await;
    for (in_work, mut consumer) in members {
        in_work.ack();
        let mut missing = BTreeSet::from(bodies);
        while !missing.is_empty() {
            missing.remove(&*take(&mut consumer).await);
        }
    }
}

async fn polled(consumer: &mut PullConsumer, max: usize) -> Vec<String> {
    let messages = consumer.poll(max, PATIENCE).await;
    messages.iter().map(|message| message.text().expect("text")).collect()
}

async fn pulling(mq: &Client) {
    let producer = topic_with(mq, "pulled", &["a", "b"]).await;
    let time = between_messages().await;
    producer.send(&Message::new("pulled", "c")).await.expect("sent");
    let queue = mq.queues("pulled").await.expect("queues").remove(0);
    let start = async || {
        let mut consumer = mq.consumer("puller").start_pull().await.expect("started");
        consumer.assign([queue.clone()]).await.expect("assigned");
        consumer
    };
    let mut consumer = start().await;
    assert_eq!(polled(&mut consumer, 1).await, ["a"]);
    consumer.commit().await.expect("stored");
    assert_eq!(polled(&mut consumer, 1).await, ["b"]);

    let mut consumer = start().await;
    assert_eq!(polled(&mut consumer, 1).await, ["b"], "what was not committed comes again");
    // A stock broker puts a message into its queue a moment after it has answered the producer.
    assert_eq!(polled(&mut consumer, 9).await, ["c"]);
    consumer.seek(&queue, 0).await.expect("an offset of the queue");
    assert_eq!(polled(&mut consumer, 2).await, ["a", "b"]);
    assert_eq!(consumer.seek_to(&queue, StartFrom::Time(time)).await.expect("found"), 2);
    assert_eq!(polled(&mut consumer, 9).await, ["c"]);
    let later = StartFrom::Time(SystemTime::now() + PATIENCE);
    assert_eq!(consumer.seek_to(&queue, later).await.expect("found"), 3);
    let beyond = consumer.seek(&queue, 4).await.expect_err("beyond the end").to_string();
    assert!(beyond.contains("expected 0 to 3"), "{beyond}");
    let unknown = signpost_mq::MessageQueue { queue_id: 1, ..queue.clone() };
    std::assert_matches!(consumer.assign([unknown]).await, Err(Error::NoRoute(_)));
    consumer.assign([]).await.expect("assigned");
    assert_eq!((consumer.queues(), stored(mq, "puller", "pulled").await), (vec![], Some(1)));
}

/// A time that is later than all messages so far, and earlier than all that follow.
async fn between_messages() -> SystemTime {
    sleep(Duration::from_millis(20)).await;
    let time = SystemTime::now();
    sleep(Duration::from_millis(20)).await;
    time
}

async fn starts(mq: &Client) {
    let producer = topic_with(mq, "history", &["early"]).await;
    let time = between_messages().await;
    producer.send(&Message::new("history", "late")).await.expect("sent");
    let member = |group, from| mq.consumer(group).subscribe("history", "*").start_from(from);
    let mut all = member("all", StartFrom::First).start().await.expect("started");
    gets(&mut all, &["early", "late"]).await;
    let mut since = member("since", StartFrom::Time(time)).start().await.expect("started");
    gets(&mut since, &["late"]).await;

    let last = || member("last", StartFrom::Last).subscribe("future", "*").start();
    last().await.expect("started").close().await.expect("closed");
    producer.send(&Message::new("history", "meanwhile")).await.expect("sent");
    let mut last = last().await.expect("started");
    gets(&mut last, &["meanwhile"]).await;
    topic_with(mq, "future", &["first of a new topic"]).await;
    gets(&mut last, &["first of a new topic"]).await;
}

/// The messages of a batch have the same time, and a search of 4.9 ends at any of them.
async fn seeks_the_first_message_of_a_millisecond(mq: &Client) {
    let producer = topic_with(mq, "instant", &["early"]).await;
    between_messages().await;
    producer.send_batch(&vec![Message::new("instant", "same"); 9]).await.expect("sent");
    let queue = mq.queues("instant").await.expect("a route").remove(0);
    let mut consumer = mq.consumer("instant").start_pull().await.expect("started");
    consumer.assign([queue.clone()]).await.expect("assigned");
    consumer.seek_to(&queue, StartFrom::First).await.expect("found");
    let mut time = SystemTime::UNIX_EPOCH;
    for _ in 0..10 {
        time = consumer.poll(1, PATIENCE).await[0].stored_at();
    }
    assert_eq!(consumer.seek_to(&queue, StartFrom::Time(time)).await.expect("found"), 1);
}

/// An operator moves a running group back and forth, as `mqadmin resetOffsetByTime` does. `broker` speaks plain text.
pub(crate) async fn follows_a_reset(mq: &Client, broker: &str) {
    let reaches = async |group, offset| {
        let progress = async || stored(mq, group, "replayed").await.ok_or("none");
        until_seen("the progress is stored", progress, |at| *at == offset).await;
    };
    let reset = async |group: &str, time_ms: i64| {
        let ext = ExtFields::new().with("group", group).with("topic", "replayed");
        let ext = ext.with("timestamp", time_ms).with("isForce", true).with("queueId", -1);
        let reset = RemotingCommand::request(request::INVOKE_BROKER_TO_RESET_OFFSET).with_ext(ext);
        let answer = client().invoke(broker, reset, PATIENCE).await.expect("an answer");
        assert_eq!(answer.code, 0, "{answer:?}");
    };
    let producer = topic_with(mq, "replayed", &["a", "b"]).await;
    let mut consumer = member(mq, "replay", "replayed").await;
    gets(&mut consumer, &["a", "b"]).await;
    reaches("replay", 2).await;
    reset("replay", 1).await;
    // This ends the pull that a stock broker holds. The message may be delivered before the reset is known, too.
    producer.send(&Message::new("replayed", "c")).await.expect("sent");
    while take(&mut consumer).await != "a" {}
    gets(&mut consumer, &["b", "c"]).await;

    // This member pulls nothing more, because the message at which it is stuck fills its buffer.
    let stuck = mq.consumer("stuck").subscribe("replayed", "*").buffer(1, 1024);
    let mut stuck = stuck.start().await.expect("started");
    gets(&mut stuck, &["a"]).await;
    let _unfinished = next(&mut stuck).await;
    reaches("stuck", 1).await;
    reset("stuck", -1).await;
    producer.send(&Message::new("replayed", "d")).await.expect("sent");
    gets(&mut stuck, &["d"]).await;
}
