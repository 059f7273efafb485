//! The consumers of `signpost-mq` with stock brokers, a stock name server and stock consumers.

mod six;

use std::collections::BTreeSet;

use signpost_mq::{Client, Message};
use signpost_remoting::RemotingCommand;
use signpost_remoting::request::UPDATE_BROKER_CONFIG;
use signpost_testkit::wait::until_within;

use crate::support::calls::{ask, client};
use crate::support::cluster::{Cluster, Settings};
use crate::support::consumers::members::Members;
use crate::support::consumers::program;
use crate::support::process::Process;
use crate::support::stock::broker::Broker;
use crate::support::stock::clients::{Clients, RECEIVED_WITHIN};
use crate::support::stock::servers::name_server;
use crate::support::stock::{self, Version};

/// One replica leaves the machine to the JVMs. The cluster suite has consumers on three.
async fn start_cluster() -> Option<Cluster> {
    stock::start_cluster(Settings::single()).await
}

/// A stock name server with its address, and a stock broker that registers there.
async fn all_stock(cluster: &mut Cluster, version: Version) -> (String, Process, Broker) {
    let (address, home) = (cluster.port(), cluster.directory("namesrv"));
    let name_server = name_server(version, address, &home, &[]).await;
    let broker = Broker::prepare(cluster, version, "broker-a", 0);
    let mut broker = broker.with_name_servers(address.to_string());
    broker.run().await;
    (address.to_string(), name_server, broker)
}

#[tokio::test]
async fn a_stock_name_server_and_broker_5_serve_the_program_and_a_group_with_stock_members() {
    let Some(mut cluster) = start_cluster().await else { return };
    let (names, _name_server, broker) = all_stock(&mut cluster, Version::Five).await;
    let mq = program::connect(&names).await;
    program::run(&mq, true).await;
    program::follows_a_reset(&mq, &broker.address.to_string()).await;

    let mut stock = Clients::start(Version::Five, &names, &cluster.directory("clients")).await;
    mixed_group(&mq, &mut stock, "mixed", false).await;
    mixed_group(&mq, &mut stock, "mixed-in-order", true).await;
    retries_at_a_read_only_broker(&mq, &broker).await;
}

/// Such a broker refuses to take messages back, but stores sends. It stays read-only.
async fn retries_at_a_read_only_broker(mq: &Client, broker: &Broker) {
    program::topic_with(mq, "drained", &["again"]).await;
    let mut consumer = program::member(mq, "drained", "drained").await;
    let first = program::next(&mut consumer).await;
    let read_only = RemotingCommand::request(UPDATE_BROKER_CONFIG).with_body("brokerPermission=4");
    assert_eq!(ask(&client(), broker.address, read_only).await.expect("an answer").code, 0);
    let id = first.id();
    first.retry_at_level(1);
    let again = program::next(&mut consumer).await;
    let seen = (again.id(), again.retries(), again.topic(), &*again.queue().topic);
    assert_eq!(seen, (id, 1, "drained", "%RETRY%drained"));
    again.ack();
}

#[tokio::test]
async fn a_stock_broker_4_on_the_name_cluster_serves_the_program() {
    let Some(mut cluster) = start_cluster().await else { return };
    let mut broker = Broker::prepare(&mut cluster, Version::Four, "broker-a", 0);
    broker.run().await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::run(&mq, false).await;
    program::follows_a_reset(&mq, &broker.address.to_string()).await;
    retries_at_a_read_only_broker(&mq, &broker).await;
}

#[tokio::test]
async fn a_stock_name_server_and_broker_4_serve_the_program() {
    let Some(mut cluster) = start_cluster().await else { return };
    let (names, _name_server, _broker) = all_stock(&mut cluster, Version::Four).await;
    program::run(&program::connect(&names).await, false).await;
}

/// Two of our members and a stock one share six queues, and each message comes once. Then the stock one stops.
async fn mixed_group(mq: &Client, stock: &mut Clients, name: &'static str, is_ordered: bool) {
    program::create(mq, name, 6, 1).await;
    let mut ours = Members::new(mq, name, name, is_ordered);
    ours.add().await;
    ours.add().await;
    let mode = if is_ordered { "orderly" } else { "concurrently" };
    stock.order(&["listen", name, name, "*", "16", mode]).await;
    ours.share(4).await;

    let producer = program::producer(mq);
    let send = async |numbers: std::ops::Range<usize>| {
        for number in numbers {
            producer.send(&Message::new(name, number.to_string())).await.expect("sent");
        }
    };
    let consumed = async |ours: &Members, stock: &Clients, count: usize| {
        until_within(RECEIVED_WITHIN * 2, "the group has consumed everything", || async {
            let theirs = stock.heard().of(name, name).into_iter().map(|one| one.body().to_owned());
            let all: Vec<_> =
                ours.processed().into_iter().map(|one| one.body).chain(theirs).collect();
            let (groups, _) = mq.consumer_groups(Some(name)).await.expect("a list");
            let lag = groups.first().map(|group| group.lag());
            match (BTreeSet::from_iter(&all).len(), lag) {
                (distinct, Some(0)) if distinct == count => Ok(all.len()),
                other => Err(other),
            }
        })
        .await
    };
    send(0..60).await;
    assert_eq!(consumed(&ours, stock, 60).await, 60);
    assert_eq!(stock.heard().of(name, name).len(), 20, "the stock member has two of six queues");

    stock.order(&["hush", name]).await;
    ours.stop_one().await;
    ours.share(6).await;
    send(60..90).await;
    assert_eq!(consumed(&ours, stock, 90).await, 90);
}
