//! The mass-expiry brake: of 20 brokers 12 are cut off; none is lost while the brake holds, and
//! they go when it is released.

use std::time::Duration;

use hyper::Method;
use signpost_testkit::wait::{throughout, until, until_seen};
use tokio::time::Instant;

use crate::support::brokers::{keep, listed, renewed};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http::{get, request};

const TTL: Duration = Duration::from_secs(2);
const ALL: usize = 20;
const CUT_OFF: usize = 12;

#[tokio::test]
async fn of_20_brokers_12_cut_off_lose_none_until_the_brake_is_released() {
    let settings = Settings::ttl(TTL)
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
    let cut_off_at = Instant::now();
    until_alarm(&cluster, 1).await;
    throughout(2 * TTL, async || assert_eq!(listed(&cluster.client()).await.len(), ALL)).await;
    assert!(cut_off_at.elapsed() > 2 * TTL);
    for id in cluster.ids() {
        // After an election the new leader needs a moment to raise it again.
        until_alarm(&cluster, id).await;
    }

    // Not for everybody: only with the token of the replica that is asked.
    let (path, token) = ("/v1/alarms/mass-expiry/release", cluster.token(2));
    for wrong in [None, Some("0123456789abcdef0123456789abcdef")] {
        let refused = request(cluster.http(2), Method::POST, path, wrong).await;
        let refused = refused.expect("an answer");
        assert!(matches!(refused.status, 401 | 403), "{refused:?}");
    }
    assert_eq!(listed(&cluster.client()).await.len(), ALL);
    until("the twelve are gone", || async {
        // A new leader has not heard of the release; it is told again while the brake holds.
        let _ = request(cluster.http(2), Method::POST, path, Some(&token)).await?;
        match listed(&cluster.client()).await.len() {
            8 => Ok(()),
            more => Err(format!("{more} are listed")),
        }
    })
    .await;
    let route = cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();
    assert_eq!(route.json()["brokerDatas"].as_array().map(Vec::len), Some(ALL - CUT_OFF));
    for keeper in &keepers {
        assert_eq!(keeper.status().borrow().registrations, 1);
    }
    let alarms = cluster.get(1, "/v1/alarms").await.json();
    assert_eq!(alarms["alarms"].as_array().map(Vec::len), Some(0), "{alarms}");
}

async fn until_alarm(cluster: &Cluster, id: u64) {
    let (what, alarms) = (format!("an alarm at {id}"), || get(cluster.http(id), "/v1/alarms"));
    until_seen(&what, alarms, |seen| seen.json()["alarms"][0]["kind"] == "mass-expiry").await;
}
