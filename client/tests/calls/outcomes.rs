//! Which writes are repeated, and whether a call that fails is reported as failed or as unknown.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use signpost_client::types::{Conflict, PENDING_TOPICS, Registration, headers};
use signpost_client::{CallError, Cause, Client, Options, ReadMode};
use signpost_testkit::name_cluster::{FakeCluster, Mode, Scripted};
use tokio::time::Instant;

use crate::{broker, cluster_with_route, registration, with_client};

#[tokio::test(start_paused = true)]
async fn a_claimed_registration_is_repeated_at_another_replica_and_happens_once() {
    for mode in [Mode::Mute, Mode::Hung] {
        let (fake, client) = with_client(FakeCluster::new(3));
        fake.set_mode(0, mode);
        let answer = client.register(&broker(), &registration(1), false).await.expect("repeated");
        assert_eq!(fake.state().tables.epochs, [answer.value.epoch], "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_writes_are_never_repeated_once_sent() {
    for (mode, incarnation, seq) in [(Mode::Mute, None, Some(1)), (Mode::Hung, Some(7), None)] {
        let (fake, client) = with_client(FakeCluster::new(3));
        fake.set_mode(0, mode);
        let error = client.put_kv("n", "k", "v", None).await.unwrap_err();
        std::assert_matches!(error, CallError::Unknown(Cause::NoAnswer(_)), "{mode:?}: {error}");
        assert_eq!(fake.count(&Method::PUT, "/v1/kv"), 1, "{mode:?}");
        let by_hand = Registration { incarnation, seq, ..registration(1) };
        let client = fake.client(Options::default());
        let error = client.register(&broker(), &by_hand, false).await.unwrap_err();
        assert!(!error.is_definite());
        assert_eq!(fake.count(&Method::PUT, "/v1/brokers"), 1, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_surely_did_not_happen_are_repeated() {
    let (fake, client) = with_client(FakeCluster::new(3));
    fake.set_mode(0, Mode::Dead);
    fake.script(1, [Scripted::problem(503, ""), Scripted::problem(503, "")]);
    fake.script(2, [Scripted::problem(503, "")]);
    client.put_kv("n", "k", "v", None).await.expect("503 and refused connections are definite");
    assert_eq!(fake.count(&Method::PUT, "/v1/kv"), 4);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_refused_until_its_deadline_is_reported_with_the_reason() {
    let mut refusal = Scripted::problem(503, r#","reason":"no-quorum","detail":"the reason""#);
    refusal.delay = Duration::from_millis(100);
    for seed in 0..50 {
        let fake = FakeCluster::new(1);
        fake.script(0, vec![refusal.clone(); 200]);
        let options = Options { seed: Some(seed), ..Options::default() };
        let client = Client::with_dialer(fake.names(), options, Arc::new(fake.clone())).unwrap();
        let put = client.put_kv("n", "k", "v", None).await.unwrap_err();
        let registered = client.register(&broker(), &registration(1), false).await.unwrap_err();
        for error in [put, registered] {
            let is_explained = error.to_string().contains("scripted (no-quorum): the reason");
            assert!(error.is_definite() && is_explained, "seed {seed}: {error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_proxy_says_by_itself_may_hide_a_write_that_happened() {
    for status in [421, 429, 500, 502, 503, 504] {
        let fake = FakeCluster::new(3);
        fake.script(0, [Scripted { executed: true, ..Scripted::status(status) }]);
        let error = fake.client(Options::default()).put_kv("n", "k", "v", None).await.unwrap_err();
        assert!(!error.is_definite(), "{status}: {error}");
        assert_eq!(fake.count(&Method::PUT, "/v1/kv"), 1, "{status}: it must not be sent again");
        // An idempotent write is repeated, and takes effect once.
        fake.script(0, [Scripted { executed: true, ..Scripted::status(status) }]);
        let client = fake.client(Options::default());
        let answer = client.register(&broker(), &registration(1), false).await.expect("repeated");
        assert_eq!(fake.state().tables.epochs, [answer.value.epoch], "{status}");
        // The outcome stays unknown even if all later attempts are refused.
        fake.script(0, [Scripted { executed: true, ..Scripted::status(status) }]);
        (0..3).for_each(|n| fake.script(n, vec![Scripted::problem(503, ""); 100]));
        let error = client.register(&broker(), &registration(2), false).await.unwrap_err();
        assert!(!error.is_definite(), "{status}: {error}");
        // A read goes to the next replica.
        let fake = cluster_with_route(3);
        fake.script(0, [Scripted::status(status)]);
        fake.client(Options::default()).route("t", ReadMode::Local).await.expect("next replica");
    }
    let (fake, headers) = (FakeCluster::new(1), vec![("location", "https://there".to_owned())]);
    fake.script(0, [Scripted { headers, ..Scripted::status(303) }]);
    let error = fake.client(Options::default()).put_kv("n", "k", "v", None).await.unwrap_err();
    assert!(!error.is_definite() && error.to_string().contains("https://there"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn what_a_replica_refuses_is_final_and_surely_did_not_happen() {
    for status in [400, 404, 409, 410, 412, 413] {
        let fake = FakeCluster::new(3);
        fake.script(0, [Scripted::problem(status, r#","field":"f","code":1"#)]);
        let error = fake.client(Options::default()).put_kv("n", "k", "v", None).await.unwrap_err();
        assert!(error.is_definite(), "{status}");
        assert_eq!(error.status(), Some(status));
        assert_eq!(error.problem().and_then(|p| p.field.clone()).as_deref(), Some("f"));
        assert_eq!(fake.count(&Method::PUT, "/v1/kv"), 1, "{status} is final");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_after_a_lost_attempt_stays_unknown_but_keeps_its_reason() {
    let (fake, client) = with_client(FakeCluster::new(2));
    fake.script(0, [Scripted { executed: true, ..Scripted::status(504) }]);
    fake.script(1, [Scripted::problem(409, r#","reason":"superseded""#)]);
    let error = client.register(&broker(), &registration(1), false).await.unwrap_err();
    assert!(!error.is_definite(), "the first attempt may have happened: {error}");
    assert_eq!(error.conflict(), Some(Conflict::Superseded));
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_kept_to_within_the_deadline() {
    let (fake, client) = with_client(FakeCluster::new(1));
    let busy = |seconds: &str| Scripted {
        headers: vec![("retry-after", seconds.to_owned()), (headers::INDEX, "0".to_owned())],
        ..Scripted::problem(429, "")
    };
    fake.script(0, [busy("1")]);
    let started = Instant::now();
    client.put_kv("n", "k", "v", None).await.expect("after a second");
    assert!(started.elapsed() >= Duration::from_secs(1));
    assert!(started.elapsed() < Duration::from_secs(2));
    fake.script(0, [busy("60")]);
    let started = Instant::now();
    let error = client.put_kv("n", "k", "v", None).await.unwrap_err();
    assert!(error.is_definite() && error.status() == Some(429), "{error}");
    assert!(started.elapsed() < Duration::from_secs(1), "it does not wait for what cannot be");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_refuses_the_filter_of_values_is_asked_for_all() {
    let (fake, client) = with_client(FakeCluster::new(1));
    fake.script(0, [Scripted::problem(400, "")]);
    client.kv_containing(PENDING_TOPICS, "a").await.expect("answered at the second try");
    let queries = fake.seen(&Method::GET, "/v1/kv").into_iter().map(|seen| seen.query);
    assert_eq!(Vec::from_iter(queries), ["containing=a", ""]);
}

#[tokio::test(start_paused = true)]
async fn a_404_that_no_replica_wrote_is_not_an_absent_topic() {
    let (fake, client) = with_client(FakeCluster::new(1));
    assert_eq!(client.route("t", ReadMode::Linearizable).await.unwrap().value, None);
    fake.script(0, [Scripted { body: "nginx".into(), ..Scripted::status(404) }]);
    let error = client.route("t", ReadMode::Linearizable).await.unwrap_err();
    assert_eq!(error.problem().map(|p| p.detail.as_str()), Some("nginx"));
}

#[tokio::test(start_paused = true)]
async fn a_read_whose_answer_takes_long_gets_more_time_in_each_round() {
    let fake = FakeCluster::new(1);
    let (body, delay) = (r#"{"index":1,"topics":[]}"#.to_owned(), Duration::from_secs(3));
    fake.script(0, vec![Scripted { body, delay, ..Scripted::status(200) }; 100]);
    let client = fake.client(Options::default()).with_timeout(Duration::from_secs(10));
    client.topics(ReadMode::Local).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_wait_longer_for_a_frozen_replica_while_the_others_refuse() {
    let fake = cluster_with_route(2);
    fake.set_mode(0, Mode::Hung);
    fake.script(1, vec![Scripted::problem(503, r#","reason":"no-leader""#); 2]);
    fake.client(Options::default()).route("t", ReadMode::Linearizable).await.unwrap();
}
