//! Many brokers with many topics, which keep repeating their registrations.

use std::time::Duration;

use bytes::Bytes;
use signpost_testkit::random::number_from;
use signpost_testkit::requests::oneway;
use signpost_testkit::stock_broker::{Stock, stock};
use tokio::time::{sleep, timeout};

use super::scene::ClusterScene;
use crate::fake_log::{Decision, Proposals, Rounds};

/// Topics of each broker, unless the environment says otherwise: 5,000 are compared in the same way, and take minutes
/// without optimisation.
const TOPICS: u64 = 500;

#[tokio::test(start_paused = true)]
async fn two_hundred_brokers_that_repeat_themselves_to_three_replicas_write_nothing() {
    let scene = ClusterScene::new();
    let count = number_from("SIGNPOST_LOAD_TOPICS").unwrap_or(TOPICS);
    let topics: Vec<String> = (0..count).map(|number| format!("Topic-{number:05}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    // All have the same topics, and so the same body; encoding it is no part of what is tested.
    let like = Stock::new("like all others", &topics);
    let body = Bytes::from(like.body.encode_json(like.version));
    let mut brokers = Vec::new();
    for number in 0..200 {
        let registration = Stock::new(&format!("b{number:03}"), &[]).registration_of(body.clone());
        let mut wires = scene.connect(&[1, 2, 3]);
        wires.ask_ok(&registration).await;
        brokers.push((registration, wires));
    }
    let log = &scene.leader().log;
    let index = log.last_index();
    for _ in 0..3 {
        sleep(Duration::from_secs(30)).await;
        for (registration, wires) in &mut brokers {
            wires.ask_ok(registration).await;
        }
    }
    assert_eq!(log.last_index(), index, "the log has grown");
    let changed = Stock { header: Stock::new("b000", &[]).header, ..like.and("one-more") };
    // A change that three replicas are told at once is one small entry.
    brokers[0].1.send(changed.registration()).await;
    for wire in brokers[0].1.each() {
        assert_eq!(wire.answered().await, 0);
    }
    assert_eq!(log.last_index(), index + 1);
    let bytes = signpost_raft::codec::encode(log.proposed().last().expect("proposed"));
    assert!(bytes.expect("small").len() < 1024);
}

#[tokio::test(start_paused = true)]
async fn repeats_that_wait_for_the_leader_share_its_rounds() {
    let scene = ClusterScene::new();
    let stocks: Vec<Stock> =
        (0..100).map(|number| Stock::new(&format!("b{number:03}"), &["T", "U"])).collect();
    let mut wires = Vec::new();
    for stock in &stocks {
        let mut wire = scene.replica(2).connect();
        wire.register_ok(stock).await;
        wire.register_ok(stock).await;
        wires.push(wire);
    }
    scene.leader().log.set_rounds(Rounds::Delay(Duration::from_millis(20)));
    let forwards = scene.replica(2).service.counters().forwards;
    let renewed = scene.leader().service.counters().renewed;
    for (wire, stock) in wires.iter_mut().zip(&stocks) {
        wire.send(stock.registration()).await;
    }
    for wire in &mut wires {
        assert_eq!(wire.answered().await, 0);
    }
    assert_eq!(scene.leader().service.counters().renewed - renewed, 100);
    let calls = scene.replica(2).service.counters().forwards - forwards;
    assert!(calls <= 3, "{calls} calls for 100 repeats that came at once");
}

#[tokio::test(start_paused = true)]
async fn registrations_that_do_not_fit_memory_together_wait_for_each_other() {
    let topics: Vec<String> = (0..600).map(|of| format!("{}{of:03}", "T".repeat(420))).collect();
    let large = Stock::new("a", &topics.iter().map(String::as_str).collect::<Vec<_>>());
    let compressed = Bytes::from(large.body.encode_compressed(large.version));
    assert!(compressed.len() < 32 * 1024, "{} bytes", compressed.len());
    // A small registration takes a quarter of the memory. A compressed one counts with its inflated size, and takes all.
    for (body, at_once) in [(stock().registration().body, 4), (compressed, 1)] {
        let scene = ClusterScene::with(|config| config.limits.registration_bytes = 64 * 1024);
        let log = &scene.leader().log;
        log.set_proposals(Proposals::Hold);
        let mut wires = Vec::new();
        for number in 0..3 * at_once {
            let mut wire = scene.replica(2).connect();
            wire.send(Stock::new(&format!("b{number}"), &[]).registration_of(body.clone())).await;
            wires.push(wire);
        }
        for _ in 0..3 {
            scene.until(Duration::from_secs(1), |_| log.held() > 0).await;
            sleep(Duration::from_millis(100)).await;
            assert_eq!(log.held(), at_once);
            while log.decide(Decision::Apply) {}
        }
        for wire in &mut wires {
            assert_eq!(wire.answered().await, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_heartbeats_that_wait_are_not_read_without_end() {
    const MANY: usize = 10_000;
    let (scene, stock) = (ClusterScene::new(), stock());
    let mut wire = scene.leader().connect();
    wire.register_ok(&stock).await;
    scene.leader().log.set_rounds(Rounds::Hold);
    let heartbeat = oneway(stock.heartbeat());
    let mut sent = 0;
    while sent < MANY
        && timeout(Duration::from_millis(100), wire.send(heartbeat.clone())).await.is_ok()
    {
        sent += 1;
    }
    assert!(sent < MANY, "all were read while the first one waits");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_do_not_pile_up_before_a_registration_while_there_is_no_quorum() {
    let (scene, stock) = (ClusterScene::new(), stock());
    let mut wire = scene.leader().connect();
    wire.register_ok(&stock).await;
    scene.leader().log.set_rounds(Rounds::Hold);
    for _ in 0..60 {
        wire.send(oneway(stock.heartbeat())).await;
        sleep(Duration::from_secs(1)).await;
    }
    wire.send(stock.registration()).await;
    let answer = timeout(Duration::from_secs(8), wire.answered()).await;
    assert_ne!(answer.expect("it waits for the heartbeats of the last 4 s only"), 0);
}
