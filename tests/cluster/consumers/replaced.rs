//! A frozen master is replaced by a broker at another address that lacks the end of its log, as a slave may.

use std::process::Command;

use signpost_client::RouteTable;
use signpost_mq::Message;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::time::timeout;

use super::settings;
use crate::support::cluster::Cluster;
use crate::support::consumers::program;
use crate::support::process::Process;

/// Starts the broker at a new address with the data directory of this name, and sends it these messages.
async fn new_master(cluster: &mut Cluster, data: &str, bodies: &[&'static str]) -> Process {
    let (address, dir) = (cluster.port(), cluster.path(data).display().to_string());
    let takeover = ["env", "SIGNPOST_TAKEOVER=true"].map(str::to_owned);
    let broker = cluster.start_broker_by(&takeover, "broker-a", address, &[("data-dir", &dir)]);
    cluster.registered_at("broker-a", address).await;
    let mq = &program::connect(&cluster.namesrv()).await;
    program::create(mq, "orders", 1, 1).await;
    let (producer, address) = (program::producer(mq), address.to_string());
    let is_routed = |table: &RouteTable| {
        let routes = table.routes.values().flatten();
        routes.flat_map(|route| &route.broker_datas).any(|one| one.master() == Some(&address))
    };
    until("the producer knows the master", || async {
        producer.queues("orders").await.map_err(|cause| cause.to_string())?;
        is_routed(&producer.routes().borrow()).then_some(()).ok_or("another one".to_owned())
    })
    .await;
    for body in bodies {
        producer.send(&Message::new("orders", *body)).await.expect("sent");
    }
    broker
}

#[tokio::test]
async fn members_go_back_to_where_the_new_master_has_other_messages() {
    let mut cluster = Cluster::start(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    new_master(&mut cluster, "master", &["both 0", "both 1"]).await.stop().await;
    let (data, copy) = (cluster.path("master"), cluster.path("slave"));
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().expect("cp").success());

    let mut broker = new_master(&mut cluster, "master", &["lost 2", "lost 3"]).await;
    let member = |group| mq.consumer(group).subscribe("orders", "*");
    let mut waiting = member("waiting").start().await.expect("started");
    program::gets(&mut waiting, &["both 0", "both 1", "lost 2", "lost 3"]).await;
    // These have no room, and so pull only when the new log is longer than the old one.
    let mut full = Vec::new();
    for builder in [member("concurrent"), member("ordered").ordered()] {
        let mut consumer = builder.buffer(1, 1 << 20).start().await.expect("started");
        program::gets(&mut consumer, &["both 0", "both 1", "lost 2"]).await;
        full.push((program::next(&mut consumer).await, consumer));
    }
    broker.pause().await;

    let new = ["new 2", "new 3", "new 4"];
    let _broker = new_master(&mut cluster, "slave", &new).await;
    // Its pull at the frozen master would time out much later.
    timeout(PATIENCE, program::gets(&mut waiting, &new)).await.expect("it turns to the new master");
    for (in_work, mut consumer) in full {
        in_work.ack();
        program::gets(&mut consumer, &new).await;
    }
}
