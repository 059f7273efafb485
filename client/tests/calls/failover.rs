//! One dead, hung or refusing replica never fails a call.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use signpost_client::types::headers;
use signpost_client::{CallError, Cause, Client, Dial, Dialing, Options, ReadMode};
use signpost_testkit::assert_contains;
use signpost_testkit::name_cluster::{FakeCluster, Mode, Scripted};
use tokio::time::{Instant, sleep};

use crate::{broker, cluster_with_route, registration, with_client};

/// A client that was told of these replicas only.
pub(crate) fn client_of(fake: &FakeCluster, replicas: &[&str]) -> Client {
    Client::with_dialer(replicas, Options::default(), Arc::new(fake.clone())).unwrap()
}

fn unauthorized() -> Scripted {
    Scripted::problem(401, r#","reason":"unauthorized""#)
}

#[tokio::test(start_paused = true)]
async fn reads_go_on_whichever_replica_is_dead_or_hung() {
    for mode in [Mode::Dead, Mode::Hung, Mode::Mute] {
        for broken in [&[0][..], &[1], &[2], &[0, 1]] {
            let fake = cluster_with_route(3);
            broken.iter().for_each(|n| fake.set_mode(*n, mode));
            let client = fake.client_starting_at(broken[0], Options::default());
            let started = Instant::now();
            for read in [ReadMode::Linearizable, ReadMode::Local, ReadMode::AnyLocal] {
                let answer = client.route("t", read).await.expect("a replica is well");
                assert_eq!(answer.value.expect("it exists").queue_datas.len(), 1);
            }
            // Each broken replica costs at most one hedge delay, because the client then remembers the good one.
            let hedge = Options::default().hedge_after;
            let most = hedge * broken.len() as u32 + hedge / 2;
            assert!(started.elapsed() <= most, "{mode:?} {broken:?}: {:?}", started.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_any_replica_a_call_fails_definitely_at_its_deadline() {
    let (fake, client) = with_client(FakeCluster::new(3));
    (0..3).for_each(|n| fake.set_mode(n, Mode::Dead));
    let started = Instant::now();
    let error = client.register(&broker(), &registration(1), false).await.unwrap_err();
    std::assert_matches!(error, CallError::Failed(Cause::Unreachable(_)), "{error}");
    assert!(started.elapsed() <= Options::default().call_timeout);
    // The failure stays definite, however the timer rounds the last pause before the deadline.
    for micros in 0..300 {
        let hasty = client.with_timeout(Duration::from_micros(20_000 + micros * 7));
        let error = hasty.route("t", ReadMode::Linearizable).await.unwrap_err();
        assert!(error.is_definite());
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_are_reached_although_connecting_takes_longer_than_an_attempt() {
    for replicas in [1, 3] {
        let (fake, client) = with_client(cluster_with_route(replicas));
        (0..replicas).for_each(|n| fake.set_mode(n, Mode::SlowToConnect));
        let hasty = fake.client(Options::default()).with_timeout(Duration::from_millis(100));
        assert!(hasty.put_kv("n", "k", "v", None).await.unwrap_err().is_definite(), "not sent");
        let client = client.with_timeout(Duration::from_millis(3_500));
        tokio::select! {
            biased;
            ended = client.routes_after(["t"], u64::MAX, Duration::from_secs(25), ReadMode::Local) => {
                panic!("the long poll keeps its connection: {ended:?}")
            }
            put = client.put_kv("n", "k", "v", None) => put.expect("a late connection is used"),
        };
    }
}

#[tokio::test(start_paused = true)]
async fn a_connect_timeout_above_the_time_of_an_attempt_makes_no_replica_unreachable() {
    let fake = cluster_with_route(1);
    fake.set_mode(0, Mode::SlowToConnect);
    let [connect_timeout, call_timeout] = [Duration::MAX, Duration::from_secs(10)];
    let client = fake.client(Options { connect_timeout, call_timeout, ..Options::default() });
    client.route("t", ReadMode::Linearizable).await.expect("a late connection is used");

    // The first call's connection is made while the second still connects. At its deadline the second must not use it.
    let client = fake.client(Options { connect_timeout, ..Options::default() });
    let hasty = client.with_timeout(Duration::from_millis(900));
    for _ in 0..2 {
        assert!(hasty.put_kv("n", "k", "v", None).await.unwrap_err().is_definite(), "not sent");
        sleep(Duration::from_millis(600)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_proxy_removes_no_replica() {
    let (fake, client) = with_client(cluster_with_route(3));
    fake.script(0, [Scripted::status(421)]);
    client.route("t", ReadMode::Linearizable).await.expect("another replica answers");
    // The others must not count as gone, because then a removed replica is asked too.
    (1..3).for_each(|n| fake.script(n, vec![Scripted::status(503); 1000]));
    let answer = client.route("t", ReadMode::Linearizable).await.expect("it is still asked");
    assert_eq!(answer.freshness.replica, "r0:1");
}

#[tokio::test(start_paused = true)]
async fn an_admin_token_finds_its_replica_or_is_refused_at_once() {
    let options = || Options { admin_token: Some("secret".into()), ..Options::default() };
    let fake = FakeCluster::new(3);
    (0..2).for_each(|n| fake.script(n, [unauthorized()]));
    let answer = fake.client(options()).remove_member(3).await.expect("the token of replica 3");
    assert_eq!(answer.freshness.replica, "r2:1");

    fake.set_mode(1, Mode::Dead);
    [0, 2].into_iter().for_each(|n| fake.script(n, vec![unauthorized(); 9]));
    let started = Instant::now();
    let error = fake.client(options()).remove_member(3).await.unwrap_err();
    assert!(error.is_definite() && error.status() == Some(401), "{error}");
    assert!(started.elapsed() < Duration::from_secs(1), "nobody is asked twice");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lacks_a_call_is_passed_over_or_said_to_need_an_upgrade() {
    let fake = FakeCluster::new(2);
    let client = || fake.client(Options { admin_token: Some("t".into()), ..Options::default() });
    fake.script(0, vec![Scripted::problem(404, r#","reason":"no-such-path""#); 9]);
    fake.script(1, [unauthorized(), Scripted::problem(503, r#","reason":"no-leader""#)]);
    assert_contains(&client().finish_upgrade().await.unwrap_err(), &["r0:1", "must be upgraded"]);
    client().put_kv("n", "k", "v", None).await.expect("the other one, after an election");
    let said = client().end_drain("").await.unwrap_err().to_string();
    assert!(said.contains("r0:1") && !said.contains("upgraded"), "{said}");
}

/// Connections that count as encrypted, so that they may show a certificate.
struct Encrypted(FakeCluster);

impl Dial for Encrypted {
    fn dial<'a>(&'a self, authority: &'a str) -> Dialing<'a> {
        self.0.dial(authority)
    }

    fn is_encrypted(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_certificate_finds_a_replica_that_knows_it() {
    for seed in 0..9 {
        let fake = FakeCluster::new(3);
        (0..2).for_each(|n| fake.script(n, [unauthorized()]));
        let options = Options { seed: Some(seed), ..Options::default() };
        let names = ["https://r0:1", "https://r1:1", "https://r2:1"];
        let client = Client::with_dialer(names, options, Arc::new(Encrypted(fake))).unwrap();
        let answer = client.put_kv("n", "k", "v", None).await.expect("replica 3 knows it");
        assert_eq!(answer.freshness.replica, "r2:1", "{seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_replica_that_knows_why_is_heard_among_the_dead() {
    let no_quorum = r#","reason":"no-quorum","detail":"no quorum confirmed in time""#;
    for start in 0..3 {
        let fake = FakeCluster::new(3);
        fake.script(1, vec![Scripted::problem(503, no_quorum); 1000]);
        fake.set_mode(0, Mode::Dead);
        fake.set_mode(2, Mode::Hung);
        let client = fake.client_starting_at(start, Options::default());
        for error in [
            client.route("t", ReadMode::Linearizable).await.unwrap_err(),
            client.brokers(ReadMode::Linearizable).await.unwrap_err(),
        ] {
            assert_contains(&error, &["cannot be answered now (no-quorum)"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_replica_is_dropped_and_the_one_it_names_is_asked() {
    let fake = cluster_with_route(3);
    fake.set_mode(1, Mode::Dead);
    fake.script(0, [Scripted::problem(421, r#","reason":"removed","peers":["r2:1"]"#)]);
    let client = client_of(&fake, &["http://r0:1", "http://r1:1"]);
    for _ in 0..10 {
        let answer = client.route("t", ReadMode::Linearizable).await.expect("the named one");
        assert_eq!(answer.freshness.replica, "r2:1");
    }
    assert_eq!(client.replicas(), ["r0:1", "r1:1", "r2:1"]);
    let at_removed = fake.seen(&Method::GET, "/v1/routes");
    assert_eq!(at_removed.iter().filter(|seen| seen.replica == 0).count(), 1, "asked no more");
    fake.set_mode(2, Mode::Dead);
    client.route("t", ReadMode::Linearizable).await.expect("r0 may be a load balancer");
    assert_eq!(fake.state().replicas[0].connections_accepted, 2, "a new one may reach another");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_only_writes_leaves_a_hung_replica_and_a_failing_proxy() {
    let (fake, client) = with_client(FakeCluster::new(3));
    fake.set_mode(0, Mode::Hung);
    client.put_kv("n", "k", "v", None).await.expect_err("it must not be repeated");
    sleep(Duration::from_secs(60)).await;
    fake.script(1, vec![Scripted::status(502); 2]);
    client.put_kv("n", "k", "v", None).await.expect_err("the proxy may have passed it on");
    client.put_kv("n", "k", "v", None).await.expect("another replica is asked");
}

#[tokio::test(start_paused = true)]
async fn a_hung_replica_is_left_also_if_the_caller_gives_up_first() {
    let (fake, client) = with_client(FakeCluster::new(3));
    fake.set_mode(0, Mode::Hung);
    let put = || tokio::time::timeout(Duration::from_secs(1), client.put_kv("n", "k", "v", None));
    put().await.expect_err("the first replica hangs");
    put().await.expect("another replica is asked").unwrap();
}

#[tokio::test(start_paused = true)]
async fn replicas_that_were_replaced_are_found_by_ordinary_answers() {
    let fake = cluster_with_route(6);
    let client = client_of(&fake, &["http://r0:1", "http://r1:1"]);
    // Each pair takes the place of the one before, and one answer in between is enough.
    for (index, members) in [(7, [0, 1]), (9, [2, 3]), (12, [4, 5])] {
        fake.state().members = Some((index, members.to_vec()));
        client.route("t", ReadMode::Linearizable).await.expect("the former ones are there still");
        sleep(Duration::from_secs(2)).await;
        let [first, second] = members.map(|n| format!("r{n}:1"));
        assert!(client.replicas().contains(&first) && client.replicas().contains(&second));
        (0..members[0]).for_each(|n| fake.set_mode(n, Mode::Dead));
        for _ in 0..3 {
            client.put_kv("n", "k", "v", None).await.expect("at the new ones");
        }
        assert_eq!(fake.count(&Method::GET, "/v1/cluster"), 1, "once for each change");
        fake.state().log.clear();
    }
    assert_eq!(client.replicas(), ["r0:1", "r1:1", "r4:1", "r5:1"]);
}

#[tokio::test(start_paused = true)]
async fn other_members_are_asked_if_the_given_replica_has_restarted_without_a_quorum() {
    let fake = cluster_with_route(2);
    fake.state().members = Some((7, vec![0, 1]));
    let client = client_of(&fake, &["r0:1"]);
    let _watch = client.watch(["t"], Default::default()).expect("it follows the members");
    sleep(Duration::from_secs(3)).await;
    fake.script(0, (0..1_000).map(|_| Scripted::problem(503, "")));
    let answer = client.route("t", ReadMode::Linearizable).await.expect("the other one answers");
    assert_eq!(answer.freshness.replica, "r1:1");
}

#[tokio::test(start_paused = true)]
async fn only_a_given_address_leads_to_another_cluster() {
    let fake = cluster_with_route(2);
    fake.state().members = Some((0, vec![0, 1]));
    let client = client_of(&fake, &["r0:1"]);
    let _watch = client.watch(["t"], Default::default()).expect("it follows the members");
    sleep(Duration::from_secs(3)).await;
    let (before, restarted) = (client.history().borrow().clone(), client_of(&fake, &["r0:1"]));
    restarted.add_known_members(before.cluster.clone(), &client.replicas());
    let (referred, mut removed) = (
        client_of(&fake, &["r0:1"]),
        Scripted::problem(421, r#","reason":"removed","peers":["r1:1"]"#),
    );
    removed.headers.push((headers::CLUSTER, fake.state().cluster.clone()));
    fake.script(0, [removed]);
    referred.cluster_status().await.expect("the replica that the removed one has named");
    fake.set_mode(0, Mode::Dead);
    fake.begin_history("other");
    for client in [&client, &restarted, &referred] {
        let error = client.put_kv("n", "k", "v", None).await.expect_err("it is not our cluster");
        assert!(error.is_definite(), "{error}");
    }
    let writes = fake.seen(&Method::PUT, "/v1/kv");
    assert!(!writes.is_empty() && writes.iter().all(|write| write.cluster == before.cluster));
    fake.set_mode(0, Mode::Up);
    client.put_kv("n", "k", "v", None).await.expect("the given address decides");
    assert_eq!(client.history().borrow().generation, before.generation + 1);
}

#[tokio::test(start_paused = true)]
async fn a_denial_ends_a_call_only_if_its_replica_has_a_quorum() {
    for (age_ms, first) in [("0", 0), ("0", 1), ("60000", 0), ("60000", 1)] {
        let (fake, token) = (FakeCluster::new(2), Some("t".into()));
        let mut denied = Scripted::problem(403, r#","reason":"denied""#);
        denied.headers.push((headers::QUORUM_AGE_MS, age_ms.to_owned()));
        fake.script(0, [denied]);
        fake.script(1, [Scripted::problem(503, r#","reason":"no-leader""#)]);
        let client =
            fake.client_starting_at(first, Options { admin_token: token, ..Options::default() });
        let status = client.remove_member(3).await.err().and_then(|error| error.status());
        assert_eq!(status, (age_ms == "0").then_some(403), "{age_ms} ms, first to {first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_of_one_replica_or_with_an_admin_token_asks_no_other_member() {
    for (other, admin_token, given) in [("http://r0:1", None, 1), ("r1:1", Some("t".into()), 2)] {
        let (fake, options) = (FakeCluster::new(3), Options { admin_token, ..Options::default() });
        fake.state().members = Some((7, vec![0, 1, 2]));
        let client = Client::with_dialer(["r0:1", other], options, Arc::new(fake.clone())).unwrap();
        client.cluster_status().await.expect("it is up");
        sleep(Duration::from_secs(1)).await;
        (0..given).for_each(|n| fake.set_mode(n, Mode::Dead));
        client.cluster_status().await.expect_err("the others were not meant");
        assert_eq!(client.replicas(), ["r0:1", "r1:1"][..given]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_idle_connection_is_no_failure() {
    let (fake, client) = with_client(FakeCluster::new(1));
    client.put_kv("n", "k", "v", None).await.expect("up");
    fake.set_mode(0, Mode::Dead);
    tokio::task::yield_now().await;
    fake.set_mode(0, Mode::Up);
    tokio::task::yield_now().await;
    client.put_kv("n", "k", "v", None).await.expect("over a new connection");
}

#[tokio::test(start_paused = true)]
async fn requests_say_how_long_their_caller_waits_and_who_he_is() {
    let fake = FakeCluster::new(1);
    let options = Options { admin_token: Some("secret".into()), ..Options::default() };
    let client = fake.client(options).with_timeout(Duration::from_millis(400));
    client.put_kv("n", "k/1", "v", Some(3)).await.unwrap();
    client.snapshot().await.unwrap();
    let log = fake.state().log.clone();
    assert!((300..400).contains(&log[0].deadline_ms.unwrap()), "{log:?}");
    assert_eq!((log[0].path.as_str(), log[0].query.as_str()), ("/v1/kv/n/k%2F1", "if_index=3"));
    assert_eq!(log[0].token, None, "only where it is needed");
    assert_eq!(log[1].token.as_deref(), Some("Bearer secret"));
}
