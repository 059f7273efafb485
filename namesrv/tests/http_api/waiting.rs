//! Reads that wait until a topic or the history changes: bounded, and ended.

use std::time::Duration;

use axum::http::Method;
use signpost_client::types::headers;
use signpost_namesrv::fake_log::Rounds;
use tokio::time::{Instant, sleep, timeout};

use crate::fixture::TestApi;

/// The clock is paused, so a sleep ends only when no other task can go on.
const MOMENT: Duration = Duration::from_millis(1);

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_a_change_of_its_topics() {
    for (topics, change, status) in [
        ("/A?", r#"PUT /v1/topics/A {"brokers":{"broker-a":{"perm":4}}}"#, 200),
        ("?topics=A,New&", r#"PUT /v1/topics/New {"brokers":{"broker-a":{}}}"#, 200),
        ("/A?", "DELETE /v1/topics/A", 404),
    ] {
        let api = TestApi::with_broker(&["A"]).await;
        let uri = format!("/v1/routes{topics}index={}&wait=30s", api.log.last_index());
        let begun = Instant::now();
        let changing = async {
            sleep(MOMENT).await;
            api.request(change).send().await
        };
        let (reply, changed) = tokio::join!(api.get(&uri), changing);
        assert!(begun.elapsed() < Duration::from_secs(1), "{change}");
        assert_eq!(reply.status, status, "{change}");
        assert_eq!(Some(reply.modified()), changed.json()["index"].as_u64(), "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_has_changed_already_is_answered_at_once_but_after_its_round() {
    let api = TestApi::start();
    let epoch = api.register("broker-a", &["A"]).await;
    let (uri, begun) = (format!("/v1/routes/A?index={}&wait=30s", epoch - 1), Instant::now());
    assert_eq!((api.get(&uri).await.status, begun.elapsed()), (200, Duration::ZERO));
    api.log.set_rounds(Rounds::Hold);
    let refused = api.ask(Method::GET, &uri).header(headers::DEADLINE_MS, "200").send().await;
    assert_eq!(refused.status, 503, "the change is there, but no quorum vouches for it");
    let local = api.get(&format!("{uri}&consistency=local")).await;
    assert_eq!(local.status, 200);
}

#[tokio::test(start_paused = true)]
async fn the_callers_deadline_ends_a_wait() {
    let api = TestApi::with_broker(&["A"]).await;
    let uri = format!("/v1/routes/A?index={}&wait=30s", api.log.last_index());
    let begun = Instant::now();
    let reply = api.ask(Method::GET, &uri).header(headers::DEADLINE_MS, "700").send().await;
    assert_eq!((reply.status, begun.elapsed().as_millis()), (200, 700));
}

#[tokio::test(start_paused = true)]
async fn waiters_are_bounded_and_leave_room_when_they_go() {
    let api = TestApi::start_with(|config| config.limits.waiters = 3);
    api.register("broker-a", &["A"]).await;
    let uri = format!("/v1/routes/A?index={}&wait=10s", api.log.last_index());
    let fourth = async {
        sleep(MOMENT).await;
        let refused = api.get(&uri).await;
        assert_eq!(refused.status, 429, "{refused:?}");
        api.get("/v1/routes/A").await.status
    };
    let (a, b, c, plain) = tokio::join!(api.get(&uri), api.get(&uri), api.get(&uri), fourth);
    assert_eq!((a.status, b.status, c.status, plain), (200, 200, 200, 200));
    assert_eq!(api.get(&uri).await.status, 200, "they have left");
    assert_eq!(api.service.counters().waiters, 0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_who_leaves_gives_up_the_place() {
    let api = TestApi::with_broker(&["A"]).await;
    let uri = format!("/v1/routes/A?index={}&wait=60s", api.log.last_index());
    let mut waiting = Box::pin(api.get(&uri));
    timeout(MOMENT, &mut waiting).await.expect_err("nothing has changed");
    assert_eq!(api.service.counters().waiters, 1);
    drop(waiting);
    assert_eq!(api.service.counters().waiters, 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_for_the_history_waits_for_the_next_change_that_it_asks_for() {
    let api = TestApi::with_broker(&["T"]).await;
    let uri = format!("/v1/history?kind=kv&after={}&wait=30s", api.log.last_index());
    let begun = Instant::now();
    let changing = async {
        sleep(Duration::from_secs(1)).await;
        api.register("broker-b", &["T"]).await;
        sleep(Duration::from_secs(1)).await;
        api.put("/v1/kv/N/K", r#"{"value":"v"}"#).await.json()["index"].clone()
    };
    let (found, index) = tokio::join!(api.get(&uri), changing);
    assert_eq!(begun.elapsed().as_secs(), 2);
    let found = found.json();
    assert_eq!(found["events"].as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!((&found["events"][0]["index"], &found["next"]), (&index, &index));
    assert!(found["events"][0]["timeMs"].is_u64(), "the replica's clock tells it: {found}");

    let none = api.get(&format!("/v1/history?after={index}&wait=30s")).await.json();
    assert_eq!(begun.elapsed().as_secs(), 32);
    assert_eq!((none["events"].as_array().map(Vec::len), &none["next"]), (Some(0), &index));
}
