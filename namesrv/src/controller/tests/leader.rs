//! What a leader with a fake log does about a group.

use futures_util::FutureExt as _;
use signpost_testkit::wait::until_true;

use super::*;
use crate::access::{ACCESS_VERSION, Identity};
use crate::answers::Written;
use crate::controller::heartbeats::BROKERS_MAX;
use crate::errors::ServiceError;
use crate::fake_log::{Calls, Proposals, Rounds, Scene, by, registration};
use crate::log::Log as _;
use crate::routes::command::{Register, RouteCommand};
use crate::service::forwarding::call_handler;

fn lone_leader_of_a_pair() -> Scene {
    let scene = Scene::new();
    scene.log.set_status(|status| status.members.truncate(1));
    scene.log.apply(RouteCommand::SetClusterVersion(ACCESS_VERSION));
    scene.log.add_pair(&scene.service, "a", true);
    scene
}

async fn call(scene: &Scene, cluster: &str, call: GroupCall) -> Result<GroupState, ServiceError> {
    scene.operator().call_group((Some(cluster.into()), "a".into()), call, scene.deadline()).await
}

#[tokio::test(start_paused = true)]
async fn a_growing_log_is_recorded_at_first_and_then_every_five_minutes() {
    let scene = lone_leader_of_a_pair();
    for (length, seconds, recorded) in
        [(0, 5, None), (1, 3, Some(1)), (2, 280, Some(1)), (3, 20, Some(3))]
    {
        let (address, timeout, progress) = ("a-1:10911".into(), 600 * SECOND, Some(log(length)));
        let beat = Beat { address, timeout, progress, is_callable: false, ..beat(1) };
        scene.service.controller.hear(0, "a", beat);
        sleep(seconds * SECOND).await;
        assert_eq!(scene.tables().group("a").unwrap().logs.get(&1).copied(), recorded.map(log));
    }
}

#[tokio::test(start_paused = true)]
async fn members_are_heard_even_if_other_brokers_have_filled_the_table_of_heartbeats() {
    let scene = Scene::new();
    let controller = &scene.service.controller;
    (0..=BROKERS_MAX).for_each(|number| controller.hear(1, &number.to_string(), beat(1)));
    scene.log.apply(RouteCommand::SetClusterVersion(ACCESS_VERSION));
    scene.log.add_pair(&scene.service, "a", true);
    controller.hear(1, "a", Beat { cluster: "D".into(), address: "a-1:10911".into(), ..beat(1) });
    let heard = controller.heard_of(&["a".into(), "0".into(), BROKERS_MAX.to_string()]);
    assert_eq!(Vec::from_iter(heard.iter().map(Vec::len)), [2, 1, 0]);
    controller.heartbeats.lock().sweep(3_600 * SECOND, |_| None);
    assert!(controller.heartbeats.lock().has_room_for("b", &beat(1)), "a sweep makes room");
}

#[tokio::test(start_paused = true)]
async fn a_leader_elects_nobody_in_a_new_term_until_it_has_caught_up() {
    // The second time, the worker sleeps through the time in which this replica does not lead.
    for follows_for in [5 * SECOND, Duration::ZERO] {
        let scene = lone_leader_of_a_pair();
        let master = || scene.tables().group("a").and_then(|group| group.master());
        sleep(SECOND).await;
        scene.log.set_rounds(Rounds::Hold);
        scene.log.begin_term(2, 2);
        sleep(follows_for).await;
        scene.log.begin_term(3, 1);
        let controller = &scene.service.controller;
        controller.heartbeats.lock().set_unregistered("a", "a-1:10911", Some(controller.now()));
        sleep(5 * SECOND).await;
        assert_eq!(master(), Some(1), "it has followed for {follows_for:?}");
        scene.log.set_rounds(Rounds::Confirm);
        sleep(SECOND).await;
        assert_eq!(master(), Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_master_is_replaced_only_with_a_majority_and_without_the_brake() {
    for (case, master) in [("silent", 2), ("heard", 1), ("no majority", 1), ("brake", 1)] {
        let [scene, second, third] = [(); 3].map(|()| lone_leader_of_a_pair());
        scene.log.set_status(|status| status.members = Scene::new().log.status().members);
        for name in ["b", "c", "d", "e", "f"].into_iter().filter(|_| case == "brake") {
            let missing = Register { lease_ttl_ms: 8_000, ..registration(name, 1, &[]) };
            scene.log.apply(RouteCommand::Register(missing));
        }
        for (id, peer, away_ms) in [(2, &second, 300), (3, &third, 400)] {
            let (answer, away) = (call_handler(&peer.service), Duration::from_millis(away_ms));
            let late =
                move |from, call| answer(from, call).then(move |it| sleep(away).map(|()| it));
            scene.log.set_peer_of(id, Arc::new(move |from, call| late(from, call).boxed()));
        }
        let address = "a-1:10911".into();
        let beat = Beat { address, progress: None, is_callable: false, ..beat(1) };
        let hear = |at: &Scene| at.service.controller.hear(0, "a", beat.clone());
        [&scene, &second, &third].into_iter().for_each(hear);
        sleep(8 * SECOND).await;
        (case == "heard").then(|| hear(&third));
        (case == "no majority").then(|| scene.log.set_calls(Calls::Refuse));
        sleep(5 * SECOND).await;
        // The leader remembers what the third replica has heard, also when that one has restarted.
        scene.log.set_peer_of(3, call_handler(&Scene::new().service));
        sleep(3 * SECOND).await;
        assert_eq!(scene.tables().group("a").unwrap().master(), Some(master), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_master_that_has_returned_is_not_replaced_because_a_lagging_replica_saw_it_stop() {
    for (has_returned, master) in [(true, 1), (false, 2)] {
        let [scene, lagging] = [(); 2].map(|()| lone_leader_of_a_pair());
        lagging.log.begin_term(2, 2);
        let controller = &lagging.service.controller;
        controller.heartbeats.lock().set_unregistered("a", "a-1:10911", Some(controller.now()));
        if has_returned {
            let master = Register { address: "a-1:10911".into(), ..registration("a", 1, &[]) };
            scene.log.apply(RouteCommand::Register(master));
        }
        scene.log.set_status(|status| status.members = Scene::new().log.status().members);
        scene.log.set_peer(call_handler(&lagging.service));
        scene.log.begin_term(3, 1);
        sleep(5 * SECOND).await;
        assert_eq!(scene.tables().group("a").unwrap().master(), Some(master), "{has_returned}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_repeated_requests_of_brokers_that_wait_for_an_election_write_no_log_entry() {
    let (scene, change) = (Scene::new(), GroupChange::Adopt { master_epoch: 2 });
    scene.log.apply(RouteCommand::SetClusterVersion(ACCESS_VERSION));
    scene.log.add_pair(&scene.service, "a", false);
    let adopt = RouteCommand::ChangeGroup { cluster: "C".into(), name: "a".into(), change };
    scene.log.apply(by(Identity::Operator { replica: 1 }, adopt));
    let (caller, members) = (scene.operator(), [1].into());
    let set = GroupCall::SetInSync { master: 1, master_epoch: 2, in_sync_epoch: 2, members };
    for (cluster, why) in [("C", "not its master"), ("D", "belongs to the cluster C")] {
        assert!(call(&scene, cluster, set.clone()).await.unwrap_err().to_string().contains(why));
    }
    let claim = GroupCall::ClaimId { id: 2, check_code: "a-2:10911".into() };
    caller.call_group::<Written>((None, "a".into()), claim, scene.deadline()).await.unwrap();
    assert_eq!(scene.log.proposed(), []);
}

#[tokio::test(start_paused = true)]
async fn an_awaited_master_whose_log_is_in_doubt_is_elected_only_by_force() {
    let (scene, change) = (lone_leader_of_a_pair(), GroupChange::Adopt { master_epoch: 2 });
    let mut register = Register { address: "a-1:10911".into(), ..registration("a", 1, &[]) };
    register.data_version.state_version = 2;
    scene.log.apply(RouteCommand::Register(register));
    let adopt = RouteCommand::ChangeGroup { cluster: "C".into(), name: "a".into(), change };
    scene.log.apply(by(Identity::Operator { replica: 1 }, adopt));
    assert!(scene.tables().group("a").unwrap().may_elect(1), "it is awaited");
    for (id, force) in [(None, false), (Some(1), false), (Some(1), true)] {
        let answer = call(&scene, "C", GroupCall::Elect { id, force }).await;
        let cause = answer.ok().map(|state| state.group.elections[1].cause);
        assert_eq!(cause, force.then_some(ElectionCause::Forced));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slave_silent_for_half_its_timeout_is_elected_only_by_force_and_a_dead_one_is_not_added()
{
    let scene = lone_leader_of_a_pair();
    sleep(310 * SECOND).await;
    for force in [false, true] {
        let answer = call(&scene, "C", GroupCall::Elect { id: Some(2), force }).await;
        let cause = answer.ok().map(|state| state.group.elections[1].cause);
        assert_eq!(cause, force.then_some(ElectionCause::Operator), "no loss is accepted");
    }
    scene.service.controller.connection_ended(0);
    let members = [1, 2].into();
    let add = GroupCall::SetInSync { master: 2, master_epoch: 2, in_sync_epoch: 3, members };
    assert!(call(&scene, "C", add).await.unwrap_err().to_string().contains("no heartbeats"));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_skips_looks_still_acts_on_each_unexpected_heartbeat() {
    let slave = Beat { address: "a-2:10911".into(), timeout: 600 * SECOND, ..beat(2) };
    let later = Some(Progress { epoch: 7, max_offset: 0 });
    let impatient =
        Beat { address: "a-1:10911".into(), timeout: SECOND, progress: None, ..beat(1) };
    for (beat, epoch_and_members) in [
        (Beat { progress: later, ..slave }, (7, 2)),
        (beat(3), (1, 3)),
        (impatient, (2, 2)),
        // This one has the id of a live member, at another address.
        (Beat { progress: later, ..beat(2) }, (1, 2)),
    ] {
        let scene = lone_leader_of_a_pair();
        // After 5 s all notices are sent, and the next regular check is more than 3 s away.
        sleep(5 * SECOND).await;
        scene.service.controller.hear(0, "a", Beat { is_callable: false, ..beat });
        sleep(3 * SECOND).await;
        let group = scene.tables().group("a").map(|of| (of.master_epoch, of.members.len()));
        assert_eq!(group, Some(epoch_and_members));
        assert_eq!(scene.service.controller.heard_of(&["a".into()])[0].len(), epoch_and_members.1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_that_was_decided_in_an_earlier_term_is_refused() {
    let scene = lone_leader_of_a_pair();
    scene.log.set_proposals(Proposals::Delay(SECOND));
    let controller = &scene.service.controller;
    controller.heartbeats.lock().set_unregistered("a", "a-1:10911", Some(controller.now()));
    until_true("the election is proposed", || !scene.log.proposed().is_empty()).await;
    controller.heartbeats.lock().set_unregistered("a", "a-1:10911", None);
    scene.log.begin_term(3, 1);
    scene.log.set_proposals(Proposals::Apply);
    sleep(5 * SECOND).await;
    assert_eq!(scene.tables().group("a").unwrap().master(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_return_is_learned_from_a_snapshot_is_not_stopping() {
    let (scene, other) = (lone_leader_of_a_pair(), lone_leader_of_a_pair());
    sleep(SECOND).await;
    let (heartbeats, now) = (&scene.service.controller.heartbeats, scene.service.controller.now());
    heartbeats.lock().set_unregistered("a", "a-2:10911", Some(now));
    let mut slave = Register { address: "a-2:10911".into(), ..registration("a", 1, &[]) };
    slave.key.id = 2;
    other.log.apply(RouteCommand::Register(slave));
    scene.log.install_snapshot_of(&other.log);
    sleep(SECOND).await;
    assert!(heartbeats.lock().of("a", now).all(|heard| !heard.is_stopping));
}
