//! Brokers whose addresses may be dialled. A closed connection alone never proves that such a broker has ended. A port
//! that refuses two replicas proves it, even if the others do not answer. The last tests show when the grace begins if
//! a follower reports a closed connection late or was restarted.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use itertools::iproduct;
use parking_lot::Mutex;
use signpost_raft::machine::NodeId;
use signpost_raft::replica::{CallFuture, CallHandler};
use signpost_remoting::response;
use signpost_testkit::requests::oneway;
use signpost_testkit::stock_broker::{self, Stock};
use tokio::time::{Instant, sleep, sleep_until};

use super::scene::{ClusterScene, HOST, Port, Wires};
use crate::errors::Unavailable;
use crate::fake_log::{Rounds, master};
use crate::liveness::evidence::ConnectionState;
use crate::service::call_handler;
use crate::service::forwarding::{Envelope, Reply, decode, encode};
use crate::service::request::{Answer, Request};

/// A killed broker is removed within this time, even if one replica does not answer.
const SOON: Duration = Duration::from_millis(1_500);
const GRACE: Duration = Duration::from_secs(1);

/// The broker, with the address that its connections come from.
fn stock() -> Stock {
    at(HOST)
}

fn at(host: &str) -> Stock {
    stock_broker::stock().at(&format!("{host}:10911"))
}

/// Another broker, at this address.
fn other_at(address: &str) -> Stock {
    Stock::new("other", &["T", "U"]).at(address)
}

/// The broker is registered with these replicas, and listens.
async fn with_broker_at(replicas: &[NodeId]) -> (ClusterScene, Wires) {
    let scene = ClusterScene::new();
    let wires = scene.listening(replicas, &stock()).await;
    (scene, wires)
}

/// Checks that a broker without connections stays while it listens, and is gone `within` this time once its port refuses.
async fn stays_until_its_port_refuses(scene: &ClusterScene, within: Duration) {
    sleep(Duration::from_secs(10)).await;
    assert!(scene.is_alive("a"), "it listens, and will be back");
    scene.hosts.set(Port::Refuses);
    scene.is_gone_within(within).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_has_waited_behind_an_unregistration_ends_with_its_process() {
    let (scene, mut wires) = with_broker_at(&[2]).await;
    let wire = wires.to(2);
    wire.send(stock().unregistration()).await;
    wire.send(stock().registration()).await;
    wire.answered().await;
    wire.answered().await;
    scene.replicate().await;
    assert!(scene.is_alive("a"));
    sleep(Duration::from_millis(100)).await;
    scene.kill(wires);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_killed_broker_is_gone_whatever_replicas_it_knew_and_whichever_is_down() {
    let replica_sets = [&[1, 2, 3][..], &[1, 2], &[2, 3], &[1], &[2], &[3]];
    for (connected, down) in iproduct!(replica_sets, [None, Some(2), Some(3)]) {
        let (scene, mut wires) = with_broker_at(connected).await;
        // The other replicas have heard of its connections.
        sleep(Duration::from_secs(2)).await;
        if let Some(down) = down {
            wires.close(down);
            scene.take_down(down);
            sleep(Duration::from_secs(10)).await;
            assert!(scene.is_alive("a"), "it listens, and will be back");
        }
        let had_one = !wires.0.is_empty();
        scene.kill(wires);
        let killed = Instant::now();
        let case = format!("connected to {connected:?}, {down:?} is down");
        scene.is_gone_by(killed + SOON, &case).await;
        assert!(!had_one || killed.elapsed() >= GRACE, "not before its grace");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_goes_down_shortly_before_or_after_a_broker_gives_that_no_more_time() {
    for down_ms in (0..6_000).step_by(200) {
        let (scene, wires) = with_broker_at(&[1, 2, 3]).await;
        let began = Instant::now();
        let (down, killed) = (began + Duration::from_millis(down_ms), began + 2 * SOON);
        sleep_until(down.min(killed)).await;
        if down < killed {
            scene.take_down(2);
            sleep_until(killed).await;
        }
        scene.kill(wires);
        if down >= killed {
            sleep_until(down.min(killed + SOON)).await;
            scene.take_down(2);
        }
        scene.is_gone_by(killed + SOON, &format!("replica 2 went down after {down_ms} ms")).await;
    }
}

/// The inquiry about the other broker also asks about this one, before its grace has passed, and waits for the replica
/// that is down. That must not make the last heartbeat look like one that came after the question.
#[tokio::test(start_paused = true)]
async fn a_broker_that_dies_just_after_a_heartbeat_and_is_asked_about_early_gets_one_grace() {
    for killed_ms in (0..1_500).step_by(50) {
        let scene = ClusterScene::new();
        let other = other_at(&format!("{HOST}:10921"));
        let mut of_other = scene.broker_at(&[1, 3], &other).await;
        let mut wires = scene.listening(&[1, 3], &stock()).await;
        scene.take_down(2);
        sleep(2 * SOON).await;
        of_other.close(3);
        sleep(Duration::from_millis(killed_ms)).await;
        wires.to(1).ask_ok(stock().heartbeat()).await;
        scene.kill(wires);
        let killed = Instant::now();
        scene.is_gone_by(killed + SOON, &format!("killed after {killed_ms} ms")).await;
        assert!(killed.elapsed() >= GRACE, "killed after {killed_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_whose_only_replica_was_restarted_is_gone_when_it_is_killed_before_it_is_back() {
    let (mut scene, wires) = with_broker_at(&[2]).await;
    sleep(Duration::from_secs(2)).await;
    scene.restart(2);
    drop(wires);
    stays_until_its_port_refuses(&scene, SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_comes_together_with_the_end_of_its_connection_keeps_nobody() {
    let (scene, mut wires) = with_broker_at(&[1, 2, 3]).await;
    // The replicas read both at once.
    wires.send(oneway(stock().heartbeat())).await;
    scene.kill(wires);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_went_from_replica_to_replica_is_gone_when_the_last_one_is_down() {
    let scene = ClusterScene::new();
    // A load balancer sends each new connection to another replica.
    for id in [1, 3] {
        let wires = scene.listening(&[id], &stock()).await;
        sleep(Duration::from_secs(2)).await;
        drop(wires);
    }
    let wires = scene.listening(&[2], &stock()).await;
    sleep(Duration::from_secs(2)).await;
    scene.take_down(2);
    drop(wires);
    stays_until_its_port_refuses(&scene, 2 * SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_killed_while_it_waits_for_an_answer_is_gone_too() {
    let (scene, mut wires) = with_broker_at(&[1, 2, 3]).await;
    scene.leader().log.set_rounds(Rounds::Hold);
    wires.send(stock().registration()).await;
    sleep(Duration::from_millis(10)).await;
    scene.kill(wires);
    scene.leader().log.set_rounds(Rounds::Confirm);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn who_lives_stays_when_all_its_connections_are_closed_by_others() {
    let (scene, wires) = with_broker_at(&[1, 2, 3]).await;
    drop(wires);
    // The broker comes back with its next registration, 30 s later.
    sleep(Duration::from_secs(29)).await;
    assert!(scene.is_alive("a"));
    let wires = scene.listening(&[1, 2, 3], &stock()).await;
    scene.lives_on().await;
    // Its connections are closed again. This time it is killed before it has come back.
    drop(wires);
    stays_until_its_port_refuses(&scene, 2 * SOON).await;
}

#[tokio::test(start_paused = true)]
async fn a_host_that_does_not_answer_leaves_it_to_the_lease() {
    let (scene, wires) = with_broker_at(&[1, 2, 3]).await;
    scene.hosts.set(Port::Silent);
    drop(wires);
    scene.lives_on().await;
    scene.is_gone_within(Duration::from_secs(62)).await;
}

#[tokio::test(start_paused = true)]
async fn one_open_connection_keeps_a_broker_whose_port_refuses() {
    let (scene, mut wires) = with_broker_at(&[1, 2, 3]).await;
    scene.hosts.set(Port::Refuses);
    wires.close(1);
    wires.close(2);
    scene.lives_on().await;
    drop(wires);
    scene.is_gone_within(SOON).await;
}

#[tokio::test(start_paused = true)]
async fn whatever_renews_it_after_the_first_question_keeps_it() {
    let (scene, wires) = with_broker_at(&[1, 2, 3]).await;
    scene.hosts.set(Port::RefusesAfter(Duration::from_millis(100)));
    drop(wires);
    sleep(Duration::from_millis(1_050)).await;
    assert!(!scene.hosts.dialled().is_empty(), "it is being asked about");
    scene.replica(3).connect().ask_ok(stock().heartbeat()).await;
    sleep(Duration::from_millis(800)).await;
    assert!(scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn nobody_can_have_another_host_dialled() {
    let scene = ClusterScene::new();
    for (name, host) in [("other", "192.0.2.2"), ("loopback", "127.0.0.1"), ("any", "0.0.0.0")] {
        let stock = Stock::new(name, &["T", "U"]).at(&format!("{host}:10911"));
        drop(scene.replicated(&[1, 2, 3], &stock).await);
    }
    sleep(Duration::from_secs(60)).await;
    // Only the host that the connections come from was dialled, while they were open.
    let own = format!("{HOST}:10911");
    assert!(scene.hosts.dialled().iter().all(|dialled| *dialled == own));
}

/// Once one replica has dialled the host that the connections come from, the others may dial that host, and no other.
#[tokio::test(start_paused = true)]
async fn a_broker_that_registers_another_host_is_dialled_only_where_it_came_from() {
    for connected in [&[1, 2, 3][..], &[1], &[2]] {
        let scene = ClusterScene::new();
        let wires = scene.listening(connected, &at("192.0.2.2")).await;
        scene.kill(wires);
        scene.is_gone_within(SOON).await;
        let (dialled, own) = (scene.hosts.dialled(), format!("{HOST}:10911"));
        assert!(dialled.iter().all(|one| *one == own), "connected to {connected:?}: {dialled:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn behind_a_load_balancer_that_hides_them_brokers_live_until_their_leases_end() {
    let scene = ClusterScene::new();
    // The balancer's host does not listen where the broker does.
    scene.hosts.set(Port::Refuses);
    for stock in [at("192.0.2.2"), at("broker.test")] {
        let wires = scene.replicated(&[1, 2, 3], &stock).await;
        sleep(Duration::from_secs(5)).await;
        // All connections close, as when the load balancer restarts.
        drop(wires);
        scene.lives_on().await;
    }
}

/// The connections of broker `a` and of another one, through a load balancer that hides where they listen.
async fn two_hidden_brokers(replicas: &[NodeId]) -> (ClusterScene, Wires, Wires) {
    let scene = ClusterScene::new();
    let wires = scene.broker_at(replicas, &at("broker.test")).await;
    let of_other = scene.replicated(replicas, &other_at("192.0.2.3:10911")).await;
    sleep(Duration::from_secs(5)).await;
    (scene, wires, of_other)
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_hangs_up_after_an_error_or_without_an_answer_stays() {
    for is_answered in [true, false] {
        let (scene, mut wires, _of_other) = two_hidden_brokers(&[1, 2, 3]).await;
        scene.leader().log.set_rounds(Rounds::Hold);
        wires.to(2).send(at("broker.test").registration()).await;
        match is_answered {
            true => assert_eq!(wires.to(2).answered().await, response::SYSTEM_ERROR),
            false => sleep(Duration::from_secs(3)).await,
        }
        drop(wires);
        // The replica sees the connection end before it has the leader's answer.
        sleep(Duration::from_millis(1)).await;
        scene.leader().log.set_rounds(Rounds::Confirm);
        scene.lives_on().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hidden_broker_is_gone_if_it_alone_has_closed_its_connections_and_all_replicas_answer() {
    let cases = [(true, false), (false, false), (true, true)];
    for (replicas, (others_stay, is_down)) in iproduct!([&[1, 2, 3][..], &[2]], cases) {
        let (scene, wires, of_other) = two_hidden_brokers(replicas).await;
        if is_down {
            scene.take_down(3);
        }
        let _open = others_stay.then_some(of_other);
        drop(wires);
        match others_stay && !is_down {
            true => scene.is_gone_within(SOON).await,
            false => scene.lives_on().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn in_the_networks_that_an_operator_gives_brokers_are_dialled_wherever_they_come_from() {
    let networks = ["198.51.100.0/24".parse().expect("a network")];
    let scene = ClusterScene::with(|config| config.remoting.probe_networks = networks.into());
    drop(scene.listening(&[1, 2, 3], &at("198.51.100.7")).await);
    scene.lives_on().await;
    scene.hosts.set(Port::Refuses);
    scene.is_gone_within(2 * SOON).await;
}

/// Answers the leader like a replica of the release that knows [`Request::ConnectionStates`] and no [`Request::Probe`].
fn earlier_release(
    replica: &CallHandler,
    unread: &Mutex<Vec<String>>,
    request: Vec<u8>,
) -> CallFuture {
    let asked: Envelope = decode(&request).expect("a call");
    let Request::ConnectionStates(keys) = &asked.request else {
        unread.lock().push(format!("{:?}", asked.request));
        let refused: Reply = Err(Unavailable::Refused("the forwarded call is wrong".into()).into());
        return Box::pin(async move { encode(&refused).expect("small") });
    };
    let unknown = keys.iter().position(|key| key.name.is_empty());
    let answer = replica(1, request);
    Box::pin(async move {
        let reply: Reply = decode(&answer.await).expect("a reply");
        let Ok(Answer::ConnectionStates(mut states)) = reply else { panic!("{reply:?}") };
        if let Some(place) = unknown {
            states[place] = ConnectionState::NoConnection { since: Some(1) };
        }
        encode(&Reply::Ok(Answer::ConnectionStates(states))).expect("small")
    })
}

#[tokio::test(start_paused = true)]
async fn replicas_of_the_earlier_release_are_asked_what_they_can_read() {
    for listens in [false, true] {
        let scene = ClusterScene::new();
        let unreadable = Arc::new(Mutex::new(Vec::new()));
        for id in 2..=3 {
            let replica = call_handler(&scene.replica(id).service);
            let unread = Arc::clone(&unreadable);
            scene.leader().intercept(id, move |call| earlier_release(&replica, &unread, call));
        }
        let wires = scene.listening(&[1, 2, 3], &stock()).await;
        if listens {
            drop(wires);
            scene.lives_on().await;
        } else {
            scene.kill(wires);
            scene.is_gone_within(SOON).await;
        }
        assert_eq!(*unreadable.lock(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_lost_all_its_connections_can_take_itself_away_on_a_new_one() {
    let (scene, wires) = with_broker_at(&[1, 2, 3]).await;
    // While it has one, a request on a new connection may be a late one of its previous process.
    scene.replica(2).connect().unregister_ok(&stock()).await;
    assert!(scene.is_alive("a"));
    drop(wires);
    sleep(Duration::from_millis(100)).await;
    scene.replica(2).connect().unregister_ok(&at("192.0.2.2")).await;
    assert!(scene.is_alive("a"), "another address");
    scene.replica(2).connect().unregister_ok(&stock()).await;
    assert!(!scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn a_late_report_gives_a_killed_broker_no_second_grace() {
    for late_ms in (100..1_000).step_by(200) {
        let scene = ClusterScene::new();
        scene.hosts.set(Port::Accepts);
        let wires = scene.replicated(&[1, 2, 3], &stock()).await;
        sleep(2 * GRACE).await;
        let killed = Instant::now();
        let leader = call_handler(&scene.leader().service);
        scene.replica(3).intercept(1, move |request| {
            let answer = leader(3, request);
            Box::pin(sleep_until(killed + Duration::from_millis(late_ms)).then(|()| answer))
        });
        scene.kill(wires);
        scene.is_gone_by(killed + GRACE * 21 / 20, &format!("reported {late_ms} ms late")).await;
        assert!(killed.elapsed() >= GRACE);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_ended_with_its_replica_has_a_whole_grace() {
    let mut scene = ClusterScene::new();
    scene.hosts.set(Port::Accepts);
    let broker = stock();
    let _other = scene.replicated(&[1, 2, 3], &other_at(&format!("{HOST}:10921"))).await;
    let closed_long_ago = scene.replicated(&[1], &broker).await;
    let _last = scene.broker_at(&[2], &broker).await;
    drop(closed_long_ago);
    sleep(5 * GRACE).await;

    // The leader asks about both when the other broker is due, which is soon after the restart.
    report(&scene, "other").await;
    sleep(GRACE * 8 / 10).await;
    scene.hosts.set(Port::Refuses);
    scene.restart(2);
    let restarted = Instant::now();
    report(&scene, "a").await;
    scene.is_gone_within(2 * GRACE).await;
    assert!(restarted.elapsed() >= GRACE, "it was removed after {:?}", restarted.elapsed());
}

/// Tells the leader that this master has lost a connection.
async fn report(scene: &ClusterScene, name: &str) {
    let lost = [(master(name), scene.epoch(name).expect("it is registered"))];
    scene.leader().service.take_report(&lost, Instant::now() + GRACE).await.expect("it leads");
}
