//! Concurrent and ordered groups, while members, brokers and the name leader come and go.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_client::RouteTable;
use signpost_mq::{Client, Message, MessageQueue, QueueStatus, StartFrom};
use signpost_testkit::wait::{PATIENCE, until, until_true, until_within};
use tokio::time::{sleep, timeout};

use super::settings;
use crate::support::cluster::Cluster;
use crate::support::consumers::members::{Members, Processed};
use crate::support::consumers::program;
use crate::support::process::{Process, copy_directory};

const TOPIC: &str = "orders";
const QUEUES: usize = 6;

/// Sends messages while something else happens.
struct SendLoad {
    mq: Client,
    /// The bodies that brokers have acknowledged.
    sent: RefCell<BTreeSet<String>>,
    tried: Cell<usize>,
}

impl SendLoad {
    /// Sends while `work` runs, and then until 30 more are acknowledged.
    async fn during(&self, work: impl Future<Output = ()>) {
        let (producer, is_done) = (program::producer(&self.mq), Cell::new(false));
        let sending = async {
            let mut left = 30;
            while left > 0 {
                let body = self.tried.replace(self.tried.get() + 1).to_string();
                if producer.send(&Message::new(TOPIC, body.clone())).await.is_ok() {
                    self.sent.borrow_mut().insert(body);
                    left -= usize::from(is_done.get());
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let working = work.map(|()| is_done.set(true));
        let both = timeout(PATIENCE * 6, async { tokio::join!(sending, working) });
        both.await.expect("sends succeed again");
    }

    /// Waits until a group has processed everything, and has stored that. Returns how often it has processed a message
    /// again. Each poll also checks that the stored progress has not passed an unprocessed message.
    async fn is_consumed(&self, group: &str, processed: impl Fn() -> Vec<Processed>) -> usize {
        until_within(PATIENCE * 2, "the group has consumed everything", || async {
            let lag = self.nothing_is_skipped(group, &processed).await?;
            let all = processed();
            let bodies: BTreeSet<String> = all.iter().map(|one| one.body.clone()).collect();
            match (self.sent.borrow().difference(&bodies).count(), lag) {
                (0, 0) => Ok(all.len() - bodies.len()),
                (missing, lag) => Err(format!("{missing} are missing, the lag is {lag}")),
            }
        })
        .await
    }

    /// Returns the group's lag.
    async fn nothing_is_skipped(
        &self,
        group: &str,
        processed: &impl Fn() -> Vec<Processed>,
    ) -> Result<u64, String> {
        let listed = self.mq.consumer_groups(Some(group)).await;
        let (groups, errors) = listed.map_err(|error| error.to_string())?;
        let places = processed().into_iter().map(|one| (one.broker, one.queue_id, one.offset));
        let places: BTreeSet<_> = places.collect();
        let queues = groups.iter().flat_map(|group| &group.queues);
        let queues: Vec<_> = queues.filter(|one| one.queue.topic == TOPIC).collect();
        for one in &queues {
            let place = |offset| (one.queue.broker_name.clone(), one.queue.queue_id, offset);
            let skipped = (0..one.progress).find(|offset| !places.contains(&place(*offset)));
            assert_eq!(skipped, None, "{group} has skipped a message: {one:?}");
        }
        match queues.len() {
            QUEUES => Ok(queues.iter().map(|one| one.lag()).sum()),
            known => Err(format!("{known} queues: {errors:?}")),
        }
    }
}

/// Asserts that no message was processed before its predecessor in the queue.
fn is_in_order(processed: &[Processed]) {
    let mut next = BTreeMap::new();
    for one in processed {
        let next = next.entry((&one.broker, one.queue_id)).or_insert(0);
        assert!(one.offset <= *next, "{one:?} has overtaken offset {next}");
        *next = (one.offset + 1).max(*next);
    }
}

/// What a `signpost consume -o json` has written.
fn written(process: &Process) -> Vec<Processed> {
    process.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[tokio::test]
async fn groups_lose_nothing_whoever_comes_stops_or_is_killed() {
    let (mut cluster, _broker_a) = Cluster::with_broker(settings()).await;
    let (mut broker_b, address) = cluster.broker_with("broker-b", &[]).await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::create(&mq, TOPIC, 3, 2).await;
    let load = SendLoad { mq: mq.clone(), sent: RefCell::default(), tried: Cell::new(0) };
    let mut any = Members::new(&mq, "concurrent", TOPIC, false);
    let mut ordered = Members::new(&mq, "ordered", TOPIC, true);

    // While the group stays as it is, each message comes once.
    for _ in 0..3 {
        tokio::join!(any.add(), ordered.add());
    }
    tokio::join!(any.share(QUEUES), ordered.share(QUEUES));
    load.during(async {}).await;
    assert_eq!(load.is_consumed(any.group, || any.processed()).await, 0);

    // In the ordered group, which locks its queues, each message comes once even while members stop and start.
    load.during(async {
        for members in [&mut any, &mut ordered] {
            members.stop_one().await;
            members.share(QUEUES).await;
            members.add().await;
            members.share(QUEUES).await;
        }
    })
    .await;
    assert_eq!(load.is_consumed(ordered.group, || ordered.processed()).await, 0);

    // A member in a process of its own is frozen, and then killed.
    let options = "--follow -o json --log off --timeout 30s";
    let line = format!("consume {TOPIC} --group {} {options}", any.group);
    let mut member = cluster.spawn("member", &line);
    load.during(async {
        until("it consumes", || async { written(&member).pop().ok_or("nothing") }).await;
        member.pause().await;
    })
    .await;
    load.during(async {
        member.kill();
        any.share(QUEUES).await;
    })
    .await;
    let of_any = || [any.processed(), written(&member)].concat();

    let (leader, _) = cluster.leader().await;
    load.during(async {
        cluster.kill(leader);
        broker_b.kill();
        // The call fails, because one broker is down. Only its assertion that nothing was skipped matters.
        let _ = load.nothing_is_skipped(any.group, &of_any).await;
        broker_b = cluster.start_broker("broker-b", address, &[]);
        let has_all = || load.nothing_is_skipped(any.group, &of_any);
        until_within(PATIENCE * 2, "the broker is back", has_all).await;
    })
    .await;
    load.is_consumed(any.group, of_any).await;
    load.is_consumed(ordered.group, || ordered.processed()).await;
    is_in_order(&ordered.processed());
}

/// Starts the broker at a new address with the data directory of this name, and sends it these messages.
async fn new_master(cluster: &mut Cluster, data: &str, bodies: &[&'static str]) -> Process {
    let (address, dir) = (cluster.port(), cluster.path(data).display().to_string());
    let takeover = ["env", "SIGNPOST_TAKEOVER=true"].map(str::to_owned);
    let broker = cluster.start_broker_by(&takeover, "broker-a", address, &[("data-dir", &dir)]);
    cluster.registered_at("broker-a", address).await;
    let mq = &program::connect(&cluster.namesrv()).await;
    program::create(mq, TOPIC, 1, 1).await;
    let (producer, address) = (program::producer(mq), address.to_string());
    let is_routed = |table: &RouteTable| {
        let routes = table.routes.values().flatten();
        routes.flat_map(|route| &route.broker_datas).any(|one| one.master() == Some(&address))
    };
    until("the producer knows the master", || async {
        producer.queues(TOPIC).await.map_err(|cause| cause.to_string())?;
        is_routed(&producer.routes().borrow()).ok_or("another one".to_owned())
    })
    .await;
    for body in bodies {
        producer.send(&Message::new(TOPIC, *body)).await.expect("sent");
    }
    broker
}

/// A frozen master is replaced by a broker at another address that lacks the end of its log, as a slave may.
#[tokio::test]
async fn members_go_back_to_where_the_new_master_has_other_messages() {
    let mut cluster = Cluster::start(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    new_master(&mut cluster, "master", &["both 0", "both 1"]).await.stop().await;
    copy_directory(&cluster.path("master"), &cluster.path("slave"));

    let mut broker = new_master(&mut cluster, "master", &["lost 2", "lost 3"]).await;
    let member = |group| mq.consumer(group).subscribe(TOPIC, "*");
    let mut waiting = member("waiting").leave_retries().start().await.expect("started");
    program::gets(&mut waiting, &["both 0", "both 1"]).await;
    let lost = program::next(&mut waiting).await;
    program::gets(&mut waiting, &["lost 3"]).await;
    // The buffers of these consumers are full, so they next pull when the new log is already longer than the old one.
    let mut full = Vec::new();
    for builder in [member("concurrent"), member("ordered").ordered()] {
        let mut consumer = builder.buffer(1, 1 << 20).start().await.expect("started");
        program::gets(&mut consumer, &["both 0", "both 1", "lost 2"]).await;
        full.push((program::next(&mut consumer).await, consumer));
    }
    // This consumer's buffer is full too, so its commit, not a pull, finds that the new master has other messages.
    let mut puller = member("pull").buffer(1, 1 << 20).start_pull().await.expect("started");
    puller.assign(mq.queues(TOPIC).await.expect("queues")).await.expect("assigned");
    for offset in 0..3 {
        assert_eq!(puller.poll(1, PATIENCE).await[0].offset(), offset);
    }
    puller.commit().await.expect("stored");
    broker.pause().await;

    let new = ["new 2", "new 3", "new 4"];
    let _broker = new_master(&mut cluster, "slave", &new).await;
    // Its pull at the frozen master would time out much later.
    timeout(PATIENCE, program::gets(&mut waiting, &new)).await.expect("it turns to the new master");
    lost.dead_letter();
    waiting.close().await.expect("closed");
    for (in_work, mut consumer) in full {
        in_work.ack();
        program::gets(&mut consumer, &new).await;
    }
    // The new master has a progress that is too high, as if it had copied that from the former one.
    let mut copied =
        member("pull").start_from(StartFrom::Last).start_pull().await.expect("started");
    copied.assign(mq.queues(TOPIC).await.expect("queues")).await.expect("assigned");
    copied.commit().await.expect("stored");
    puller.commit().await.expect("stored");
    program::gets(&mut program::member(&mq, "pull", TOPIC).await, &new).await;
    mq.queues("%DLQ%waiting").await.expect_err("the message at its log offset is no dead letter");
}

/// With the HTTP API the queue leaves the routes, and is given up. With a `namesrvAddr` it stays, without its lock.
#[tokio::test]
async fn close_fails_if_an_ordered_member_could_not_store_its_progress() {
    let (cluster, mut broker) = Cluster::with_broker(settings()).await;
    let http = program::connect(&cluster.namesrv()).await;
    let polling = program::connect(&cluster.namesrv_addr()).await;
    program::topic_with(&http, TOPIC, &["one"]).await;
    let mut members = Vec::new();
    for (group, mq) in [("unrouted", &http), ("unlocked", &polling), ("idle", &polling)] {
        let builder = mq.consumer(group).subscribe(TOPIC, "*").ordered().leave_retries();
        let mut member = builder.commit_interval(PATIENCE * 100).start().await.expect("started");
        let delivery = program::next(&mut member).await;
        match group {
            "idle" => delivery.release(),
            _ => delivery.ack(),
        }
        members.push((group, member));
    }
    broker.kill();
    for (group, member) in members {
        let is_lost = |held: &QueueStatus| held.progress.is_none() && group != "unrouted";
        until_true(group, || member.queues().iter().all(is_lost)).await;
        assert_eq!(member.close().await.is_ok(), group == "idle", "{group}");
    }
}

#[tokio::test]
async fn topics_that_are_not_assigned_do_not_count_against_the_limit() {
    let cluster = Cluster::start(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    mq.create_topic("t0", 1).await.expect_err("no broker could hold it");
    let mut consumer = mq.consumer("g").start_pull().await.expect("started");
    let queue = |n| MessageQueue { topic: format!("t{n}"), broker_name: "b".into(), queue_id: 0 };
    for topics in [0..600, 600..1200] {
        let error = consumer.assign(topics.map(queue)).await.expect_err("they do not exist");
        assert!(error.to_string().contains("no readable queue"), "{error}");
    }
}
