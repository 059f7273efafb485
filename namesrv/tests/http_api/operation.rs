//! Operation: status, members, leadership, snapshot, alarms, probes and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use signpost_namesrv::fake_log::Rounds;
use signpost_namesrv::http::{AdminToken, Storage, router_with_storage};
use signpost_raft::replica::LogCounters;

use crate::fixture::{TOKEN, TestApi};

#[tokio::test(start_paused = true)]
async fn the_status_is_this_replicas_own_view() {
    let api = TestApi::with_broker(&["A"]).await;
    let status = api.get("/v1/cluster").await.json();
    let expected = json!({"cluster":uuid::Uuid::from_u128(0xC1),"clusterName":"test","nodeId":1,"role":"leader","term":1,
        "leader":1,"applied":api.log.last_index(),"digest":format!("{:032x}", api.log.digest()),"members":status["members"]});
    assert_eq!(status, expected);
    let member = json!({"id":3,"role":"voter","peer":"peer-3:7876","http":"http-3:8876","remoting":"remoting-3:9876",
        "diskId":uuid::Uuid::from_u128(3).to_string()});
    assert_eq!(status["members"][2], member);
}

/// Some of the calls that need an administrator in every mode. `roles.rs` tests all of them.
const ADMIN_CALLS: [&str; 6] = [
    r#"POST /v1/cluster/members {"id":4,"peer":"peer-4:7876"}"#,
    "POST /v1/cluster/members/4/promote",
    "DELETE /v1/cluster/members/4",
    "POST /v1/cluster/snapshot {}",
    r#"POST /v1/cluster/transfer {"leader":2}"#,
    "POST /v1/alarms/mass-expiry/release",
];

#[tokio::test(start_paused = true)]
async fn operation_needs_the_token_and_nothing_happens_without() {
    let api = TestApi::start();
    let before = api.log.last_index();
    let (longer, shorter) = (format!("Bearer {TOKEN}x"), format!("Bearer {}", &TOKEN[1..]));
    let basic = format!("Basic {TOKEN}");
    for call in ADMIN_CALLS {
        for authorization in ["", "Bearer", "Bearer ", TOKEN, &longer, &shorter, &basic] {
            let reply = api.request(call).header("authorization", authorization).send().await;
            reply.assert_refused(401, "unauthorized");
            assert_eq!(reply.header("www-authenticate"), Some("Bearer"));
            assert!(!reply.text.contains(TOKEN));
        }
    }
    assert_eq!(api.log.last_index(), before);
    let lenient = format!("bearer  {TOKEN} ");
    let snapshot = api.request("POST /v1/cluster/snapshot").header("authorization", &lenient);
    assert_eq!(snapshot.send().await.status, 200);
    assert_eq!(api.get("/v1/cluster").await.json()["term"], 1);
}

#[tokio::test(start_paused = true)]
async fn members_come_and_go() {
    let api = TestApi::start();
    let roles = [Some("learner"), Some("voter"), None, None];
    for (call, fourth_member) in ADMIN_CALLS.into_iter().zip(roles) {
        let reply = api.operate(call).await;
        assert!(reply.json()["index"].as_u64().is_some_and(|index| index > 0), "{reply:?}");
        let members = api.get("/v1/cluster").await.json()["members"].clone();
        assert_eq!(members[3]["role"].as_str(), fourth_member, "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_leadership_is_handed_over() {
    let api = TestApi::start();
    let reply = api.operate(r#"POST /v1/cluster/transfer {"leader":2}"#).await;
    assert_eq!(reply.json(), json!({"leader":2}));
    let status = api.get("/v1/cluster").await.json();
    assert_eq!((&status["leader"], &status["role"]), (&json!(2), &json!("follower")));
}

#[tokio::test(start_paused = true)]
async fn a_name_in_two_clusters_is_refused_and_its_alarm_is_shown_and_released() {
    let api = TestApi::start();
    assert_eq!(api.get("/v1/alarms").await.json(), json!({"alarms":[]}));
    api.register("broker-a", &[]).await;
    let refused = api.put("/v1/brokers/D/broker-a/1", r#"{"address":"b:1"}"#).await;
    assert_eq!((refused.status, refused.problem().field.as_deref()), (409, Some("cluster")));
    let alarms = api.get("/v1/alarms").await.json();
    let kind = alarms["alarms"][0]["kind"].as_str().expect("a kind").to_owned();
    assert!(alarms["alarms"][0]["detail"].is_string() && alarms["alarms"][0]["ageMs"].is_u64());
    let release = format!("POST /v1/alarms/{kind}/release");
    assert_eq!(api.operate(&release).await.json(), json!({}));
    assert_eq!(api.get("/v1/alarms").await.json(), json!({"alarms":[]}));
    api.request(&release).token().send().await.assert_refused(404, "no-such-alarm");
}

#[tokio::test(start_paused = true)]
async fn probes_tell_why_not() {
    let api = TestApi::start();
    let ready = json!({"ok":true,"reasons":[]});
    assert_eq!(api.get("/livez").await.json(), ready);
    assert_eq!(api.get("/readyz").await.json(), ready);
    api.log.set_rounds(Rounds::OnlyEarly);
    assert_eq!(api.get("/readyz?quorum").await.json(), ready, "also while many topics are applied");
    api.log.set_status(|status| status.non_members = vec![2, 3]);
    assert_eq!(api.get("/readyz").await.json(), ready, "these peers have become members");
    api.log.set_status(|status| status.members.truncate(1));
    assert!(api.get("/readyz").await.text.contains("replicas 2 and 3, which are no members"));
    for (spoil, word) in [
        ((|s| s.initialized = false) as fn(&mut signpost_raft::status::Status), "no data"),
        (|s| (s.initialized, s.waiting_for) = (false, Some("no such host".into())), "no such host"),
        (|s| s.removed = true, "removed"),
        (|s| s.disk_ok = false, "disk"),
    ] {
        let api = TestApi::start();
        api.log.set_status(spoil);
        let reply = api.get("/readyz").await;
        assert_eq!((reply.status, &reply.json()["ok"]), (503, &json!(false)));
        assert!(reply.text.contains(word), "{reply:?}");
        assert_eq!(api.get("/livez").await.status, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn readiness_without_a_leader_comes_after_ten_seconds_and_with_quorum_never() {
    let api = TestApi::start();
    api.log.set_status(|status| (status.caught_up, status.leader) = (false, None));
    assert_eq!(api.get("/readyz").await.status, 503);
    tokio::time::advance(Duration::from_millis(9_900)).await;
    assert_eq!(api.get("/readyz").await.status, 503);
    tokio::time::advance(Duration::from_millis(200)).await;
    assert_eq!(api.get("/readyz").await.status, 200);
    let with_quorum = api.get("/readyz?quorum").await;
    assert_eq!(with_quorum.status, 503, "{with_quorum:?}");
    api.log.set_status(|status| status.leader = Some(2));
    assert_eq!(api.get("/readyz").await.status, 503, "there is a leader to catch up with");
}

#[tokio::test(start_paused = true)]
async fn metrics_are_what_happened() {
    let api = TestApi::start();
    let epoch = api.register("broker-a", &["A"]).await;
    api.heartbeat(epoch).await;
    api.get("/v1/routes/A").await;
    // This one goes through the router, and the one before it took the shortcut.
    api.get("/v1/routes/N%65ver").await;
    api.get("/no/such/path").await;
    api.get("/nor/this").await;
    api.request("BREW /v1/topics").send().await;
    api.delete("/v1/brokers/C/broker-a/0").await;
    let reply = api.get("/metrics").await;
    let content_type = reply.header("content-type").unwrap_or_default();
    assert!(content_type.starts_with("application/openmetrics-text"), "{content_type}");
    let applied = format!("signpost_applied_index {}", api.log.last_index());
    for line in [
        r#"signpost_http_requests_total{method="GET",route="/v1/routes/{topic}",status="200"} 1"#,
        r#"signpost_http_requests_total{method="GET",route="/v1/routes/{topic}",status="404"} 1"#,
        r#"signpost_http_requests_total{method="GET",route="unmatched",status="404"} 2"#,
        r#"signpost_http_requests_total{method="other",route="/v1/topics",status="405"} 1"#,
        r#"signpost_http_request_seconds_count{route="/v1/routes/{topic}"} 2"#,
        r#"signpost_registrations_ended_total{cause="unregistered"} 1"#,
        r#"signpost_registrations_ended_total{cause="silent"} 0"#,
        "signpost_registrations_begun_total 1",
        "signpost_http_in_flight 1",
        "signpost_raft_term 1",
        "signpost_is_leader 1",
        "signpost_members 3",
        "signpost_registrations 0",
        "signpost_waiters 0",
        "signpost_brake_holds 0",
        &applied,
    ] {
        assert!(reply.text.lines().any(|have| have == line), "no `{line}` in\n{}", reply.text);
    }
    let help = reply.text.lines().filter(|line| line.starts_with("# HELP ")).count();
    assert!(help >= 30, "{help} metrics");
}

#[tokio::test(start_paused = true)]
async fn the_storages_figures_are_asked_at_each_scrape() {
    let mut api = TestApi::start();
    let syncs = Arc::new(AtomicU64::new(5));
    let asked = Arc::clone(&syncs);
    let token = AdminToken::new(TOKEN).expect("long enough");
    api.router = router_with_storage(Arc::clone(&api.service), token, move || {
        let log = LogCounters { syncs: asked.load(Ordering::Relaxed), ..LogCounters::default() };
        Some(Storage { log, disk_bytes: 4096 })
    });
    assert_eq!(api.metric("signpost_log_syncs_total").await, "5");
    assert_eq!(api.metric("signpost_disk_bytes").await, "4096");
    syncs.store(6, Ordering::Relaxed);
    assert_eq!(api.metric("signpost_log_syncs_total").await, "6");
}
