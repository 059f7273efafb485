//! Leases: renewing one writes nothing, and one that is not renewed ends, unless the mass-expiry brake holds.

use std::time::Duration;

use hyper::Method;
use signpost_client::types::{Alarm, Registration};
use signpost_testkit::wait::{throughout, until, until_seen};
use tokio::time::Instant;

use crate::support::brokers::{claimed, heartbeat, identity, keep, listed, register, renewed};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http::{get, request};

const TTL: Duration = Duration::from_secs(3);

/// Heartbeats, and registrations that change nothing, leave the log index unchanged (promise 2).
#[tokio::test]
async fn heartbeats_leave_the_log_index_unchanged() {
    /// How often the measurement is tried. An election during a try spoils it.
    const TRIES: usize = 10;
    let cluster = Cluster::start(Settings::ttl(TTL)).await;
    let start = |name| keep(cluster.client(), name, &["topic"]);
    let kept = [start("kept-a").await, start("kept-b").await];
    let client = cluster.client();
    let by_hand = identity("by-hand");
    let registration = claimed("by-hand", &["topic", "other"], 1, 1);
    let registration = Registration { lease_ttl_ms: Some(60_000), ..registration };
    let registered = client.register(&by_hand, &registration, false).await.expect("registered");
    let epoch = registered.value.epoch;

    for _ in 0..TRIES {
        let before = cluster.leader().await;
        // The read waits for the first entry of this leader's term.
        cluster.read(before.0, "/v1/routes/topic").await.ok();
        let index = cluster.converged().await;
        for keeper in &kept {
            renewed(keeper, 2).await;
        }
        for _ in 0..100 {
            heartbeat(&client, "by-hand", epoch).await.expect("renewed");
            let again = client.register(&by_hand, &registration, false).await.expect("unchanged");
            assert_eq!(again.value.epoch, epoch);
        }
        let (after_index, after) = (cluster.converged().await, cluster.leader().await);
        if after == before {
            assert_eq!(after_index, index, "heartbeats wrote to the log");
            for keeper in &kept {
                assert_eq!(keeper.status().borrow().registrations, 1);
            }
            return;
        }
        // A new term's first entry moves the index; that proves nothing.
    }
    panic!("no time without an election in {TRIES} tries");
}

#[tokio::test]
async fn a_silent_broker_goes_at_one_index_on_all_replicas_and_not_before_its_time() {
    let cluster = Cluster::start(Settings::ttl(TTL)).await;
    let keeper = keep(cluster.client(), "kept", &["shared"]).await;
    let invoked = Instant::now();
    let registered = register(&cluster.client(), "silent", &["shared", "own"], (1, 1)).await;
    let registered = registered.expect("registered");
    let acknowledged = Instant::now();
    let both = cluster.same_everywhere("/v1/routes/shared", |_| true).await.ok();
    assert_eq!(both.json()["brokerDatas"].as_array().map(Vec::len), Some(2));

    let own = "/v1/routes/own?consistency=local";
    let gone = cluster.same_everywhere(own, |seen| seen.status == 404).await;
    let since = (invoked.elapsed(), acknowledged.elapsed());
    assert!(since.0 >= TTL, "claim 7: gone {:?} after it was registered", since.0);
    eprintln!("ttl {TTL:?}: gone everywhere {:?} after its acknowledgement", since.1);

    let expired_at = gone.modified().expect("an index");
    assert!(expired_at > registered.index);
    let shared = cluster.same_everywhere("/v1/routes/shared", |_| true).await.ok();
    assert_eq!(shared.modified(), Some(expired_at), "the same entry changed both topics");
    assert!(!shared.text().contains("silent"), "{}", shared.text());
    assert!(shared.text().contains("kept.test:10911"), "{}", shared.text());
    let renews = crate::support::brokers::status(&keeper, "it renews", |s| s.last_error.is_none());
    assert_eq!(renews.await.registrations, 1);
}

#[tokio::test]
async fn of_20_brokers_12_cut_off_lose_none_until_the_brake_is_released() {
    const ALL: usize = 20;
    const CUT_OFF: usize = 12;
    let ttl = Duration::from_secs(2);
    let settings = Settings::ttl(ttl)
        .allow("mass-expiry brake holds")
        .allow("the mass-expiry brake was released by an operator");
    let cluster = Cluster::start(settings).await;
    let mut keepers = Vec::new();
    for n in 0..ALL {
        keepers.push(keep(cluster.client(), &format!("broker-{n:02}"), &["topic"]).await);
    }
    for keeper in &keepers {
        renewed(keeper, 1).await;
    }
    keepers.truncate(ALL - CUT_OFF);
    until_alarm(&cluster, 1).await;
    throughout(2 * ttl, async || assert_eq!(listed(&cluster.client()).await.len(), ALL)).await;
    for id in cluster.ids() {
        // After an election the new leader needs a moment to raise the alarm again.
        until_alarm(&cluster, id).await;
    }

    // A release needs the admin token of the replica that is asked.
    let (path, token) = ("/v1/alarms/mass-expiry/release", cluster.token(2));
    for wrong in [None, Some("0123456789abcdef0123456789abcdef")] {
        let refused = request(cluster.http(2), Method::POST, path, wrong).await;
        let refused = refused.expect("an answer");
        std::assert_matches!(refused.status, 401 | 403, "{refused:?}");
    }
    assert_eq!(listed(&cluster.client()).await.len(), ALL);
    until("the twelve are gone", || async {
        // A new leader has not heard of the release; it is told again while the brake holds.
        let _ = request(cluster.http(2), Method::POST, path, Some(&token)).await?;
        let left = listed(&cluster.client()).await.len();
        if left == ALL - CUT_OFF { Ok(()) } else { Err(format!("{left} are listed")) }
    })
    .await;
    let route = cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();
    assert_eq!(route.json()["brokerDatas"].as_array().map(Vec::len), Some(ALL - CUT_OFF));
    for keeper in &keepers {
        assert_eq!(keeper.status().borrow().registrations, 1);
    }
    // After an election, the new leader counts the twelve expiries for one more ttl.
    let (names, is_brake) = (cluster.client(), |alarm: &Alarm| alarm.kind == "mass-expiry");
    until_seen("the alarm ends", || names.alarms(), |seen| !seen.value.alarms.iter().any(is_brake))
        .await;
}

async fn until_alarm(cluster: &Cluster, id: u64) {
    let (what, alarms) = (format!("an alarm at {id}"), || get(cluster.http(id), "/v1/alarms"));
    until_seen(&what, alarms, |seen| seen.json()["alarms"][0]["kind"] == "mass-expiry").await;
}
