//! Brokers that register host names. A replica dials the host that their connections come from, if they were found to
//! listen there. Followers do not know the port unless the test replicates the registration.

use std::time::Duration;

use signpost_remoting::response;
use signpost_testkit::stock_broker::{Stock, stock};
use tokio::time::sleep;

use super::scene::{ClusterScene, Port, Wires};
use crate::alarms::MASS_EXPIRY;
use crate::fake_log::{Calls, expiry, master};
use crate::routes::command::{BrokerKey, ExpiryCause, RouteCommand};

const GRACE: Duration = Duration::from_secs(1);
/// The grace, one question to each member, and one commit.
const SOON: Duration = Duration::from_millis(1_400);

async fn registered(scene: &ClusterScene) -> Wires {
    scene.hosts.set(Port::Accepts);
    let wires = scene.broker(&stock()).await;
    // The replicas have learned of the registration.
    sleep(Duration::from_millis(100)).await;
    wires
}

/// Checks that broker `a` stays registered until its lease ends.
async fn stays(scene: &ClusterScene) {
    scene.lives_on().await;
    scene.is_gone_within(Duration::from_secs(100)).await;
}

async fn with_broker() -> (ClusterScene, Wires) {
    let scene = ClusterScene::new();
    let wires = registered(&scene).await;
    (scene, wires)
}

#[tokio::test(start_paused = true)]
async fn who_closes_all_connections_is_gone_after_the_grace_and_not_before() {
    let (scene, wires) = with_broker().await;
    scene.kill(wires);
    sleep(GRACE - Duration::from_millis(50)).await;
    assert!(scene.is_alive("a"));
    scene.is_gone_within(SOON - GRACE).await;
    let proposed = scene.proposed();
    let Some(RouteCommand::Expire(expire)) = proposed.last() else { panic!("{proposed:?}") };
    assert_eq!(expire.cause, ExpiryCause::Closed);
    assert_eq!(scene.leader().service.counters().expired_closed, 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_master_that_leaves_is_gone_though_the_former_one_lives_on_as_a_slave() {
    let (scene, mut former) = with_broker().await;
    let new = scene.broker(&stock().at("new:10911")).await;
    former.register_ok(&stock().with_id(1)).await;
    scene.replicate().await;
    sleep(Duration::from_secs(5)).await;
    scene.kill(new);
    scene.is_gone_within(SOON).await;
    let slave = BrokerKey { id: 1, ..master("a") };
    assert!(scene.tables().registration(&slave).is_some(), "the slave lives");
}

#[tokio::test(start_paused = true)]
async fn one_open_connection_of_an_earlier_epoch_keeps_it_too() {
    let (scene, mut wires) = with_broker().await;
    // Reconnected to replica 2 alone: an epoch that only this connection has renewed.
    wires.close(2);
    scene.kill(scene.broker_at(&[2], &stock()).await);
    sleep(Duration::from_secs(20)).await;
    assert!(scene.is_alive("a"), "it repeats itself to the others any time now");
    wires.register_ok(&stock()).await;
    scene.kill(wires);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn who_comes_back_within_the_grace_stays() {
    let scene = ClusterScene::new();
    scene.kill(registered(&scene).await);
    sleep(GRACE / 2).await;
    let _wires = scene.broker_at(&[3], &stock()).await;
    scene.lives_on().await;
}

#[tokio::test(start_paused = true)]
async fn who_is_about_to_come_back_stays() {
    let scene = ClusterScene::new();
    scene.kill(registered(&scene).await);
    // Its registration has arrived, and is not answered before the grace has passed.
    let mut wire = scene.replica(3).connect();
    scene.replica(3).log.set_status(|status| status.leader = None);
    wire.send(stock().registration()).await;
    sleep(GRACE * 2).await;
    assert!(scene.is_alive("a"));
    scene.replica(3).log.set_status(|status| status.leader = Some(1));
    assert_eq!(wire.answered().await, response::SUCCESS);
    assert_eq!(scene.leader().log.expiries(), 0);
}

#[tokio::test(start_paused = true)]
async fn without_a_grace_only_the_lease_ends_it() {
    let scene = ClusterScene::with(|config| config.remoting.close_grace = Duration::ZERO);
    scene.kill(registered(&scene).await);
    stays(&scene).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_replica_vetoes() {
    let (scene, wires) = with_broker().await;
    // The leader learns of the closed connections, but cannot ask the other replicas.
    scene.leader().log.set_calls(Calls::Refuse);
    scene.kill(wires);
    scene.lives_on().await;
    scene.leader().log.set_calls(Calls::Deliver);
    scene.is_gone_within(2 * SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_restarted_since_abstains() {
    let (mut scene, wires) = with_broker().await;
    scene.restart(2);
    sleep(Duration::from_secs(5)).await;
    scene.kill(wires);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_shuts_down_reports_no_lost_brokers() {
    let (scene, wires) = with_broker().await;
    scene.replica(2).stop.cancel();
    sleep(Duration::from_millis(100)).await;
    // Only the leader knows the broker's port and finds that it refuses, so it matters who has closed each connection.
    scene.kill(wires);
    stays(&scene).await;
}

#[tokio::test(start_paused = true)]
async fn in_a_new_term_the_leader_is_told_again() {
    let (scene, wires) = with_broker().await;
    scene.kill(wires);
    sleep(GRACE / 2).await;
    // Reports from the former term no longer count.
    for replica in scene.replicas.values() {
        replica.log.begin_term(2, 1);
    }
    sleep(GRACE - Duration::from_millis(50)).await;
    assert!(scene.is_alive("a"), "a full grace in the new term");
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_told_in_a_former_term_is_not_judged_in_a_new_one() {
    let scene = ClusterScene::new();
    scene.hosts.set(Port::Accepts);
    let wires = scene.replicated(&[2, 3], &stock()).await;
    // After this pause the leader has been told where the broker listens.
    sleep(Duration::from_secs(2)).await;
    scene.kill(wires);
    sleep(GRACE / 2).await;
    // The same leader again, whom the other replicas cannot reach for a while.
    for id in 2..=3 {
        scene.replica(id).log.set_calls(Calls::Refuse);
    }
    for replica in scene.replicas.values() {
        replica.log.begin_term(2, 1);
    }
    scene.lives_on().await;
    for id in 2..=3 {
        scene.replica(id).log.set_calls(Calls::Deliver);
    }
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn when_too_many_leave_at_once_the_brake_holds_before_the_first_is_gone() {
    let scene = ClusterScene::new();
    scene.hosts.set(Port::Accepts);
    let mut brokers = Vec::new();
    for number in 0..20 {
        let stock = Stock::new(&format!("b{number:02}"), &["T", "U"]);
        brokers.push((scene.broker(&stock).await, stock));
    }
    // They are alive for longer than a ttl.
    for _ in 0..6 {
        sleep(Duration::from_secs(30)).await;
        for (wires, stock) in &mut brokers {
            wires.register_ok(stock).await;
        }
    }
    let staying = brokers.split_off(11);
    for (wires, _) in brokers {
        scene.kill(wires);
        sleep(Duration::from_millis(50)).await;
    }
    sleep(Duration::from_secs(10)).await;
    assert_eq!(scene.tables().registrations().count(), 20);
    let (operator, deadline) = (scene.leader().operator(), scene.leader().deadline());
    let alarms = operator.alarms(deadline).await.expect("the leader's");
    assert!(alarms.iter().any(|alarm| alarm.kind == MASS_EXPIRY), "{alarms:?}");
    operator.release_alarm(MASS_EXPIRY.into(), deadline).await.expect("it stood");
    scene.until(Duration::from_secs(5), |scene| scene.leader().log.expiries() == 11).await;
    drop(staying);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_learns_of_an_expiry_from_a_snapshot_closes_the_connection() {
    let scene = ClusterScene::new();
    let mut wires = scene.listening(&[2], &stock()).await;
    let (leader, follower) = (&scene.leader().log, &scene.replica(2).log);
    follower.install_snapshot_of(leader);
    wires.to(2).receives_nothing_for(GRACE).await;
    leader.apply(expiry(master("a"), scene.epoch("a").expect("registered")));
    follower.install_snapshot_of(leader);
    assert!(wires.to(2).closes_within(GRACE).await);
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_that_expired_is_told_by_closing_its_connections() {
    // The lease ends before the connection is closed for being idle.
    let scene = ClusterScene::with(|config| config.timings.lease_ttl = Duration::from_secs(60));
    let mut wires = registered(&scene).await;
    let wire = wires.to(1);
    wire.receives_nothing_for(Duration::from_secs(55)).await;
    assert!(wire.closes_within(Duration::from_secs(30)).await);
    assert!(!scene.is_alive("a"));
    // The broker resumes, and is back with its next registration.
    let mut again = scene.leader().connect();
    again.register_ok(&stock()).await;
    assert!(scene.is_alive("a"));
    again.receives_nothing_for(Duration::from_secs(20)).await;
}
