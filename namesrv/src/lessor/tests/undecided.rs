//! What happens to a broker while an expiry of it is being decided.

use super::*;

#[tokio::test(start_paused = true)]
async fn while_an_expiry_is_undecided_a_heartbeat_waits_and_then_hears_of_it() {
    let (scene, epoch) = Scene::with_an_expiry_under_way().await;
    let heartbeat = scene.heartbeat("a", epoch);
    sleep(Duration::from_secs(1)).await;
    assert!(!heartbeat.is_finished(), "not acknowledged before the outcome is known");
    assert!(scene.log.decide(Decision::Apply));
    assert_eq!(heartbeat.await.expect("no panic"), Err(ServiceError::Expired));
}

#[tokio::test(start_paused = true)]
async fn an_expiry_that_was_not_proposed_leaves_the_lease_to_be_renewed() {
    let (scene, epoch) = Scene::with_an_expiry_under_way().await;
    let heartbeat = scene.heartbeat("a", epoch);
    sleep(Duration::from_secs(1)).await;
    scene.log.set_proposals(Proposals::Apply);
    assert!(scene.log.decide(Decision::Fail(ProposeError::Overloaded)));
    heartbeat.await.expect("no panic").expect("renewed");
    sleep(TTL - Duration::from_secs(1)).await;
    assert!(scene.is_alive("a"), "for a full ttl");
}

#[tokio::test(start_paused = true)]
async fn an_expiry_with_an_unknown_outcome_is_answered_503_and_a_later_round_decides() {
    let (scene, epoch) = Scene::with_an_expiry_under_way().await;
    let heartbeat = scene.heartbeat("a", epoch);
    sleep(Duration::from_secs(1)).await;
    scene.log.begin_term(2, 1);
    assert!(scene.log.decide(Decision::Fail(ProposeError::Unknown)));
    let answer = heartbeat.await.expect("no panic");
    assert_eq!(answer, Err(Unavailable::ExpiryUndecided.into()));
    let again = scene.heartbeat("a", epoch).await.expect("no panic");
    again.expect("its own round shows that the broker is still registered");
}

#[tokio::test(start_paused = true)]
async fn an_expiry_still_under_way_stays_undecided_in_a_new_term_of_the_same_leader() {
    let (scene, epoch) = Scene::with_an_expiry_under_way().await;
    // Lost and won again before the proposal reached the log: it lands in the new term.
    scene.log.begin_term(3, 1);
    sleep(Duration::from_secs(2)).await;
    let heartbeat = scene.heartbeat("a", epoch);
    sleep(Duration::from_secs(1)).await;
    assert!(!heartbeat.is_finished(), "acknowledged, it would be lost when the entry is applied");
    assert!(scene.log.decide(Decision::Apply));
    assert_eq!(heartbeat.await.expect("no panic"), Err(ServiceError::Expired));
}

#[tokio::test(start_paused = true)]
async fn an_expiry_of_a_former_epoch_is_refused_and_harms_nobody() {
    let (scene, old) = Scene::with_an_expiry_under_way().await;
    let late = scene.heartbeat("a", old);
    // The broker was restarted meanwhile.
    let restarted = Register {
        claim: Some(Claim { incarnation: 2, seq: 1 }),
        ..registration("a", 1, &["TopicA"])
    };
    scene.log.apply(RouteCommand::Register(restarted));
    scene.log.set_proposals(Proposals::Apply);
    assert!(scene.log.decide(Decision::Apply));
    let answer = late.await.expect("no panic").expect_err("another process lives");
    assert_eq!(answer.wire().reason, Some("superseded"));
    sleep(TTL - SCAN).await;
    assert!(scene.is_alive("a"), "the new epoch has a lease of its own");
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_registration_waits_for_the_outcome_of_the_expiry_too() {
    let (scene, _) = Scene::with_an_expiry_under_way().await;
    let repeat = tokio::spawn(scene.register(registration("a", 1, &["TopicA"])));
    sleep(Duration::from_secs(1)).await;
    assert!(!repeat.is_finished());
    assert!(scene.log.decide(Decision::Apply));
    assert_eq!(repeat.await.expect("no panic"), Err(ServiceError::Expired));
}

#[tokio::test(start_paused = true)]
async fn a_changed_registration_that_races_its_expiry_is_not_called_done() {
    let (scene, _) = Scene::with_an_expiry_under_way().await;
    let change = tokio::spawn(scene.register(registration("a", 2, &["TopicA", "TopicB"])));
    until(|| scene.log.held() == 2).await;
    // The change is applied first; the expiry names the same epoch and is applied after it.
    assert!(scene.log.decide_at(1, Decision::Apply));
    sleep(Duration::from_secs(1)).await;
    assert!(!change.is_finished(), "its lease is still being decided");
    assert!(scene.log.decide(Decision::Apply));
    let answer = change.await.expect("no panic").expect_err("it is gone");
    assert_eq!(answer.wire().status, 504, "it was visible for a moment: {answer}");
}
