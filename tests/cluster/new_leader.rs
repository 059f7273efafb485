//! A new leader gives every broker its full ttl (claim 7): it has not heard the heartbeats that its
//! predecessor has acknowledged, and knows of a registration only that it is old.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::support::brokers::{heartbeat, listed_until, register};
use crate::support::cluster::{Cluster, Settings};

/// Several times as long as an election and two scans.
const TTL: Duration = Duration::from_millis(2_400);

#[tokio::test]
async fn a_new_leader_keeps_who_renewed_under_the_old_one() {
    let settings = Settings::ttl(TTL).scan_every(Duration::from_millis(50));
    let cluster = Cluster::start(settings).await;
    let client = cluster.client();
    let registered = register(&client, "kept", &["topic"], (1, 1)).await.expect("registered");
    let (epoch, begun) = (registered.epoch, Instant::now());
    let mut renewed = begun;
    while renewed < begun + TTL {
        sleep_until(renewed + TTL / 4).await;
        renewed = Instant::now();
        heartbeat(&client, "kept", epoch).await.expect("renewed");
    }
    let leader = cluster.kill_leader().await;
    cluster.leader().await;
    listed_until(&client, "kept", epoch, renewed + TTL, "an acknowledged heartbeat").await;
    cluster.start_replica(leader).await;
}
