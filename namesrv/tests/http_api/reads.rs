//! Reads: one index, freshness as asked for, waits for a change. `tests/remoting/routes.rs` has the fields of a route.

use std::time::Duration;

use serde_json::json;
use signpost_client::types::headers;
use signpost_namesrv::fake_log::Rounds;
use tokio::time::{Instant, sleep, timeout};

use crate::fixture::TestApi;

#[tokio::test(start_paused = true)]
async fn headers_say_where_an_answer_comes_from() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let reply = api.get("/v1/routes/TopicA").await;
    assert_eq!([reply.index(), reply.modified()], [api.log.last_index(); 2]);
    assert_eq!(reply.header("content-type"), Some("application/json"));
    let numbers = [headers::LEADER, headers::TERM, headers::NODE, headers::MEMBERS];
    assert_eq!(numbers.map(|name| reply.number(name)), [Some(1); 4]);
    let cluster = uuid::Uuid::from_u128(0xC1).to_string();
    assert_eq!(reply.header(headers::CLUSTER), Some(cluster.as_str()));
    assert_eq!(reply.header(headers::CONSISTENCY), Some("linearizable"));
    assert_eq!(reply.number(headers::QUORUM_AGE_MS), Some(0));
    let local = api.get("/v1/routes/TopicA?consistency=local").await;
    assert_eq!(local.header(headers::CONSISTENCY), Some("local"));
    assert_eq!(local.text, reply.text);
    api.log.set_status(|status| status.leader = None);
    let leaderless = api.get("/v1/routes/TopicA?consistency=local").await;
    assert_eq!((leaderless.status, leaderless.header(headers::LEADER)), (200, None));
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_read_waits_for_its_round_and_a_local_one_does_not() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    api.log.set_rounds(Rounds::Delay(Duration::from_millis(70)));
    let begun = Instant::now();
    assert_eq!(api.get("/v1/routes/TopicA?consistency=local").await.status, 200);
    assert_eq!(begun.elapsed(), Duration::ZERO);
    for path in ["routes/TopicA", "routes?topics=TopicA", "brokers", "clusters", "topics", "kv/N"] {
        let (uri, begun) = (format!("/v1/{path}"), Instant::now());
        assert_eq!(api.get(&uri).await.status, 200, "{uri}");
        assert!(begun.elapsed() >= Duration::from_millis(70), "{uri} did not wait for its round");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_reaches_its_min_index_or_is_refused() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let ahead = api.log.last_index() + 1;
    let uri = format!("/v1/routes/TopicA?consistency=local&min_index={ahead}");
    api.get_within(100, &uri).await.assert_refused(503, "behind");
    let (reply, _) = tokio::join!(api.get(&uri), async { api.log.append_blank() });
    assert_eq!((reply.status, reply.index()), (200, ahead));
}

#[tokio::test(start_paused = true)]
async fn a_missing_topic_says_since_when() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let gone_at = api.delete("/v1/topics/TopicA").await.json()["index"].as_u64();
    api.log.append_blank();
    let missing = api.get("/v1/routes/TopicA").await;
    assert_eq!((missing.status, missing.problem().code), (404, Some(17)));
    assert_eq!(missing.number(headers::MODIFIED), gone_at);
    assert_eq!(missing.header(headers::CONSISTENCY), Some("linearizable"));
    let never = api.get("/v1/routes/Never").await;
    assert!(never.modified() < missing.modified(), "the floor: {never:?}");
}

#[tokio::test(start_paused = true)]
async fn many_routes_are_read_at_one_index() {
    let api = TestApi::with_broker(&["A", "%RETRY%g"]).await;
    let reply = api.get("/v1/routes?topics=B,A,%25RETRY%25g,A&consistency=local").await;
    let one = api.get("/v1/routes/%25RETRY%25g").await;
    let routes = reply.json();
    assert_eq!(routes["routes"]["%RETRY%g"], one.json());
    assert_eq!(routes["routes"]["B"], json!(null));
    assert!(reply.text.starts_with(r#"{"routes":{"%RETRY%g":{"#), "sorted: {}", reply.text);
    assert_eq!(routes["routes"].as_object().map(serde_json::Map::len), Some(3));
    assert_eq!(reply.modified(), one.modified());
}

#[tokio::test(start_paused = true)]
async fn lists_are_sorted_and_complete() {
    let api = TestApi::start();
    let b = api.register("broker-b", &["Z"]).await;
    let a = api.register("broker-a", &["A"]).await;
    assert_eq!(api.get("/v1/topics").await.json(), json!({"topics":["A","Z"]}));
    let clusters = json!({"clusters":{"C":["broker-a","broker-b"]}});
    assert_eq!(api.get("/v1/clusters").await.json(), clusters);
    let brokers = api.get("/v1/brokers?consistency=local").await.json();
    let entry = |name: &str, epoch: u64| {
        json!({"cluster":"C","name":name,"id":0,"address":format!("{name}:10911"),"haAddress":null,
            "epoch":epoch,"incarnation":7,"seq":1,"leaseTtlMs":120_000,"topics":1,
            "dataVersion":{"counter":0,"timestamp":0,"stateVersion":0}})
    };
    assert_eq!(brokers, json!({"brokers":[entry("broker-a", a), entry("broker-b", b)]}));
}

#[tokio::test(start_paused = true)]
async fn head_answers_without_a_body() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let reply = api.request("HEAD /v1/routes/TopicA").send().await;
    assert_eq!((reply.status, reply.text.as_str()), (200, ""));
}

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
    let refused = api.get_within(200, &uri).await;
    assert_eq!(refused.status, 503, "the change is there, but no quorum vouches for it");
    let local = api.get(&format!("{uri}&consistency=local")).await;
    assert_eq!(local.status, 200);
}

#[tokio::test(start_paused = true)]
async fn the_callers_deadline_ends_a_wait() {
    let api = TestApi::with_broker(&["A"]).await;
    let uri = format!("/v1/routes/A?index={}&wait=30s", api.log.last_index());
    let begun = Instant::now();
    let reply = api.get_within(700, &uri).await;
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

    let mut waiting = Box::pin(api.get(&uri));
    timeout(MOMENT, &mut waiting).await.expect_err("nothing has changed");
    assert_eq!(api.service.counters().waiters, 1);
    drop(waiting);
    assert_eq!(api.service.counters().waiters, 0, "a caller who gives up leaves room, too");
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
