//! The lease keeper against a name cluster that restarts, forgets, refuses and disappears; in
//! paused time, so that hours pass in milliseconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use parking_lot::Mutex;
use signpost_client::types::{Conflict, Registration, TopicConfig};
use signpost_client::{
    CallError, Incarnations, LeaseKeeper, LeaseOptions, LeaseStatus, Options, ReadMode, StopCause,
    TopicChange,
};
use signpost_testkit::name_cluster::{FakeCluster, Mode, Scripted};
use signpost_testkit::wait::throughout;
use tokio::time::{Instant, sleep, timeout};

use crate::broker;

const TTL: Duration = Duration::from_secs(120);

fn keeper(fake: &FakeCluster) -> LeaseKeeper {
    keeper_on(Arc::new(Vec::new()), fake, 7, "h:1")
}

fn keeper_on(
    disk: Arc<dyn Incarnations>,
    fake: &FakeCluster,
    incarnation: u64,
    address: &str,
) -> LeaseKeeper {
    let registration = Registration { address: address.into(), ..Registration::default() };
    let options = LeaseOptions { incarnation, takeover: false, seed: Some(1) };
    LeaseKeeper::start_on(disk, fake.client(Options::default()), broker(), registration, options)
}

/// A cluster of this many replicas, and a keeper whose registration it has acknowledged.
async fn registered(replicas: usize) -> (FakeCluster, LeaseKeeper) {
    let fake = FakeCluster::new(replicas);
    fake.state().tables.index = 1; // As in a real cluster, no registration has the epoch 1.
    let keeper = keeper(&fake);
    until(&keeper, |status| status.epoch.is_some() && status.settled).await;
    (fake, keeper)
}

async fn until(keeper: &LeaseKeeper, what: impl FnMut(&LeaseStatus) -> bool) -> LeaseStatus {
    let mut status = keeper.status();
    let reached = timeout(TTL * 10, status.wait_for(what)).await;
    reached.expect("in time").expect("the keeper lives").clone()
}

fn change(topic: &str, config: Option<TopicConfig>) -> TopicChange {
    TopicChange { topics: BTreeMap::from([(topic.to_owned(), config)]), data_version: None }
}

#[tokio::test(start_paused = true)]
async fn registers_once_and_then_only_renews() {
    let (fake, keeper) = registered(3).await;
    sleep(TTL * 30).await;
    keeper.change_topics(TopicChange::default());
    assert_eq!(fake.count(&Method::PUT, "/v1/brokers"), 1);
    let beats = fake.count(&Method::POST, "/heartbeat");
    assert!((90..=120).contains(&beats), "a quarter to a third of the ttl: {beats}");
    let status = until(&keeper, |_| true).await;
    assert!(status.held_until.unwrap() > Instant::now() + TTL / 2);
    assert_eq!((status.registrations, status.settled), (1, true));
}

#[tokio::test(start_paused = true)]
async fn registers_again_after_its_lease_was_lost_and_keeps_its_topics() {
    let (fake, keeper) = registered(3).await;
    keeper.change_topics(change("t", Some(TopicConfig::default())));
    until(&keeper, |status| status.settled).await;
    assert_eq!(fake.count(&Method::PATCH, "/topics"), 1);
    fake.state().tables.expire();
    until(&keeper, |status| status.registrations == 2).await;
    assert!(fake.state().tables.topics().contains_key("t"));
    // Another history knows nothing of the broker at all.
    fake.begin_history("second");
    until(&keeper, |status| status.registrations == 3).await;
    assert!(fake.state().tables.topics().contains_key("t"));
}

#[tokio::test(start_paused = true)]
async fn it_registers_again_as_soon_as_any_call_of_its_client_finds_another_history() {
    let (fake, options) =
        (FakeCluster::new(1), LeaseOptions { incarnation: 7, takeover: false, seed: Some(1) });
    let (client, registration) = (fake.client(Options::default()), crate::registration(1));
    let keeper = LeaseKeeper::start(client.clone(), broker(), registration, options);
    until(&keeper, |status| status.registrations == 1).await;
    fake.begin_history("second");
    let begun = Instant::now();
    client.cluster_status().await.expect("it answers");
    until(&keeper, |status| status.registrations == 2).await;
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_refused_presence_makes_it_register_again_before_the_next_heartbeat_is_due() {
    let (fake, keeper) = registered(1).await;
    assert_eq!(fake.count(&Method::POST, "/presence"), 0, "it was not asked for");
    fake.state().tables.expire();
    fake.script(0, [Scripted::problem(410, r#","reason":"expired""#)]);
    let (keeper, begun) = (keeper.with_presence(), Instant::now());
    until(&keeper, |status| status.registrations == 2).await;
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

/// Even a replica without a quorum can hold a presence request, but it could not renew the lease.
#[tokio::test(start_paused = true)]
async fn the_replica_that_holds_a_presence_is_not_asked_first_because_of_that() {
    let fake = crate::cluster_with_route(2);
    let client = fake.client_starting_at(0, Options::default());
    let held = Scripted { body: r#"{"reachable":true}"#.into(), ..Scripted::problem(200, "") };
    fake.script(0, [Scripted::problem(503, r#","reason":"stopping""#)]);
    fake.script(1, [held]);
    client.show_presence(&broker(), 1, Duration::MAX).await.expect("the second holds it");
    // The first replica's refusal is forgotten by then.
    sleep(Duration::from_mins(10)).await;
    client.route("t", ReadMode::Local).await.expect("answered");
    let asked: Vec<_> = fake.seen(&Method::GET, "/routes").iter().map(|of| of.replica).collect();
    assert_eq!(asked, [0]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_knows_no_presence_is_seldom_asked_and_the_lease_is_kept() {
    let (fake, keeper) = registered(1).await;
    fake.script(0, [Scripted::status(404)]);
    let keeper = keeper.with_presence();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(fake.count(&Method::POST, "/presence"), 1);
    let status = until(&keeper, |_| true).await;
    assert_eq!((status.registrations, status.last_error), (1, None));
}

#[tokio::test(start_paused = true)]
async fn keeps_on_through_an_outage_and_starts_without_any_replica() {
    let fake = FakeCluster::new(3);
    (0..3).for_each(|n| fake.set_mode(n, Mode::Dead));
    let keeper = keeper(&fake);
    let status = until(&keeper, |status| status.last_error.is_some()).await;
    assert!(status.last_error.unwrap().is_definite());
    sleep(TTL * 20).await;
    fake.set_mode(1, Mode::Up);
    until(&keeper, |status| status.epoch.is_some()).await;
    for mode in [Mode::Dead, Mode::Hung] {
        (0..3).for_each(|n| fake.set_mode(n, mode));
        sleep(TTL * 2).await;
        let renewals = until(&keeper, |_| true).await.renewals;
        fake.set_mode(2, Mode::Up);
        let status = until(&keeper, |status| status.renewals > renewals).await;
        assert_eq!(status.last_error, None);
    }
}

#[tokio::test(start_paused = true)]
async fn another_kind_of_refusal_is_another_warning() {
    let (log, _listening) = signpost_testkit::logs::listen_at(tracing::Level::WARN);
    let fake = FakeCluster::new(1);
    fake.script(0, [400, 400, 403, 403].map(|status| Scripted::problem(status, "")));
    until(&keeper(&fake), |status| status.registrations == 1).await;
    assert_eq!(log.lines("will try again").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn stops_on_superseded_only() {
    let (fake, keeper) = registered(1).await;
    let refusals = [
        Scripted::problem(409, r#","reason":"live-elsewhere""#),
        Scripted::problem(409, r#","reason":"of-a-later-version""#),
        Scripted::problem(409, r#","reason":"moved","epoch":99"#),
        Scripted::problem(400, r#","field":"epoch""#),
        Scripted::problem(429, ""),
        Scripted::status(500),
        Scripted { body: "{}".into(), ..Scripted::status(200) },
        Scripted::status(204),
    ];
    for refusal in refusals {
        let before = until(&keeper, |_| true).await.renewals;
        fake.script(0, [refusal.clone()]);
        let status = until(&keeper, |status| status.renewals > before).await;
        assert_eq!(status.stopped, None, "{refusal:?}");
    }
    fake.state().tables.supersede();
    let status = until(&keeper, |status| status.stopped.is_some()).await;
    assert_eq!(status.stopped, Some(StopCause::Superseded));
    let sent = fake.state().log.len();
    sleep(TTL * 3).await;
    assert_eq!(fake.state().log.len(), sent, "it says nothing more");
}

#[tokio::test(start_paused = true)]
async fn a_patch_of_unknown_outcome_ends_in_the_right_topics() {
    for executed in [false, true] {
        let (fake, keeper) = registered(1).await;
        fake.script(0, [Scripted { executed, ..Scripted::status(504) }]);
        keeper.change_topics(change("t", Some(TopicConfig::default())));
        let status = until(&keeper, |status| status.registrations == 2 && status.settled).await;
        assert_eq!(status.last_error, None);
        assert!(fake.state().tables.topics().contains_key("t"), "executed {executed}");
        assert_eq!(fake.state().tables.epochs.len(), 1, "the same epoch");
        keeper.change_topics(change("t", None));
        until(&keeper, |status| status.settled).await;
        assert!(!fake.state().tables.topics().contains_key("t"));
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_go_on_during_a_patch_or_a_registration_that_takes_longer_than_the_ttl() {
    let slow = || Scripted { delay: TTL, ..Scripted::status(504) };
    // A registration follows a patch whose outcome is unknown.
    for answers in [vec![slow()], vec![Scripted::status(504), slow()]] {
        let fake = FakeCluster::new(1);
        let brief = Registration { lease_ttl_ms: Some(600), ..crate::registration(1) };
        let options = LeaseOptions { incarnation: 7, takeover: false, seed: Some(1) };
        let keeper = LeaseKeeper::start(fake.client(Options::default()), broker(), brief, options);
        until(&keeper, |status| status.settled).await;
        fake.script(0, answers);
        keeper.change_topics(change("t", Some(TopicConfig::default())));
        let is_held = async || {
            let status = until(&keeper, |_| true).await;
            assert!(status.held_until > Some(Instant::now()));
            assert!(!status.settled || fake.state().tables.topics().contains_key("t"));
        };
        throughout(Duration::from_secs(5), is_held).await;
        assert!(fake.state().tables.topics().contains_key("t"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_no_longer_than_for_the_request_in_flight() {
    let (fake, keeper) = registered(1).await;
    let started = Instant::now();
    for n in 0..50 {
        keeper.change_topics(change(&format!("t{n}"), Some(TopicConfig::default())));
    }
    until(&keeper, |status| status.settled).await;
    assert!(started.elapsed() < Duration::from_millis(50), "{:?}", started.elapsed());
    assert_eq!(fake.state().tables.topics().len(), 50);
    assert!(fake.count(&Method::PATCH, "/topics") <= 2, "waiting changes share a request");
}

#[tokio::test(start_paused = true)]
async fn settled_means_every_change_asked_for_so_far() {
    let (fake, keeper) = registered(1).await;
    fake.set_mode(0, Mode::Hung);
    keeper.change_topics(change("first", Some(TopicConfig::default())));
    sleep(Duration::from_millis(100)).await;
    assert_eq!(fake.count(&Method::PATCH, "/topics"), 1, "on its way");
    keeper.change_topics(change("second", Some(TopicConfig::default())));
    fake.set_mode(0, Mode::Up);
    until(&keeper, |status| status.settled).await;
    let topics = fake.state().tables.topics();
    assert_eq!(topics.keys().collect::<Vec<_>>(), ["first", "second"]);
}

#[tokio::test(start_paused = true)]
async fn unregisters_when_it_is_stopped_and_gives_up_in_time() {
    let (fake, leaving) = registered(1).await;
    fake.script(0, [Scripted::status(503), Scripted { executed: true, ..Scripted::status(504) }]);
    let cause = leaving.stop(Duration::from_secs(5)).await;
    assert_eq!(cause, StopCause::Asked { unregistered: true });
    assert!(fake.state().tables.live.is_none());

    let (fake, cut_off) = registered(1).await;
    fake.set_mode(0, Mode::Hung);
    let started = Instant::now();
    let cause = cut_off.stop(Duration::from_secs(2)).await;
    assert_eq!(cause, StopCause::Asked { unregistered: false });
    assert!(started.elapsed() <= Duration::from_millis(2100));

    // A keeper that is stopped while its registration hangs must not leave the broker registered.
    let fake = FakeCluster::new(2);
    fake.set_mode(0, Mode::Mute);
    let hanging = keeper(&fake);
    tokio::task::yield_now().await;
    let cause = hanging.stop(Duration::from_secs(10)).await;
    assert_eq!(cause, StopCause::Asked { unregistered: true });
    assert!(fake.state().tables.live.is_none());
}

#[tokio::test(start_paused = true)]
async fn after_an_unanswered_registration_it_unregisters_itself_and_no_other_process() {
    // Only a process at the same address replaces the registered one.
    for (address, remaining) in [("h:1", None), ("h:2", Some(7))] {
        let (fake, _first) = registered(1).await;
        fake.set_mode(0, Mode::Mute);
        let second = keeper_on(Arc::new(Vec::new()), &fake, 8, address);
        until(&second, |status| status.last_error.is_some()).await;
        fake.set_mode(0, Mode::Up);
        assert_eq!(second.stop(TTL).await, StopCause::Asked { unregistered: true });
        let live = fake.state().tables.live.clone();
        assert_eq!(live.and_then(|(live, _)| live.incarnation), remaining, "{address}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_moved_replaces_the_registration_of_its_own_disk_alone() {
    for (former, is_replaced) in [
        (vec![7], true),
        // Two later processes have used the disk, but ended before they registered.
        (vec![5, 7, 8, 9], true),
        (vec![], false),
        (vec![5], false),
        (vec![5, 8], false),
    ] {
        let (fake, killed) = registered(1).await;
        drop(killed);
        let moved = keeper_on(Arc::new(former.clone()), &fake, 11, "h:2");
        let begun = Instant::now();
        let status =
            until(&moved, |status| status.epoch.is_some() || status.last_error.is_some()).await;
        assert_eq!(status.epoch.is_some(), is_replaced, "{former:?}: {status:?}");
        assert!(begun.elapsed() < Duration::from_secs(1));
        let live = fake.state().tables.live.clone().expect("a registration").0.address;
        assert_eq!(live, if is_replaced { "h:2" } else { "h:1" }, "{former:?}");
        fake.state().tables.expire();
        until(&moved, |status| status.epoch.is_some()).await;
    }
}

/// A disk that records each raised incarnation.
#[derive(Default)]
struct Disk(Mutex<Vec<u64>>);

impl Incarnations for Disk {
    fn former(&self) -> Vec<u64> {
        Vec::new()
    }

    fn rise(&self, incarnation: u64) -> std::io::Result<()> {
        self.0.lock().push(incarnation);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_whose_clock_is_behind_gets_the_identity_once_nobody_alive_holds_it() {
    let fake = FakeCluster::new(1);
    let ahead = keeper_on(Arc::new(Vec::new()), &fake, 1_000, "h:1");
    until(&ahead, |status| status.epoch.is_some()).await;
    let disk = Arc::new(Disk::default());
    let behind = keeper_on(disk.clone(), &fake, 7, "h:2");
    let is_elsewhere = |status: &LeaseStatus| {
        let conflict = status.last_error.as_ref().and_then(CallError::conflict);
        conflict == Some(Conflict::LiveElsewhere)
    };
    until(&behind, is_elsewhere).await;
    sleep(TTL * 3).await;
    let live = || fake.state().tables.live.clone().expect("a registration").0;
    assert_eq!(live().address, "h:1", "it lives and keeps it");
    assert_eq!(ahead.stop(TTL).await, StopCause::Asked { unregistered: true });
    let status = until(&behind, |status| status.epoch.is_some()).await;
    assert_eq!(status.stopped, None);
    assert_eq!(live().incarnation, Some(1_001));
    assert_eq!(*disk.0.lock(), [1_001]);
}

#[tokio::test(start_paused = true)]
async fn a_large_registration_gets_more_time() {
    let fake = FakeCluster::new(1);
    let body = r#"{"epoch":2,"index":2,"leaseTtlMs":120000}"#.to_owned();
    let slow = Scripted { body, delay: Duration::from_secs(11), ..Scripted::status(200) };
    fake.script(0, vec![slow; 100]);
    let topics = (0..20_000).map(|n| (format!("topic-{n}"), TopicConfig::default())).collect();
    let registration = Registration { address: "h:1".into(), topics, ..Registration::default() };
    let options = LeaseOptions { incarnation: 1, takeover: false, seed: Some(1) };
    let keeper =
        LeaseKeeper::start(fake.client(Options::default()), broker(), registration, options);
    sleep(Duration::from_secs(12)).await;
    assert_eq!(keeper.status().borrow().epoch, Some(2));
}
