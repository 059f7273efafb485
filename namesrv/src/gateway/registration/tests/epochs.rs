//! When a stock broker's registration begins a new epoch, and which registration a late unregistration may remove.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use signpost_raft::machine::NodeId;
use signpost_testkit::random::{Random, number_from};
use signpost_testkit::stock_broker::stock;
use tokio::time::sleep;

use super::scene::{ClusterScene, with_stock};
use crate::fake_log::{expiry, master, unregistration};

#[tokio::test(start_paused = true)]
async fn a_new_process_begins_one_new_epoch_whichever_replica_hears_of_it_first() {
    for first in 1..=3 {
        let (scene, stock, _former) = with_stock().await;
        let epoch = scene.epoch("a").expect("alive");
        let mut wires = scene.connect(&[1, 2, 3]);
        for id in [first, first % 3 + 1, (first + 1) % 3 + 1] {
            wires.to(id).register_ok(&stock).await;
            assert!(scene.epoch("a").expect("alive") > epoch, "begun by the first");
        }
        let begun = scene.epoch("a");
        wires.register_ok(&stock).await;
        assert_eq!(scene.epoch("a"), begun, "the others joined it");
        assert_eq!(scene.proposed().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_restarted_begins_none() {
    let (mut scene, stock, _wires) = with_stock().await;
    let epoch = scene.epoch("a");
    scene.restart(2);
    scene.replica(2).connect().register_ok(&stock).await;
    assert_eq!(scene.epoch("a"), epoch);
}

#[tokio::test(start_paused = true)]
async fn an_unregistration_takes_away_what_its_connection_registered() {
    let (scene, stock, mut wires) = with_stock().await;
    wires.to(2).unregister_ok(&stock).await;
    assert!(!scene.is_alive("a"));
    wires.ask_ok(&stock.unregistration()).await;
    assert_eq!(scene.proposed().len(), 4, "idempotent at each replica");
    // The same process may come back on the same connection.
    wires.to(2).register_ok(&stock).await;
    assert!(scene.is_alive("a"));
    wires.to(2).unregister_ok(&stock).await;
    assert!(!scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn an_unregistration_of_another_address_or_connection_takes_nothing_away() {
    let (scene, stock, mut wires) = with_stock().await;
    scene.leader().connect().unregister_ok(&stock).await;
    wires.to(1).unregister_ok(&stock.at("elsewhere:1")).await;
    assert!(scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn a_late_unregistration_of_the_former_process_takes_nothing_away() {
    let (scene, stock, mut former) = with_stock().await;
    let _wires = scene.broker(&stock).await;
    // The former process repeats its registration once more before it ends. That does not make the new epoch its own.
    former.register_ok(&stock).await;
    for wire in former.each() {
        wire.unregister_ok(&stock).await;
        assert!(scene.is_alive("a"));
    }
}

/// A group whose second broker takes the master's place, as in an election of DLedger or a controller: each process
/// keeps its connections and registers under another id.
#[tokio::test(start_paused = true)]
async fn a_process_that_is_master_again_can_take_itself_away_at_any_replica() {
    for (at, is_alone) in [(1, true), (2, true), (3, true), (1, false), (2, false), (3, false)] {
        let scene = ClusterScene::new();
        let (first, second) = (stock().at("first:10911"), stock().at("second:10911"));
        let mut firsts = scene.broker(&first).await;
        let mut seconds = scene.broker_at(if is_alone { &[] } else { &[1, 2, 3] }, &second).await;
        for id in [1, 0] {
            firsts.register_ok(&first.clone().with_id(id)).await;
            scene.replicate().await;
        }
        seconds.register_ok(&second.with_id(2)).await;
        scene.replicate().await;
        firsts.to(at).unregister_ok(&first).await;
        assert!(!scene.is_alive("a"), "unregistered at replica {at}, alone: {is_alone}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_is_registered_anew_on_its_connection_can_take_itself_away() {
    let (scene, stock, mut wires) = with_stock().await;
    // An operator has unregistered the broker, and it comes back with its next periodic registration.
    scene.leader().log.apply(unregistration(master("a")));
    for _ in 0..2 {
        sleep(Duration::from_secs(30)).await;
        wires.register_ok(&stock).await;
    }
    assert!(scene.is_alive("a"));
    wires.to(2).unregister_ok(&stock).await;
    assert!(!scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn a_process_that_only_renews_on_a_new_connection_can_take_itself_away_there() {
    let (scene, stock) = (ClusterScene::new(), stock());
    drop(scene.broker(&stock).await);
    // Only a renewal arrives on the new connection, as with brokers that first ask whether they must register again.
    let mut wire = scene.leader().connect();
    wire.ask_ok(stock.heartbeat()).await;
    wire.unregister_ok(&stock).await;
    assert!(!scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn an_unregistration_waits_for_the_registration_before_it() {
    let (scene, stock) = (ClusterScene::new(), stock());
    let mut wire = scene.replica(2).connect();
    wire.send(stock.registration()).await;
    wire.send(stock.unregistration()).await;
    wire.answered().await;
    wire.answered().await;
    assert!(!scene.is_alive("a"));
}

/// A late action of the former process or the scanner, or a registration of the new process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    LateRepeat(NodeId),
    LateUnregister(NodeId),
    LateClose(NodeId),
    LateExpiry,
    Register(NodeId),
}

/// apache/rocketmq#11043: a late unregistration or expiry races with a fresh registration. Once a registration of the
/// new process is acknowledged, the broker is never missing, whatever the order.
#[test]
fn in_a_thousand_random_orders_a_live_broker_is_never_missing() {
    let seed = number_from("RACE_SEED").unwrap_or_else(|| RandomState::new().hash_one("seed"));
    std::thread::scope(|scope| {
        for first in (0..1_000).step_by(250) {
            scope.spawn(move || (first..first + 250).for_each(|round| race(seed, round)));
        }
    });
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn race(seed: u64, round: u64) {
    let mut rng = Random(seed.wrapping_add(round));
    let (scene, stock, mut former) = with_stock().await;
    let epoch = scene.epoch("a").expect("alive");
    let mut fresh = Vec::new();
    let mut steps = vec![Step::LateExpiry];
    for id in 1..=3 {
        steps.extend([Step::Register(id), Step::LateUnregister(id)]);
        steps.extend(rng.one_in(2).then_some(Step::LateRepeat(id)));
        steps.extend(rng.one_in(2).then_some(Step::LateClose(id)));
    }
    rng.shuffle(&mut steps);
    for (done, step) in steps.iter().enumerate() {
        match *step {
            Step::LateRepeat(id) | Step::LateUnregister(id) if !former.0.contains_key(&id) => {}
            Step::LateRepeat(id) => drop(former.to(id).try_ask(stock.registration()).await),
            Step::LateUnregister(id) => drop(former.to(id).try_ask(stock.unregistration()).await),
            Step::LateClose(id) => former.close(id),
            Step::LateExpiry => drop(scene.leader().log.apply(expiry(master("a"), epoch))),
            Step::Register(id) => fresh.push(scene.broker_at(&[id], &stock).await),
        }
        let is_missing = !fresh.is_empty() && !scene.is_alive("a");
        assert!(!is_missing, "RACE_SEED={seed}, round {round}: after step {done} of {steps:?}");
    }
}
