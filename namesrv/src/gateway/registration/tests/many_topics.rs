//! Leases are renewed, expiries are decided, and roles are read while the leader applies a command with many topics.

use std::time::Duration;

use signpost_remoting::{request, response};
use signpost_testkit::requests::command;
use signpost_testkit::stock_broker::stock;
use tokio::time::{Instant, sleep};

use super::scene::{ClusterScene, Port, Wires};
use crate::access::ACCESS_VERSION;
use crate::fake_log::{master, queues, stock_master};
use crate::routes::command::{Register, RouteCommand};

const TTL: Duration = Duration::from_secs(120);
const SOON: Duration = Duration::from_secs(2);

/// Broker "a" is registered. The leader begins to apply 3,000 topics of the broker `name`, and never finishes.
async fn while_applying(name: &str) -> (ClusterScene, Wires) {
    let scene = ClusterScene::new();
    scene.hosts.set(Port::Accepts);
    let mut wires = scene.replicated(&[1, 2, 3], &stock()).await;
    wires.register_ok(&stock()).await;
    scene.leader().log.apply(RouteCommand::SetClusterVersion(ACCESS_VERSION));
    scene.leader().log.add_pair(&scene.leader().service, "pair", true);
    let topics = (0..3_000).map(|number| (format!("t{number}"), queues())).collect();
    let data_version = scene.tables().registration(&master("a")).expect("live").data_version;
    let register = Register { topics, data_version, ..stock_master(name, &[]) };
    scene.leader().log.begin_applying(RouteCommand::Register(register));
    (scene, wires)
}

#[tokio::test(start_paused = true)]
async fn repeats_renew_a_lease_and_silence_ends_it_in_time() {
    let (scene, mut wires) = while_applying("large").await;
    sleep(TTL / 2).await;
    wires.register_ok(&stock()).await;
    sleep(TTL).await;
    assert_eq!(scene.leader().log.expiries(), 0);
    scene.until(SOON, |scene| scene.leader().log.expiries() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_process_is_noticed_in_time() {
    let (scene, wires) = while_applying("large").await;
    scene.kill(wires);
    scene.until(SOON, |scene| scene.leader().log.expiries() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_waits_renews_the_lease_and_so_do_the_requests_behind_it() {
    let (scene, mut wires) = while_applying("large").await;
    let changed = stock().and("new");
    for request in [changed.registration(), changed.heartbeat(), changed.registration()] {
        sleep(SOON / 4).await;
        wires.send(request).await;
        sleep(SOON / 4).await;
        let left_ms = scene.leader().service.lessor.left_ms(&[master("a")])[0].expect("a lease");
        assert!(Duration::from_millis(left_ms) >= TTL - SOON / 4, "{left_ms} ms");
    }
    // A registration on a new connection may come from another process, and renews nothing.
    sleep(TTL / 2).await;
    scene.replica(1).connect().ask(changed.registration()).await;
    scene.until(TTL / 2, |scene| scene.leader().log.expiries() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_is_not_overdue_while_its_write_waits_at_the_leader() {
    let (scene, _wires) = while_applying("large").await;
    let (leader, deadline) = (scene.leader().operator(), Instant::now() + 2 * TTL);
    leader.register(stock_master("a", &["new"]), deadline).await.expect_err("it waits in vain");
    assert_eq!(scene.leader().log.expiries(), 0);
    scene.until(SOON, |scene| scene.leader().log.expiries() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_broker_that_is_being_changed_is_neither_unchanged_nor_overdue() {
    let (scene, mut wires) = while_applying("a").await;
    assert_eq!(wires.to(1).ask(stock().registration()).await.code, response::SYSTEM_ERROR);
    sleep(2 * TTL).await;
    assert_eq!(scene.leader().log.expiries(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stock_broker_learns_its_role() {
    let (_scene, mut wires) = while_applying("large").await;
    let ask = command(request::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", "pair")]);
    let answer = wires.to(1).ask(ask).await;
    assert_eq!(answer.ext.get("masterAddress"), Some("pair-1:10911"), "{answer:?}");
}
