//! `/readyz`, the alarms and the metrics report a lost quorum and a slow network. The replica stays ready, because it
//! can still answer local reads.

use std::time::Duration;

use serde_json::json;
use signpost_namesrv::fake_log::Rounds;
use signpost_raft::reach::Trouble;

use crate::fixture::TestApi;

/// Changes the replica's status, and waits for the alarm, which follows in a task of its own.
async fn set_trouble(api: &TestApi, leader: Option<u64>, trouble: Option<Trouble>) {
    api.log.set_status(|status| (status.leader, status.trouble) = (leader, trouble));
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_is_told_everywhere_until_it_is_back() {
    let api = TestApi::start();
    let no_quorum = r#"signpost_alarm{kind="no-quorum"}"#;
    assert_eq!(api.metric(no_quorum).await, "0");
    let trouble = Trouble::NoQuorum { silent: vec![2, 3], voters: 3 };
    set_trouble(&api, None, Some(trouble.clone())).await;
    let (ready, reason) = (api.get("/readyz").await, trouble.to_string());
    assert_eq!((ready.status, ready.json()), (200, json!({"ok":true,"reasons":[reason]})));
    let alarms = api.get("/v1/alarms").await.json();
    assert_eq!(alarms["alarms"][0]["kind"], "no-quorum");
    assert_eq!(alarms["alarms"][0]["detail"], reason);
    assert_eq!(api.metric(no_quorum).await, "1");
    assert_eq!(api.metric("signpost_is_leader").await, "0");

    set_trouble(&api, Some(1), None).await;
    assert_eq!(api.get("/readyz").await.json(), json!({"ok":true,"reasons":[]}));
    assert_eq!(api.get("/v1/alarms").await.json(), json!({"alarms":[]}));
    assert_eq!(api.metric(no_quorum).await, "0");
}

#[tokio::test(start_paused = true)]
async fn a_slow_network_is_told_with_settings_that_fit() {
    let api = TestApi::start();
    let trouble = Trouble::SlowNetwork { round_trip: Duration::from_millis(200) };
    set_trouble(&api, Some(1), Some(trouble)).await;
    let reasons = api.get("/readyz").await.text;
    let settings = "--heartbeat-interval 200ms --election-timeout 1000ms..2000ms";
    assert!(reasons.contains(settings), "{reasons}");
    assert_eq!(api.metric(r#"signpost_alarm{kind="slow-network"}"#).await, "1");
    assert_eq!(api.metric(r#"signpost_peer_round_trip_seconds{peer="2"}"#).await, "0.001");
    assert_eq!(api.metric(r#"signpost_peer_round_trip_seconds{peer="3"}"#).await, "-1.0");
}

/// Such a leader may have been deposed without knowing, and its successor may have expired the broker.
#[tokio::test(start_paused = true)]
async fn a_leader_that_no_quorum_confirms_acknowledges_no_heartbeat() {
    let api = TestApi::start();
    let epoch = api.register("broker-a", &["TopicA"]).await;
    api.log.set_rounds(Rounds::Hold);
    let alone = api.heartbeat(epoch).await;
    assert_eq!(alone.status, 503, "acknowledged without a quorum: {alone:?}");
    api.log.set_rounds(Rounds::Confirm);
    assert_eq!(api.heartbeat(epoch).await.status, 200);
}
