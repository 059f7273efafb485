//! Tests the rules of "How 7 is kept" (docs/GUARANTEES.md): each test fails when the code for its rule is removed.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use signpost_raft::machine::Index;
use signpost_testkit::wait::until_within;
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep};

use crate::alarms::{MASS_EXPIRY, NAME_IN_TWO_CLUSTERS};
use crate::answers::{Heartbeat, Renewed};
use crate::config::NodeConfig;
use crate::errors::{ServiceError, Unavailable};
use crate::fake_log::{Decision, FakeLog, Proposals, Rounds, Scene, expiry, master, registration};
use crate::log::ProposeError;
use crate::routes::command::{Claim, Register, RouteCommand, RouteOutcome};

const TTL: Duration = Duration::from_secs(120);
/// The longest pause between two scans, whatever `--scan-interval` is.
const SCAN: Duration = Duration::from_millis(800);
/// A silent broker is gone this long after its ttl, with a second to spare.
const SOON: Duration = Duration::from_secs(3);

impl Scene {
    /// Broker "a" has fallen silent, and the proposal of its expiry is held. Also returns its epoch.
    async fn with_an_expiry_under_way() -> (Self, Index) {
        let scene = Self::new();
        let epoch = scene.add_broker("a").await;
        scene.log.set_proposals(Proposals::Hold);
        within(2 * TTL, || scene.log.held() > 0).await;
        (scene, epoch)
    }

    /// Registers a broker, and returns its epoch.
    async fn add_broker(&self, name: &str) -> Index {
        self.register(registration(name, 1, &["TopicA"])).await.expect("registered").epoch
    }

    fn heartbeat(&self, name: &str, epoch: Index) -> JoinHandle<Result<Renewed, ServiceError>> {
        let heartbeat = Heartbeat { key: master(name), incarnation: Some(1), epoch };
        tokio::spawn(self.operator().heartbeat(heartbeat, self.deadline()))
    }

    /// A broker that renews every 30 s and asks again a second after each failure.
    fn keep(&self, name: &str, epoch: Index) {
        let (scene, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            loop {
                let renewed = scene.heartbeat(&name, epoch).await.expect("no panic");
                sleep(Duration::from_secs(if renewed.is_ok() { 30 } else { 1 })).await;
            }
        });
    }

    fn is_alive(&self, name: &str) -> bool {
        self.tables().registration(&master(name)).is_some()
    }
}

/// Waits until `holds` returns true, and fails if that takes longer than `limit`.
async fn within(limit: Duration, holds: impl Fn() -> bool) {
    until_within(limit, "it holds", async || holds().ok_or("not yet")).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_goes_in_ttl_and_two_seconds_and_a_kept_one_stays() {
    let scene = Scene::new();
    let silent = scene.add_broker("silent").await;
    let kept = scene.add_broker("kept").await;
    scene.keep("kept", kept);
    let from = Instant::now();
    let index = scene.log.last_index();

    sleep(TTL - Duration::from_millis(1)).await;
    assert!(scene.is_alive("silent"), "no lease ends early");
    assert_eq!(scene.log.last_index(), index, "heartbeats write nothing to the log");
    within(2 * TTL, || !scene.is_alive("silent")).await;
    assert!(from.elapsed() <= TTL + Duration::from_secs(2), "{:?}", from.elapsed());
    assert!(scene.is_alive("kept"));
    let answer = scene.heartbeat("silent", silent).await.expect("no panic");
    assert_eq!(answer, Err(ServiceError::Expired));
    assert_eq!(scene.service.counters.expired_silent.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_is_judged_after_a_round_begun_after_it_arrived() {
    let scene = Scene::new();
    let epoch = scene.add_broker("a").await;
    scene.log.set_rounds(Rounds::Delay(Duration::from_millis(50)));
    let heartbeat = scene.heartbeat("a", epoch);
    sleep(Duration::from_millis(10)).await;
    // Meanwhile an expiry is applied that an earlier leader proposed, and that this leader knows nothing of.
    assert_eq!(scene.log.apply(expiry(master("a"), epoch)).outcome, RouteOutcome::Expired);
    assert_eq!(heartbeat.await.expect("no panic"), Err(ServiceError::Expired));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_nothing_is_acknowledged_and_nobody_expires() {
    let scene = Scene::new();
    let epoch = scene.add_broker("a").await;
    scene.log.set_rounds(Rounds::Hold);
    let answer = scene.heartbeat("a", epoch).await.expect("no panic");
    assert_eq!(answer, Err(Unavailable::NoQuorum.into()));
    sleep(3 * TTL).await;
    assert_eq!(scene.log.expiries(), 0, "the scanner needs a confirmed round");
    assert!(scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn what_was_overdue_at_one_scan_only_is_not_proposed() {
    let scene = Scene::new();
    // The lease is overdue at the scan 122.6 s after the start, and not yet at the one before.
    sleep(Duration::from_secs(2)).await;
    let epoch = scene.add_broker("a").await;
    sleep(Duration::from_secs(121)).await;
    assert_eq!(scene.log.expiries(), 0, "once overdue");
    scene.heartbeat("a", epoch).await.expect("no panic").expect("renewed at the last moment");
    sleep(Duration::from_secs(20)).await;
    assert_eq!(scene.log.expiries(), 0);
    assert!(scene.is_alive("a"));
}

#[tokio::test(start_paused = true)]
async fn a_new_term_gives_every_broker_its_full_ttl() {
    let scene = Scene::new();
    scene.add_broker("a").await;
    sleep(TTL - Duration::from_secs(1)).await;
    scene.log.begin_term(2, 2);
    sleep(Duration::from_millis(500)).await;
    // Only the term number shows the new leadership: both changes may have come as one notification.
    scene.log.begin_term(3, 1);
    sleep(TTL - Duration::from_secs(1)).await;
    assert!(scene.is_alive("a"), "it may have renewed under the leader of term 2");
    within(SOON, || !scene.is_alive("a")).await;
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_neither_acknowledges_nor_expires() {
    let scene = Scene::new();
    let epoch = scene.add_broker("a").await;
    let confirm = async || scene.service.rounds.confirm(scene.deadline()).await.expect("a round");
    let own_round = confirm().await;
    scene.log.begin_term(2, 2);
    let round = confirm().await;
    let heartbeat = Heartbeat { key: master("a"), incarnation: Some(1), epoch };
    let renewed = scene.service.lessor.renew(&round, &heartbeat).err();
    std::assert_matches!(renewed, Some(ServiceError::Unavailable(Unavailable::NotLeader { .. })));
    sleep(3 * TTL).await;
    assert_eq!(scene.log.expiries(), 0);
    scene.log.begin_term(3, 1);
    scene.service.lessor.note_round(&confirm().await);
    let renewed = scene.service.lessor.renew(&own_round, &heartbeat);
    assert!(matches!(renewed, Ok(super::RenewalOutcome::Outdated)), "not even if it leads again");
}

#[tokio::test(start_paused = true)]
async fn a_paused_leader_takes_nobody_away_when_it_goes_on() {
    let scene = Scene::new();
    let kept = scene.add_broker("kept").await;
    scene.add_broker("silent").await;
    sleep(Duration::from_secs(1)).await;
    // This simulates a pause of the process: nothing runs, and then all timers are due at once.
    advance(3 * TTL).await;
    scene.keep("kept", kept);
    let resumed = Instant::now();
    sleep(TTL - Duration::from_secs(1)).await;
    assert!(scene.is_alive("kept") && scene.is_alive("silent"));
    assert!(scene.service.lessor.counters.long_gaps.load(Relaxed) >= 1);
    within(2 * TTL, || !scene.is_alive("silent")).await;
    assert!(resumed.elapsed() <= TTL + 2 * SCAN + Duration::from_secs(1));
    assert!(scene.is_alive("kept"));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_cut_off_in_its_own_term_takes_nobody_away() {
    let scene = Scene::new();
    let kept = scene.add_broker("kept").await;
    scene.add_broker("silent").await;
    scene.keep("kept", kept);
    sleep(Duration::from_secs(1)).await;
    scene.log.set_rounds(Rounds::Hold);
    sleep(2 * TTL).await;
    scene.log.set_rounds(Rounds::Confirm);
    sleep(TTL - Duration::from_secs(1)).await;
    assert!(scene.is_alive("kept") && scene.is_alive("silent"));
    within(SOON, || !scene.is_alive("silent")).await;
    assert!(scene.is_alive("kept"));
}

#[tokio::test(start_paused = true)]
async fn a_short_ttl_is_looked_at_more_often() {
    let scene = Scene::new();
    sleep(Duration::from_secs(10)).await;
    let register = Register { lease_ttl_ms: 1_000, ..registration("a", 1, &["TopicA"]) };
    scene.register(register).await.expect("registered");
    // The next scan may be `SCAN` away. Only later pauses are shortened to fit the ttl.
    let limit = Duration::from_secs(1) + SCAN + Duration::from_millis(300);
    within(limit, || !scene.is_alive("a")).await;
}

#[tokio::test(start_paused = true)]
async fn missed_scans_are_not_made_up_for() {
    let scene = Scene::new();
    sleep(Duration::from_secs(6)).await;
    let before = scene.service.lessor.counters.scans.load(Relaxed);
    advance(Duration::from_hours(1)).await;
    sleep(Duration::from_secs(1)).await;
    assert!(scene.service.lessor.counters.scans.load(Relaxed) <= before + 2);
}

#[tokio::test(start_paused = true)]
async fn of_twenty_brokers_twelve_cut_off_lose_none_until_the_brake_is_released() {
    let scene = Scene::new();
    for number in 0..20 {
        let name = format!("b{number}");
        let epoch = scene.add_broker(&name).await;
        if number >= 12 {
            scene.keep(&name, epoch);
        }
    }
    let alive = || (0..20).filter(|number| scene.is_alive(&format!("b{number}"))).count();
    sleep(TTL + SOON + Duration::from_secs(60)).await;
    assert_eq!(alive(), 20, "not one is lost before the brake holds");
    let alarms = scene.operator().alarms(scene.deadline()).await.expect("the leader's");
    assert_eq!(alarms.len(), 1);
    assert_eq!(alarms[0].kind, MASS_EXPIRY);
    assert!(scene.service.counters().brake_holds);

    let release = || scene.operator().release_alarm(MASS_EXPIRY.into(), scene.deadline());
    release().await.expect("it stood");
    within(2 * SCAN, || alive() == 8).await;
    sleep(TTL).await;
    assert_eq!(alive(), 8, "those who renewed stay");
    assert_eq!(release().await.expect_err("none stands").wire().status, 404);
}

#[tokio::test(start_paused = true)]
async fn brokers_that_return_one_by_one_from_a_partition_all_stay() {
    let (scene, mut brokers) = (Scene::new(), Vec::new());
    for name in (0..12).map(|number| format!("b{number}")) {
        brokers.push((scene.add_broker(&name).await, name));
    }
    sleep(2 * TTL).await;
    let (_, dead) = brokers.pop().expect("twelve");
    for (epoch, name) in &brokers {
        scene.keep(name, *epoch);
        sleep(SOON).await;
    }
    assert!(!scene.service.counters().brake_holds);
    within(TTL / 2, || !scene.is_alive(&dead)).await;
    assert!(brokers.iter().all(|(_, name)| scene.is_alive(name)));
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_keeps_no_brake_and_no_alarm_that_only_a_leader_can_release() {
    let scene = Scene::new();
    for number in 0..6 {
        scene.add_broker(&format!("b{number}")).await;
    }
    let alarms = &scene.service.lessor.alarms;
    alarms.raise(NAME_IN_TWO_CLUSTERS, "b0".into());
    let raised = || [MASS_EXPIRY, NAME_IN_TWO_CLUSTERS].map(|kind| alarms.stands(kind));
    sleep(TTL).await;
    assert_eq!((scene.service.counters().brake_holds, raised()), (true, [true; 2]));
    scene.log.begin_term(2, 2);
    sleep(2 * SCAN).await;
    assert_eq!((scene.service.counters().brake_holds, raised()), (false, [false; 2]));
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_was_there_before_the_leader_started_has_a_lease_too() {
    let register = RouteCommand::Register(registration("a", 1, &["TopicA"]));
    let (log, service) = FakeLog::lead_with(NodeConfig::new(1, "test"), vec![register]);
    let scene = Scene { log, service };
    sleep(TTL - Duration::from_secs(1)).await;
    assert!(scene.is_alive("a"));
    within(SOON, || !scene.is_alive("a")).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_counts_the_expiries_that_it_saw_since_its_start_unless_it_was_cut_off() {
    for (was_cut_off, is_snapshot) in [(false, false), (true, false), (true, true)] {
        let names = Vec::from_iter((0..10).map(|number| format!("b{number}")));
        let register = |name: &String| RouteCommand::Register(registration(name, 1, &["TopicA"]));
        let start = |id| {
            FakeLog::lead_with(NodeConfig::new(id, "test"), names.iter().map(register).collect())
        };
        let (log, service) = start(1);
        log.begin_term(2, 2);
        sleep(SCAN).await;
        if was_cut_off {
            log.set_rounds(Rounds::Hold);
            sleep(10 * TTL).await;
        }
        let expiring = if is_snapshot { start(2).0 } else { log.clone() };
        for (epoch, name) in (2..).zip(&names[..6]) {
            assert_eq!(expiring.apply(expiry(master(name), epoch)).outcome, RouteOutcome::Expired);
        }
        if is_snapshot {
            log.install_snapshot_of(&expiring);
        }
        log.set_rounds(Rounds::Confirm);
        log.begin_term(3, 1);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(service.counters().brake_holds, !was_cut_off, "{was_cut_off} {is_snapshot}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_without_a_round_breaks_the_succession() {
    let scene = Scene::new();
    sleep(Duration::from_secs(2)).await;
    scene.add_broker("a").await;
    // The lease is overdue from 122 s on. Scans begin at 122.6 s, 123.4 s and 125 s, and the second one gets no quorum
    // before its deadline.
    sleep(Duration::from_secs(121)).await;
    scene.log.set_rounds(Rounds::Hold);
    sleep(Duration::from_millis(1_500)).await;
    scene.log.set_rounds(Rounds::Confirm);
    sleep(Duration::from_millis(900)).await;
    assert_eq!(scene.log.expiries(), 0, "overdue at two scans, but not at two in succession");
    within(2 * SCAN, || !scene.is_alive("a")).await;
}

#[tokio::test(start_paused = true)]
async fn while_an_expiry_is_undecided_a_heartbeat_waits_and_then_hears_of_it() {
    for is_elected_again in [false, true] {
        let (scene, epoch) = Scene::with_an_expiry_under_way().await;
        is_elected_again.then(|| scene.log.begin_term(3, 1));
        sleep(Duration::from_secs(2)).await;
        let heartbeat = scene.heartbeat("a", epoch);
        sleep(Duration::from_secs(1)).await;
        assert!(!heartbeat.is_finished(), "not acknowledged before the outcome is known");
        assert!(scene.log.decide(Decision::Apply));
        assert_eq!(heartbeat.await.expect("no panic"), Err(ServiceError::Expired));
    }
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
async fn an_expiry_that_waits_for_its_turn_is_dropped_when_another_replica_has_led() {
    let scene = Scene::new();
    for number in 0..=super::expiry::PROPOSALS_AT_ONCE {
        scene.add_broker(&format!("b{number}")).await;
    }
    scene.log.set_proposals(Proposals::Hold);
    within(TTL, || scene.service.lessor.release_brake()).await;
    within(TTL, || scene.log.held() > 0).await;
    // The leader of term 2 may have renewed the lease of the one broker whose expiry is not in the log.
    scene.log.begin_term(3, 1);
    scene.log.set_proposals(Proposals::Apply);
    while scene.log.decide(Decision::Apply) {}
    sleep(TTL - SCAN).await;
    assert_eq!(scene.tables().registrations().count(), 1);
    // The other expiries have made the brake hold for a ttl.
    within(TTL / 2 + SOON + SCAN, || scene.tables().registrations().count() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn an_expiry_of_a_former_epoch_is_refused_and_harms_nobody() {
    let (scene, old) = Scene::with_an_expiry_under_way().await;
    let late = scene.heartbeat("a", old);
    // The broker was restarted meanwhile.
    let claim = Some(Claim { incarnation: 2, seq: 1 });
    let restarted = Register { claim, ..registration("a", 1, &["TopicA"]) };
    scene.log.apply(RouteCommand::Register(restarted));
    scene.log.set_proposals(Proposals::Apply);
    assert!(scene.log.decide(Decision::Apply));
    let answer = late.await.expect("no panic").expect_err("another process lives");
    assert_eq!(answer.wire().reason, "superseded");
    sleep(TTL - SCAN).await;
    assert!(scene.is_alive("a"), "the new epoch has a lease of its own");
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_registration_waits_for_the_outcome_of_the_expiry_too() {
    let (scene, epoch) = Scene::with_an_expiry_under_way().await;
    let repeat = tokio::spawn(scene.register(registration("a", 1, &["TopicA"])));
    sleep(Duration::from_secs(1)).await;
    assert!(!repeat.is_finished());
    assert!(scene.log.decide(Decision::Apply));
    assert_eq!(repeat.await.expect("no panic"), Err(ServiceError::Expired));
    // A retry after the removal is refused too, and a later write begins a new epoch.
    scene.log.set_proposals(Proposals::Apply);
    assert_eq!(scene.register(registration("a", 1, &["TopicA"])).await, Err(ServiceError::Expired));
    let anew = scene.register(registration("a", 2, &["TopicA"])).await.expect("registered");
    assert!(anew.epoch > epoch);
}

#[tokio::test(start_paused = true)]
async fn a_changed_registration_that_races_its_expiry_is_not_called_done() {
    let (scene, _) = Scene::with_an_expiry_under_way().await;
    let change = tokio::spawn(scene.register(registration("a", 2, &["TopicA", "TopicB"])));
    within(2 * TTL, || scene.log.held() == 2).await;
    // The change is applied first; the expiry names the same epoch and is applied after it.
    assert!(scene.log.decide_at(1, Decision::Apply));
    sleep(Duration::from_secs(1)).await;
    assert!(!change.is_finished(), "its lease is still being decided");
    assert!(scene.log.decide(Decision::Apply));
    let answer = change.await.expect("no panic").expect_err("it is gone");
    assert_eq!(answer.wire().status, 504, "it was visible for a moment: {answer}");
}
