//! Reads: one index, freshness as asked for. `tests/remoting/routes.rs` has the fields of a route.

use std::time::Duration;

use axum::http::Method;
use serde_json::json;
use signpost_client::types::headers;
use signpost_namesrv::fake_log::Rounds;
use tokio::time::Instant;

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
    let refused = api.ask(Method::GET, &uri).header(headers::DEADLINE_MS, "100").send().await;
    assert_eq!((refused.status, refused.reason().as_str()), (503, "behind"));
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
    let reply = api.ask(Method::HEAD, "/v1/routes/TopicA").send().await;
    assert_eq!((reply.status, reply.text.as_str()), (200, ""));
}
