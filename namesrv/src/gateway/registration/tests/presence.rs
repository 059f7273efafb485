//! Brokers that register over HTTP, and hold a request open. They are judged by the same evidence as stock brokers.

use std::sync::Arc;
use std::time::Duration;

use itertools::iproduct;
use signpost_raft::machine::{Index, NodeId};
use signpost_testkit::stock_broker::stock;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::scene::{ClusterScene, HOST, Port};
use crate::answers::TopicChange;
use crate::errors::ServiceError;
use crate::fake_log::{master, registration};
use crate::routes::command::{Claim, Register};

const SOON: Duration = Duration::from_millis(1_500);
const WAIT: Duration = Duration::from_secs(25);

/// Registers this process of broker `a`, which listens, and returns its epoch.
async fn register(scene: &ClusterScene, incarnation: u64, host: &str) -> Index {
    scene.hosts.set(Port::Accepts);
    let (address, claim) = (format!("{host}:10911"), Some(Claim { incarnation, seq: 1 }));
    let register = Register { address, claim, takeover: true, ..registration("a", 1, &["T"]) };
    let registered = scene.leader().register(register).await;
    scene.replicate().await;
    registered.expect("registered").epoch
}

/// Holds one presence request after the other at a replica, until the task is aborted.
async fn present(scene: &ClusterScene, replica: NodeId, epoch: Index) -> JoinHandle<()> {
    let service = Arc::clone(&scene.replica(replica).service);
    let task = tokio::spawn(async move {
        let (key, host) = (master("a"), HOST.parse().ok());
        while service.hold_presence((&key, epoch), host, Instant::now() + WAIT).await.is_ok() {}
    });
    // After this pause the other replicas know of the request.
    sleep(Duration::from_secs(2)).await;
    task
}

async fn kill_until_gone(scene: &ClusterScene, presence: &JoinHandle<()>, case: &str) {
    scene.hosts.set(Port::Refuses);
    presence.abort();
    scene.is_gone_by(Instant::now() + SOON, case).await;
}

#[tokio::test(start_paused = true)]
async fn a_killed_broker_is_gone_whichever_replica_had_its_request_and_whichever_is_down() {
    // A name is never resolved: the host of the request is dialled instead.
    let hosts = [HOST, "broker.example"];
    for (host, replica, down) in iproduct!(hosts, 1..=3, [None, Some(2), Some(3)]) {
        let scene = ClusterScene::new();
        let presence = present(&scene, replica, register(&scene, 1, host).await).await;
        if let Some(down) = down {
            scene.take_down(down);
            sleep(Duration::from_secs(10)).await;
            assert!(scene.is_alive("a"), "it listens");
        }
        let case = format!("{host} at {replica}, {down:?} is down");
        kill_until_gone(&scene, &presence, &case).await;
    }
}

#[tokio::test(start_paused = true)]
async fn between_two_requests_nobody_is_asked_and_a_death_is_still_seen() {
    let scene = ClusterScene::new();
    let presence = present(&scene, 2, register(&scene, 1, HOST).await).await;
    sleep(2 * WAIT - Duration::from_millis(1_950)).await;
    assert_eq!(scene.hosts.dialled().len(), 3, "once for each request");
    kill_until_gone(&scene, &presence, "while the answered request still counts").await;
}

#[tokio::test(start_paused = true)]
async fn a_first_dial_that_is_lost_is_made_again() {
    let scene = ClusterScene::new();
    let epoch = register(&scene, 1, HOST).await;
    scene.hosts.set(Port::Silent);
    let answers_later = async {
        sleep(Duration::from_millis(200)).await;
        scene.hosts.set(Port::Accepts);
    };
    let (presence, ()) = tokio::join!(present(&scene, 2, epoch), answers_later);
    kill_until_gone(&scene, &presence, "the third dial was accepted").await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_ends_removes_no_broker_whose_port_does_not_refuse_or_always_has() {
    use Port::{Accepts, Refuses, Silent};
    for (before, after) in [(Accepts, Accepts), (Accepts, Silent), (Refuses, Refuses)] {
        let scene = ClusterScene::new();
        let epoch = register(&scene, 1, HOST).await;
        scene.hosts.set(before);
        let presence = present(&scene, 2, epoch).await;
        scene.hosts.set(after);
        presence.abort();
        scene.lives_on().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_firewall_that_begins_to_reject_removes_no_broker_that_is_present() {
    let scene = ClusterScene::new();
    let epoch = register(&scene, 1, HOST).await;
    let first = present(&scene, 2, epoch).await;
    scene.hosts.set(Port::Refuses);
    first.abort();
    let _second = present(&scene, 3, epoch).await;
    scene.lives_on().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_within_its_grace_stays_although_the_members_were_asked_before() {
    for replica in [1, 2] {
        let scene = ClusterScene::new();
        let epoch = register(&scene, 1, HOST).await;
        let (first, second) = tokio::join!(present(&scene, 1, epoch), present(&scene, 2, epoch));
        scene.take_down(3);
        scene.hosts.set(Port::Refuses);
        // The inquiry waits for replica 3 from 1 s to 1.2 s. The grace ends at 1.15 s.
        first.abort();
        sleep(Duration::from_millis(150)).await;
        second.abort();
        sleep(Duration::from_millis(950)).await;
        let _third = present(&scene, replica, epoch).await;
        scene.lives_on().await;
    }
}

/// A registration by hand, or by the first release, may name an address where nobody listens.
#[tokio::test(start_paused = true)]
async fn connections_of_earlier_registrations_remove_none_that_has_shown_no_presence() {
    let scene = ClusterScene::new();
    let earlier = present(&scene, 2, register(&scene, 1, HOST).await).await;
    register(&scene, 2, HOST).await;
    scene.hosts.set(Port::Refuses);
    earlier.abort();
    scene.lives_on().await;

    let scene = ClusterScene::new();
    let wires = scene.replicated(&[1, 2, 3], &stock().at(&format!("{HOST}:10911"))).await;
    register(&scene, 2, HOST).await;
    sleep(Duration::from_secs(2)).await;
    scene.take_down(3);
    scene.kill(wires);
    scene.lives_on().await;
}

#[tokio::test(start_paused = true)]
async fn the_presence_of_an_ended_registration_is_refused_and_dials_nobody() {
    let scene = ClusterScene::new();
    let ended = register(&scene, 1, HOST).await;
    register(&scene, 2, HOST).await;
    let (service, key) = (&scene.replica(2).service, master("a"));
    let held = service.hold_presence((&key, ended), HOST.parse().ok(), Instant::now()).await;
    std::assert_matches!(held, Err(ServiceError::Expired));
    assert_eq!(scene.hosts.dialled(), [""; 0]);
}

/// The follower has dialled the host that the request came from. That says nothing about the registered host.
#[tokio::test(start_paused = true)]
async fn a_change_of_a_topic_is_not_sent_to_another_host_that_the_broker_has_registered() {
    let scene = ClusterScene::new();
    let _presence = present(&scene, 2, register(&scene, 1, "192.0.2.2").await).await;
    let (operator, deadline) = (scene.leader().operator(), scene.leader().deadline());
    let deleted = operator.change_topic("T".into(), TopicChange::Delete, deadline);
    assert_eq!(deleted.await.expect("deleted in the routes").missing.len(), 1);
    let (dialled, own) = (scene.hosts.dialled(), format!("{HOST}:10911"));
    assert!(dialled.iter().all(|one| *one == own), "{dialled:?}");
}
