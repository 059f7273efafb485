//! Access control for stock brokers: each may speak only for itself, and only until its proof is revoked.

use std::time::Duration;

use signpost_api::NewProof;
use signpost_remoting::{RemotingCommand, request, response};
use signpost_testkit::pipes::Wire;
use signpost_testkit::requests::oneway;
use signpost_testkit::stock_broker::{Stock, stock};
use tokio::time::sleep;

use super::scene::{ClusterScene, HOST};
use crate::access::{AccessChange, AccessMode, AccessRole};
use crate::fake_log::{master, registration};

/// Three replicas that enforce the rules. Whoever calls from [`HOST`] may speak for broker `a`.
async fn enforced() -> ClusterScene {
    let scene = ClusterScene::new();
    let (operator, deadline) = (scene.leader().operator(), scene.leader().deadline());
    operator.finish_upgrade(deadline).await.expect("all are new");
    let (name, brokers) = ("of-a".to_owned(), ["C/a".to_owned()]);
    operator.put_credential(name, AccessRole::Broker, &brokers, deadline).await.expect("created");
    trust_host(&scene).await;
    scene.leader().set_mode(AccessMode::Enforced, true).await;
    scene.replicate().await;
    scene
}

async fn trust_host(scene: &ClusterScene) {
    let (leader, proof) = (scene.leader(), NewProof::Network(HOST.to_owned()));
    leader.operator().add_proof("of-a".to_owned(), proof, leader.deadline()).await.expect("added");
}

async fn is_refused(wire: &mut Wire, request: RemotingCommand, words: &str) {
    let answer = wire.ask(request).await;
    assert_eq!(answer.code, response::NO_PERMISSION, "{answer:?}");
    let why = answer.remark.expect("a reason");
    assert!(why.starts_with("access denied by Signpost: ") && why.contains(words), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_known_by_its_network_reads_where_anonymous_callers_may_not() {
    let scene = enforced().await;
    scene.leader().set_mode(AccessMode::Enforced, false).await;
    let (mut wire, read) =
        (scene.leader().connect(), RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO));
    wire.ask_ok(read.clone()).await;
    scene.leader().change_access(AccessChange::RemoveCredential { name: "of-a".into() }).await;
    is_refused(&mut wire, read, "needs the role reader").await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_does_not_speak_for_another_one() {
    let scene = enforced().await;
    scene.leader().register(registration("b", 1, &["T"])).await.expect("registered");
    scene.replicate().await;
    let epoch = scene.epoch("b");
    let (own, foreign) = (stock(), Stock::new("b", &["T", "U"]));
    for replica in scene.replicas.values() {
        let mut wire = replica.connect();
        wire.register_ok(&own).await;
        let words = "may not speak for the broker C/b";
        for request in [foreign.registration(), foreign.unregistration(), foreign.heartbeat()] {
            is_refused(&mut wire, request, words).await;
        }
        // The refused requests have not tied this connection to broker `b`, so closing it must not remove `b`.
        drop(wire);
    }
    sleep(Duration::from_secs(10)).await;
    assert_eq!(scene.epoch("b"), epoch);
    let tables = scene.tables();
    let live = tables.registration(&master("b")).expect("alive");
    assert!(live.content.get("U").is_none(), "it has the topics that it had");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_broker_renews_nothing_on_its_open_connection_even_by_the_same_bytes() {
    let scene = enforced().await;
    let stock = stock();
    let mut wire = scene.leader().connect();
    for _ in 0..3 {
        wire.register_ok(&stock).await;
    }
    let counts = || scene.leader().counts();
    assert_eq!(counts(), (1, 2), "the third one was recognized by its hash");
    let label = format!("network:{HOST}/32");
    let removal = AccessChange::RemoveProof { credential: "of-a".into(), label };
    scene.leader().change_access(removal).await;
    for request in [stock.registration(), stock.heartbeat(), stock.unregistration()] {
        is_refused(&mut wire, request, "nothing has proved who asks").await;
    }
    assert_eq!(counts(), (1, 2));
    // The broker is told to register, because it would treat an error as "unchanged".
    let query = RemotingCommand { code: request::QUERY_DATA_VERSION, ..stock.unregistration() };
    let answer = wire.ask_ok(query).await;
    assert_eq!(answer.ext.get("changed"), Some("true"));
    assert!(scene.is_alive("a"), "its lease has not ended");
    scene.is_gone_within(Duration::from_secs(200)).await;

    trust_host(&scene).await;
    scene.leader().connect().register_ok(&stock).await;
    assert!(scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn one_way_heartbeats_that_are_refused_are_counted() {
    let scene = enforced().await;
    let mut wire = scene.leader().connect();
    let denied = || scene.leader().service.counters().denied;
    for refused in 1..=3 {
        wire.send(oneway(Stock::new("b", &[]).heartbeat())).await;
        scene.until(Duration::from_secs(1), |_| denied() == refused).await;
    }
    wire.receives_nothing_for(Duration::from_secs(1)).await;
}
