//! The leader compares a registration with the last registered content. An unchanged registration writes nothing, and a
//! changed one writes only the difference.

use std::time::Duration;

use tokio::time::sleep;

use crate::answers::{StockRenewal, StockRenewalAnswer};
use crate::errors::{ServiceError, Unavailable};
use crate::fake_log::{
    Decision, Proposals, Rounds, Scene, master, queues, registration, stock_master,
};
use crate::routes::command::{BrokerKey, Claim, DataVersion, Patch, Register, RouteCommand};

fn last_proposed(scene: &Scene) -> Register {
    match scene.log.proposed().pop() {
        Some(RouteCommand::Register(register)) => register,
        other => panic!("no registration: {other:?}"),
    }
}

fn topics(scene: &Scene) -> Vec<String> {
    scene.tables().topics().map(|(topic, _)| topic.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_retry_renews_the_lease_and_needs_a_quorum() {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["T"])).await.expect("registered");
    for _ in 0..5 {
        sleep(Duration::from_secs(100)).await;
        scene.register(registration("a", 1, &["T"])).await.expect("alive all the time");
    }
    scene.log.set_rounds(Rounds::Hold);
    let answer = scene.register(registration("a", 1, &["T"])).await;
    assert_eq!(answer, Err(Unavailable::NoQuorum.into()));
}

#[tokio::test(start_paused = true)]
async fn a_broker_name_has_no_more_ids_than_fit_into_a_snapshot_s_record() {
    let scene = Scene::new();
    let with_id = |id| {
        let key = BrokerKey { id, ..master("a") };
        Register { key, address: format!("host-{id}:1"), ..registration("a", 1, &[]) }
    };
    for id in (0..1024).chain([7]) {
        scene.register(with_id(id)).await.expect("registered");
    }
    let refused = scene.register(with_id(1024)).await.expect_err("one too many");
    assert_eq!(refused.wire().field, Some("brokerId"));
}

#[tokio::test(start_paused = true)]
async fn a_higher_seq_always_writes_what_differs_and_a_lower_one_writes_nothing() {
    let scene = Scene::new();
    let first = scene.register(registration("a", 1, &["A", "B", "C"])).await.expect("registered");
    let second = scene.register(registration("a", 2, &["A", "B", "C"])).await.expect("changed");
    assert!(second.index > first.index, "the fence must rise in the log");
    assert_eq!(second.epoch, first.epoch);
    assert!(last_proposed(&scene).topics.is_empty() && last_proposed(&scene).gone.is_empty());

    scene.register(registration("a", 3, &["A", "D", "C"])).await.expect("changed");
    let proposed = last_proposed(&scene);
    assert_eq!(proposed.topics.names().collect::<Vec<_>>(), ["D"]);
    assert_eq!(proposed.gone, ["B"]);
    assert_eq!(proposed.base.map(|base| base.epoch), Some(first.epoch));

    let (index, highest) = (scene.log.last_index(), Claim { incarnation: 1, seq: 3 });
    let stale = scene.register(registration("a", 2, &["A", "D", "C"])).await;
    assert_eq!((stale, scene.log.last_index()), (Err(ServiceError::Stale { highest }), index));
}

#[tokio::test(start_paused = true)]
async fn what_moved_while_it_was_compared_is_compared_anew() {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["A"])).await.expect("registered");
    scene.log.set_proposals(Proposals::Hold);
    let change = tokio::spawn(scene.register(registration("a", 5, &["A", "B"])));
    scene.until_held(1).await;
    // An earlier leader's write of this broker is applied first, so the base has changed.
    scene.log.apply(RouteCommand::Register(registration("a", 2, &["C"])));
    scene.log.set_proposals(Proposals::Apply);
    scene.log.decide(Decision::Apply);
    change.await.expect("no panic").expect("compared anew");
    assert_eq!(topics(&scene), ["A", "B"]);
}

#[tokio::test(start_paused = true)]
async fn one_broker_is_compared_one_at_a_time() {
    let scene = Scene::new();
    scene.log.set_proposals(Proposals::Hold);
    let spawn = |seq| tokio::spawn(scene.register(registration("a", seq, &["T"])));
    let (first, second) = (spawn(1), spawn(1));
    sleep(Duration::from_millis(100)).await;
    assert_eq!(scene.log.held(), 1, "the retry waits for the first");
    scene.log.decide(Decision::Apply);
    let first = first.await.expect("no panic").expect("registered");
    let second = second.await.expect("no panic").expect("a retry");
    assert_eq!(first.epoch, second.epoch);
    assert!(first.changed && !second.changed);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_lost_is_unknown_and_the_retry_finds_it_done() {
    let scene = Scene::new();
    scene.log.set_proposals(Proposals::ApplyAndForget);
    let lost = scene.register(registration("a", 1, &["T"])).await.expect_err("lost");
    assert_eq!(lost.wire().status, 504);
    scene.log.set_proposals(Proposals::Apply);
    let index = scene.log.last_index();
    let retry = scene.register(registration("a", 1, &["T"])).await.expect("done before");
    assert!(!retry.changed);
    assert_eq!(scene.log.last_index(), index);
}

#[tokio::test(start_paused = true)]
async fn a_patch_merges_is_idempotent_and_renews() {
    let scene = Scene::new();
    let epoch = scene.register(registration("a", 1, &["A", "B"])).await.expect("registered").epoch;
    let patch = Patch {
        key: master("a"),
        claim: Claim { incarnation: 1, seq: 2 },
        epoch,
        data_version: None,
        topics: [("B".to_owned(), None), ("C".to_owned(), Some(queues()))].into(),
    };
    let send = |patch| scene.operator().patch(patch, scene.deadline());
    let patched = send(patch.clone()).await.expect("patched");
    assert_eq!(patched.epoch, epoch);
    let index = scene.log.last_index();
    for _ in 0..3 {
        sleep(Duration::from_secs(100)).await;
        send(patch.clone()).await.expect("a retry keeps it alive");
    }
    assert_eq!(scene.log.last_index(), index);
    assert_eq!(topics(&scene), ["A", "C"]);
    let moved = send(Patch { epoch: epoch + 1, ..patch }).await;
    assert_eq!(moved, Err(ServiceError::Moved { epoch }));
}

#[tokio::test(start_paused = true)]
async fn a_stock_broker_with_the_name_of_another_cluster_s_raises_the_alarm_and_is_registered() {
    for (address, stand) in [("elsewhere:1", 1), ("a:10911", 0)] {
        let scene = Scene::new();
        let first = Register { address: "a:10911".into(), ..stock_master("a", &["T", "U"]) };
        scene.register_stock(first.clone(), None).await.expect("registered");
        let key = BrokerKey { cluster: "D".into(), ..master("a") };
        let second = Register { key, address: address.into(), ..first };
        scene.register_stock(second, None).await.expect("registered, too");
        let alarms = scene.operator().alarms(scene.deadline()).await.expect("the leader's");
        assert_eq!(alarms.len(), stand, "{address}: a broker that has moved counts once");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stock_broker_s_deleted_topics_are_forgotten_at_its_next_full_registration() {
    let scene = Scene::new();
    let register = async |id, counter, topics: &[&str]| {
        let (key, address) = (BrokerKey { id, ..master("a") }, format!("a-{id}:1"));
        let data_version = DataVersion { counter, ..DataVersion::default() };
        let register =
            Register { key: key.clone(), address, data_version, ..stock_master("a", topics) };
        scene.register_stock(register, None).await.expect("registered");
        scene.tables().registration(&key).expect("it is alive").content.len()
    };
    register(1, 1, &["A", "B", "C"]).await;
    assert_eq!(register(1, 2, &["A", "C"]).await, 3, "a slave's topics have no routes yet");
    register(0, 1, &["A", "B", "C"]).await;
    scene.log.apply(RouteCommand::DeleteTopic { topic: "B".into(), cluster: None });
    assert_eq!(register(0, 2, &["D"]).await, 4, "the broker may still have B");
    assert_eq!(register(0, 3, &["A", "D"]).await, 3);
    assert_eq!(topics(&scene), ["A", "C", "D"]);
}

/// Stock broker "a" with this id, and the data version with this state version and counter.
fn versioned(id: u64, state_version: i64, counter: i64, topics: &[&str]) -> Register {
    let data_version = DataVersion { state_version, counter, timestamp: 1_000 + counter };
    Register { key: BrokerKey { id, ..master("a") }, data_version, ..stock_master("a", topics) }
}

#[tokio::test(start_paused = true)]
async fn a_stock_broker_that_has_left_controller_mode_gets_routes_for_new_topics() {
    let scene = Scene::new();
    for (state, counter, new) in [(1, 5, "A"), (0, 6, "B"), (0, 7, "C"), (0, 6, "Late")] {
        let register = versioned(0, state, counter, &["T", new]);
        scene.register_stock(register, None).await.expect("registered");
    }
    assert_eq!(topics(&scene), ["A", "B", "C", "T"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_registration_as_a_slave_does_not_remove_the_promoted_master() {
    let scene = Scene::new();
    let register = async |id, state, counter| {
        let answer = scene.register_stock(versioned(id, state, counter, &["A", "B"]), None).await;
        let ids = scene.tables().registrations_of("a").map(|live| live.key.id).collect::<Vec<_>>();
        (answer.is_ok(), ids)
    };
    assert_eq!(register(2, 1, 5).await, (true, vec![2]));
    assert_eq!(register(0, 2, 6).await, (true, vec![0]));
    assert_eq!(register(2, 1, 5).await, (false, vec![0]));
    assert_eq!(register(2, 3, 7).await, (true, vec![2]), "it has become a slave again");
    assert_eq!(register(0, 4, 8).await, (true, vec![0]));
    assert_eq!(register(1, 0, 8).await, (true, vec![1]), "it has left controller mode");
}

#[tokio::test(start_paused = true)]
async fn a_stock_broker_begins_anew_only_where_its_former_connection_renewed_the_live_epoch() {
    let scene = Scene::new();
    let register = async |former| {
        scene.register_stock(stock_master("a", &["A", "B"]), former).await.expect("registered")
    };
    let first = register(None).await;
    assert_eq!(first.content_digest, None, "what a write made of the content is not known yet");
    let epoch = first.registered.epoch;
    // The cases: a connection to another replica, one that knows an older epoch, and one that knows a later epoch.
    for former in [None, Some(epoch - 1), Some(epoch + 9)] {
        let joined = register(former).await;
        assert_eq!((joined.registered.epoch, joined.registered.changed), (epoch, false));
        assert!(joined.content_digest.is_some());
    }
    let second = register(Some(epoch)).await.registered;
    assert!(second.epoch > epoch && second.changed);
    assert_eq!(register(Some(epoch)).await.registered.epoch, second.epoch, "begun once");
    assert_eq!(scene.log.proposed().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_somebody_else_began_first_is_joined() {
    let scene = Scene::new();
    let first =
        scene.register_stock(stock_master("a", &["A", "B"]), None).await.expect("registered");
    let epoch = first.registered.epoch;
    scene.log.set_proposals(Proposals::Hold);
    let late = tokio::spawn(scene.register_stock(stock_master("a", &["A", "B", "C"]), Some(epoch)));
    scene.until_held(1).await;
    // The next epoch begins through an earlier leader's entry, which is applied before the held proposal.
    let claim = Some(Claim { incarnation: 2, seq: 1 });
    let successor = Register { claim, ..stock_master("a", &["A", "B"]) };
    let begun = scene.log.apply(RouteCommand::Register(successor));
    scene.log.set_proposals(Proposals::Apply);
    scene.log.decide(Decision::Apply);
    let late = late.await.expect("no panic").expect("joined").registered;
    assert_eq!(late.epoch, begun.index);
    assert!(scene.tables().topic("C").is_some());
}

#[tokio::test(start_paused = true)]
async fn repeats_are_answered_one_by_one_in_one_call() {
    let scene = Scene::new();
    let deadline = scene.deadline();
    let register = || scene.register_stock(stock_master("a", &["A", "B"]), None);
    let epoch = register().await.expect("registered").registered.epoch;
    let compared = register().await.expect("unchanged");
    let content_digest = compared.content_digest.expect("compared");
    let renewal = |epoch, content_digest| StockRenewal { key: master("a"), epoch, content_digest };
    let renewals = vec![
        renewal(epoch, Some(content_digest)),
        renewal(epoch, None),
        renewal(epoch, Some(content_digest ^ 1)),
        renewal(epoch + 1, Some(content_digest)),
        StockRenewal { key: master("nobody"), epoch, content_digest: None },
    ];
    let unchanged = StockRenewalAnswer::Unchanged { master: None };
    let anew = StockRenewalAnswer::CompareAnew;
    let caller = scene.operator();
    let asked = renewals.into_iter().map(|renewal| caller.renewal(renewal)).collect();
    let answers = scene.service.renew_stock_leases(asked, deadline).await;
    let expected = vec![unchanged.clone(), unchanged, anew.clone(), anew.clone(), anew];
    assert_eq!(answers, Ok(expected));
    scene.log.set_rounds(Rounds::Hold);
    let asked = vec![caller.renewal(renewal(epoch, None))];
    let refused = scene.service.renew_stock_leases(asked, deadline).await;
    assert_eq!(refused, Err(Unavailable::NoQuorum.into()));
}
