//! Drains: what routes show, when one is refused, and how it ends.

use std::time::Duration;

use signpost_namesrv::fake_log::{Decision, Proposals, mapping, put_kv, registration};
use signpost_namesrv::routes::command::{DrainChange, Register, RouteCommand};
use tokio::time::{Instant, sleep};

use crate::fixture::{Reply, TestApi};

/// `broker-a` and `broker-b` share `T`; their leases outlast each test.
async fn pair() -> TestApi {
    let api = TestApi::start_with(|config| {
        config.timings.lease_ttl = Duration::from_hours(10);
        config.order_message_enable = true;
    });
    api.log.set_status(|status| status.members.truncate(1));
    api.register("broker-a", &["T", "TBW102", "broker-a", "%DLQ%group", "%RETRY%group"]).await;
    api.register("broker-b", &["T"]).await;
    api.operate("POST /v1/cluster/finish-upgrade").await;
    api
}

async fn drain(api: &TestApi, broker: &str, for_ms: u64) -> Reply {
    api.put(&format!("/v1/drains/{broker}"), &format!(r#"{{"forMs":{for_ms},"reason":"disk"}}"#))
        .await
}

/// The permissions of `T` on each broker.
async fn perms(api: &TestApi) -> Vec<u64> {
    let route = api.get("/v1/routes/T").await.json();
    let queues = route["queueDatas"].as_array().expect("a route");
    queues.iter().map(|queues| queues["perm"].as_u64().expect("a number")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_drain_outlasts_registrations_and_ends_on_time() {
    let api = pair().await;
    assert_eq!(perms(&api).await, [6, 6]);
    let begun = Instant::now();
    assert_eq!(drain(&api, "broker-a", 600_000).await.status, 200);
    assert_eq!(perms(&api).await, [4, 6]);

    api.delete("/v1/brokers/C/broker-a/0").await;
    api.put("/v1/brokers/C/broker-a/0", r#"{"address":"a:1","topics":{"T":{"perm":7}}}"#).await;
    assert_eq!(perms(&api).await, [5, 6]);
    sleep(Duration::from_secs(90)).await;
    let listed = api.get("/v1/drains").await.json()["drains"][0].clone();
    let left = listed["leftMs"].as_u64().expect("a number");
    assert!((510_000..=510_500).contains(&left) && listed["reason"] == "disk", "{listed}");

    let before = api.log.last_index();
    let mut index = before;
    while perms(&api).await[0] == 5 {
        api.get(&format!("/v1/routes/T?index={index}&wait=60s")).await;
        index = api.log.last_index();
    }
    let lasted = begun.elapsed();
    assert!((600_000..=601_000).contains(&lasted.as_millis()), "{lasted:?}");
    assert_eq!(perms(&api).await, [7, 6], "it has what it has registered");
    assert!((8..=9).contains(&(index - before)), "one log entry a minute: {}", index - before);
}

#[tokio::test(start_paused = true)]
async fn the_last_writable_queues_of_a_topic_are_drained_only_by_force() {
    let api = pair().await;
    // The first drain is applied only after its caller's deadline, when the second one has been asked for.
    api.log.set_proposals(Proposals::Hold);
    assert_eq!(drain(&api, "broker-a", 60_000).await.status, 504);
    api.log.set_proposals(Proposals::Apply);
    let (b, _) = tokio::join!(drain(&api, "broker-b", 60_000), async {
        sleep(Duration::from_millis(100)).await;
        api.log.decide(Decision::Apply)
    });
    b.assert_refused(503, "refused");
    assert!(b.problem().detail.contains("last writable queues of T:"), "{b:?}");
    assert_eq!(drain(&api, "broker-a", 90_000).await.status, 200, "it may be prolonged");
    api.put("/v1/drains/broker-b", r#"{"forMs":60000,"reason":"all","force":true}"#).await;
    assert_eq!(perms(&api).await, [4, 4]);
    drain(&api, "broker-a", 600_000).await.assert_refused(503, "refused");
    assert_eq!(drain(&api, "broker-a", 30_000).await.status, 200, "it may be shortened");
    for changed in [true, false] {
        assert_eq!(api.delete("/v1/drains/broker-b").await.json()["changed"], changed);
    }
    assert_eq!(perms(&api).await, [4, 6]);
}

#[tokio::test(start_paused = true)]
async fn missing_brokers_that_the_brake_keeps_in_the_routes_do_not_count_as_writable() {
    let api = pair().await;
    drain(&api, "broker-b", 600_000).await;
    for name in ["m1", "m2", "m3", "m4", "m5", "m6"] {
        let register = Register { lease_ttl_ms: 10_000, ..registration(name, 1, &["T", "U"]) };
        api.log.apply(RouteCommand::Register(register));
    }
    assert_eq!(api.get("/v1/explain/U").await.json()["writable"][0], "m1");
    sleep(Duration::from_secs(30)).await;
    let alarms = api.get("/v1/alarms").await.text;
    assert!(alarms.contains("still in the routes: m1, m2, m3, m4, m5 and 1 more"), "{alarms}");
    let explained = api.get("/v1/explain/U").await.json();
    assert_eq!(explained["writable"], serde_json::json!([]), "{explained}");
    assert_eq!(explained["findings"][0]["cause"], "broker-missing", "{explained}");
    let refused = drain(&api, "broker-a", 60_000).await;
    assert!(refused.problem().detail.contains("last writable queues of T:"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn queues_of_ordered_and_static_topics_are_drained_only_by_force() {
    let api = pair().await;
    let mut register = registration("static", 1, &["T"]);
    register.mappings.insert("T".into(), mapping("static", 1));
    api.log.apply(RouteCommand::Register(register));
    api.log.apply(put_kv("ORDER_TOPIC_CONFIG", "T", "broker-a:0;broker-ab:4;broker-b:4"));
    for broker in ["broker-b", "static"] {
        let refused = drain(&api, broker, 60_000).await;
        refused.assert_refused(503, "refused");
        assert!(refused.problem().detail.contains("or static mapping of T,"), "{refused:?}");
    }
    assert_eq!(drain(&api, "broker-a", 60_000).await.status, 200);
    api.put("/v1/drains/broker-b", r#"{"forMs":60000,"reason":"disk","force":true}"#).await;
    assert_eq!(perms(&api).await, [4, 4, 6]);
    assert!(api.get("/v1/explain/T").await.text.contains("mapping still send to it"));
}

#[tokio::test(start_paused = true)]
async fn a_late_count_does_not_end_a_drain_that_was_prolonged() {
    let api = pair().await;
    drain(&api, "broker-a", 1_000).await;
    sleep(Duration::from_secs(2)).await;
    let end = api.log.proposed().pop().expect("its end");
    let RouteCommand::By { command, .. } = &end else { panic!("{end:?}") };
    let RouteCommand::ChangeDrain { change, .. } = &**command else { panic!("{end:?}") };
    std::assert_matches!(change, DrainChange::Count { left_ms: 0, .. }, "{end:?}");
    drain(&api, "broker-a", 60_000).await;
    api.log.apply(end);
    assert_eq!(perms(&api).await, [4, 6]);
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_drained_is_told_and_nothing_is_written() {
    let old = TestApi::with_broker(&["T"]).await;
    let proposed = old.log.proposed().len();
    assert_eq!(drain(&old, "broker-a", 60_000).await.reason(), "cluster-version");
    assert_eq!(old.delete("/v1/drains/broker-a").await.reason(), "cluster-version");
    assert_eq!(old.log.proposed().len(), proposed, "earlier releases could not read it");

    let api = pair().await;
    assert_eq!(drain(&api, "broker-x", 60_000).await.reason(), "no-such-broker");
    assert_eq!(perms(&api).await, [6, 6]);
}
