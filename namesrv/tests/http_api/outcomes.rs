//! Calls that fail or have an unknown outcome.

use std::time::Duration;

use signpost_client::types::headers;
use signpost_namesrv::fake_log::{Calls, FakeLog, Rounds};
use signpost_namesrv::service::call_handler;
use signpost_raft::rounds::ReadError;
use tokio::time::Instant;
use uuid::Uuid;

use crate::fixture::{BROKER, TestApi};

const BODY: &str = r#"{"incarnation":7,"seq":1,"address":"a:1"}"#;

/// The main calls about routes, brokers, topics and KV values. Each needs the tables or the leader.
const CALLS: [&str; 17] = [
    "GET /v1/routes/A",
    "GET /v1/routes/A?consistency=local",
    "GET /v1/routes?topics=A,B",
    "GET /v1/routes/A?index=0&wait=1s",
    "GET /v1/brokers",
    "GET /v1/clusters",
    "GET /v1/topics",
    "GET /v1/kv/N/K",
    r#"PUT /v1/brokers/C/broker-a/0 {"incarnation":7,"seq":1,"address":"a:1"}"#,
    r#"PATCH /v1/brokers/C/broker-a/0/topics {"incarnation":7,"epoch":5,"seq":2,"topics":{}}"#,
    r#"POST /v1/brokers/C/broker-a/0/heartbeat {"incarnation":7,"epoch":5}"#,
    "DELETE /v1/brokers/C/broker-a/0",
    r#"POST /v1/brokers/C/b/write-permission {"writable":true}"#,
    r#"PUT /v1/topics/A {"brokers":{"broker-a":{}}}"#,
    "DELETE /v1/topics/A",
    r#"PUT /v1/kv/N/K {"value":"v"}"#,
    "DELETE /v1/kv/N/K",
];

#[tokio::test(start_paused = true)]
async fn a_removed_replica_sends_everybody_to_its_peers() {
    let api = TestApi::with_broker(&["A"]).await;
    api.log.set_status(|status| status.removed = true);
    for call in CALLS {
        api.request(call).send().await.assert_refused(421, "removed");
    }
    let peers = api.get("/v1/routes/A").await.problem().peers;
    assert_eq!(peers, ["http-2:8876", "http-3:8876"]);
    assert_eq!(api.get("/v1/cluster").await.status, 200, "it may still be looked at");
}

#[tokio::test(start_paused = true)]
async fn an_empty_replica_knows_nothing() {
    let api = TestApi::start();
    api.log.set_status(|it| (it.initialized, it.leader, it.cluster) = (false, None, None));
    for call in CALLS {
        assert_eq!(api.request(call).send().await.status, 503, "{call}");
    }
    let reply = api.get("/v1/routes/A?consistency=local").await;
    assert_eq!((reply.reason().as_str(), reply.header(headers::CLUSTER)), ("not-fed", None));
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_writes_are_surely_not_done() {
    let api = TestApi::start();
    api.log.set_status(|status| status.leader = None);
    let entries = api.log.proposed().len();
    for call in CALLS {
        let (status, reason) =
            if call.contains("local") { (404, "no-such-topic") } else { (503, "no-leader") };
        api.request(call).send().await.assert_refused(status, reason);
    }
    assert_eq!(api.log.proposed().len(), entries);
}

#[tokio::test(start_paused = true)]
async fn a_read_whose_round_has_failed_gets_a_reason_that_allows_asking_another_replica() {
    let api = TestApi::start();
    for (error, expected, detail) in [
        (ReadError::NoQuorum, (503, "no-quorum"), "no quorum"),
        (ReadError::LeaderUnreachable(2), (503, "leader-unreachable"), "replica 2"),
        (ReadError::Behind { applied: 7, min_index: 9 }, (503, "behind"), "7, not yet 9"),
        (ReadError::NotMember, (503, "leader-unreachable"), "not a member"),
        (ReadError::Overloaded, (429, "overloaded"), "waiting for a quorum"),
    ] {
        api.log.set_rounds(Rounds::Fail(error));
        let reply = api.get("/v1/routes/A").await;
        assert_eq!((reply.status, reply.reason().as_str()), expected, "{error:?}");
        assert!(reply.text.contains(detail), "{}", reply.text);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_replica_says_so() {
    let api = TestApi::start();
    api.service.shutdown().await;
    api.put(BROKER, BODY).await.assert_refused(503, "stopping");
}

#[tokio::test(start_paused = true)]
async fn another_history_is_refused_before_anything_else() {
    let api = TestApi::start();
    let entries = api.log.last_index();
    let [ours, theirs] = [0xC1, 0xBAD].map(|number| Uuid::from_u128(number).to_string());
    for call in CALLS.into_iter().chain(["GET /v1/cluster"]) {
        let reply = api.request(call).header(headers::CLUSTER, &theirs).send().await;
        reply.assert_refused(409, "other-history");
        assert_eq!(reply.header(headers::CLUSTER), Some(ours.as_str()));
    }
    assert_eq!(api.log.last_index(), entries);
    let ours = ours.to_uppercase();
    let reply = api.request("GET /v1/topics").header(headers::CLUSTER, &ours).send().await;
    assert_eq!(reply.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_is_bounded() {
    let api = TestApi::start_with(|config| {
        config.timings.call_timeout = Duration::from_millis(500);
        config.timings.call_timeout_max = Duration::from_secs(2);
    });
    api.log.set_rounds(Rounds::Hold);
    let begun = Instant::now();
    assert_eq!(api.get_within(600_000, "/v1/topics").await.status, 503);
    assert_eq!(begun.elapsed(), Duration::from_secs(2));
    let begun = Instant::now();
    assert_eq!(api.get("/v1/topics").await.status, 503);
    assert_eq!(begun.elapsed(), Duration::from_millis(500));
}

#[tokio::test(start_paused = true)]
async fn a_forward_that_never_left_is_definite_and_a_lost_answer_is_not() {
    let (_log, leader) = FakeLog::lead(2, |_| ());
    let api = TestApi::start();
    api.log.begin_term(2, 2);
    api.log.set_peer(call_handler(&leader));
    api.log.set_calls(Calls::Refuse);
    api.put(BROKER, BODY).await.assert_refused(503, "leader-unreachable");
    api.log.set_calls(Calls::LoseAnswer);
    api.put(BROKER, BODY).await.assert_refused(504, "unknown");
}
