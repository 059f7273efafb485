//! Brokers that are slow to obey: dead but still registered, of the first release, or refusing other topics.

use super::*;

/// Registers "a" as an embedded broker that replicas may not call, and deletes its topic T.
async fn deleted_at_a_silent_broker() -> Scene {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["a", "T"])).await.expect("registered");
    scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
    scene
}

#[tokio::test(start_paused = true)]
async fn a_deletion_outlasts_the_lease_of_a_dead_broker_that_cannot_be_called() {
    for is_created_again in [false, true] {
        let scene = deleted_at_a_silent_broker().await;
        if is_created_again {
            let changed = scene.change("T", put("a", None)).await.expect("accepted");
            assert_contains(&changed.missing[0].reason, &["has not deleted the former topic"]);
        }
        assert!(!scene.is_routed("T"));
        sleep(Duration::from_secs(200)).await;
        assert!(scene.tables().live_master("a").is_none());
        assert!(pending::of_topic(&scene.tables(), "T")["a"].delete.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_master_that_leaves_while_the_topic_is_created_again_has_not_deleted_it() {
    let scene = deleted_at_a_silent_broker().await;
    let (changed, ()) = tokio::join!(scene.change("T", put("a", None)), async {
        sleep(Duration::from_secs(1)).await;
        scene.log.apply(unregistration(master("a")));
    });
    assert_eq!(changed.expect("accepted").missing.len(), 1);
    assert!(pending::of_topic(&scene.tables(), "T")["a"].delete.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_deletes_the_former_topic_late_gets_the_new_one_at_once() {
    let scene = deleted_at_a_silent_broker().await;
    scene.change("T", put("a", None)).await.expect("accepted");
    scene.register(registration("a", 2, &["a"])).await.expect("it has deleted the topic");
    sleep(Duration::from_secs(2)).await;
    let todo = &pending::of_topic(&scene.tables(), "T")["a"];
    assert!(scene.is_routed("T") && todo.delete.is_none() && todo.put.is_some(), "{todo:?}");
}

#[tokio::test(start_paused = true)]
async fn a_live_broker_that_never_asks_is_routed_again_in_the_end() {
    let scene = deleted_at_a_silent_broker().await;
    scene.change("T", put("a", None)).await.expect("accepted");
    let epoch = scene.tables().live_master("a").expect("registered").epoch;
    for _ in 0..5 {
        sleep(Duration::from_secs(30)).await;
        let heartbeat = crate::answers::Heartbeat { key: master("a"), incarnation: None, epoch };
        scene.operator().heartbeat(heartbeat, scene.deadline()).await.expect("renewed");
    }
    assert!(scene.is_routed("T") && !scene.is_pending());
}

#[tokio::test]
async fn a_broker_that_refuses_is_told_all_its_changes_in_one_pass() {
    let scene = Scene::on_loopback(|_| ());
    for number in 0..20 {
        scene.log.apply(put_kv(PENDING_TOPICS, &format!("T{number:02}"), r#"{"a":{"delete":1}}"#));
    }
    let (_, broker) = scene.start(Broker { fails: Some("no"), ..Broker::default() }, &[]).await;
    until_true("the last topic is tried", || asked(&broker).contains(&deleted("T19"))).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_is_remembered_although_the_callers_time_is_up() {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["T"])).await.expect("registered");
    scene.log.set_proposals(Proposals::Hold);
    let (caller, tick) = (scene.service.own_caller("TEST"), Duration::from_millis(10));
    let deadline = tokio::time::Instant::now() + tick * 3 / 2;
    let deciding = async {
        for _ in 0..2 {
            sleep(tick).await;
            assert!(scene.log.decide(Decision::Apply));
        }
    };
    let deleting = scene.service.lead_change(&caller, "T".into(), TopicChange::Delete, deadline);
    let (changed, ()) = tokio::join!(deleting, deciding);
    let reason = &changed.expect("deleted").missing[0].reason;
    assert!(scene.is_pending() && !reason.contains("repeat"), "{reason}");
}
