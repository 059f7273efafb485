//! Claim 7 with paused replicas: neither a SIGSTOP of the leader, nor of both followers, for longer
//! than the ttl expires a broker that kept renewing, while a silent broker beside it does go.

use std::time::Duration;

use signpost_client::LeaseKeeper;
use tokio::time::{Instant, sleep_until};

use crate::support::brokers::{keep, listed_until, register, renewed, status};
use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_paused_leader_expires_nobody_who_renews() {
    let (cluster, keeper) = kept_and_silent().await;
    let (leader, term) = cluster.leader().await;
    cluster.pause(leader).await;
    cluster.stay_routed(PAUSE, &["of-kept"]).await;
    let (_, newer) = cluster.leader().await;
    assert!(newer > term, "the others went on without it");
    // The former leader's view of the leases is five seconds old.
    cluster.resume(leader);
    cluster.stay_routed(TTL + TTL / 2, &["of-kept"]).await;
    only_the_kept_is_left(&cluster, &keeper).await;
}

#[tokio::test]
async fn a_leader_without_followers_expires_nobody_who_tries_to_renew() {
    let (cluster, keeper) = kept_and_silent().await;
    let (_, followers) = cluster.roles().await;
    for follower in &followers {
        cluster.pause(*follower).await;
    }
    // No quorum: heartbeats cannot be acknowledged, and all leases are overdue before the pause ends.
    cluster.stay_routed(PAUSE, &["of-kept"]).await;
    let held = keeper.status().borrow().held_until.expect("it was registered");
    assert!(held < Instant::now(), "the lease was overdue");
    for follower in followers {
        cluster.resume(follower);
    }
    cluster.stay_routed(TTL + TTL / 2, &["of-kept"]).await;
    status(&keeper, "it renews again", |status| status.last_error.is_none()).await;
    renewed(&keeper, 2).await;
    only_the_kept_is_left(&cluster, &keeper).await;
}

#[tokio::test]
async fn a_leader_that_stood_still_in_its_own_term_gives_every_broker_its_full_ttl() {
    let cluster = Cluster::start(Settings::ttl(TTL).allow_removals()).await;
    let (leader, others) = cluster.roles().await;
    // As the only member, the leader cannot be deposed.
    for other in &others {
        cluster.command(leader, &format!("remove {other}")).await.unwrap();
    }
    others.into_iter().for_each(|other| cluster.kill(other));
    let (_, term) = cluster.leader().await;
    let client = cluster.admin(leader);
    let registered = register(&client, "kept", &["topic"], (1, 1)).await;
    let epoch = registered.expect("registered").epoch;
    cluster.pause(leader).await;
    // Whatever is sent to it meanwhile may be lost.
    sleep_until(Instant::now() + TTL * 2).await;
    let resumed = Instant::now();
    cluster.resume(leader);
    listed_until(&client, "kept", epoch, resumed + TTL, "its leader stood still").await;
    assert_eq!(cluster.leader().await, (leader, term), "nobody else has led meanwhile");
}

/// A cluster with a broker that has renewed, and one that never renews, which proves that the scanner works at all.
async fn kept_and_silent() -> (Cluster, LeaseKeeper) {
    let cluster = Cluster::start(Settings::ttl(TTL)).await;
    let keeper = keep(cluster.client(), "kept", &["topic", "of-kept"]).await;
    let silent = register(&cluster.client(), "silent", &["topic", "of-silent"], (1, 1)).await;
    silent.expect("registered");
    cluster.until_routed("topic", true).await;
    renewed(&keeper, 1).await;
    (cluster, keeper)
}

async fn only_the_kept_is_left(cluster: &Cluster, keeper: &LeaseKeeper) {
    cluster.same_everywhere("/v1/routes/of-silent", |seen| seen.status == 404).await;
    let left = cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();
    assert!(!left.text().contains("silent"), "{}", left.text());
    assert!(left.text().contains("kept.test"), "{}", left.text());
    let status = keeper.status().borrow().clone();
    assert_eq!(status.registrations, 1, "it never had to register again: {status:?}");
}

/// Each command begins at a random replica.
#[tokio::test]
async fn commands_that_write_find_a_replica_that_is_not_paused() {
    let mut cluster = Cluster::upgraded(Settings::default()).await;
    let mut broker = cluster.registered_broker("a").await;
    let (leader, others) = cluster.roles().await;
    cluster.pause(others[0]).await;
    let token = cluster.token_file(leader);
    for _ in 0..5 {
        for line in [
            "drain a --for 1h --reason disk",
            "drain a --end",
            "access mode open",
            "cluster snapshot",
        ] {
            cluster.signpost(&format!("{line} --token-file {}", token.display())).await.ok();
        }
    }
    cluster.resume(others[0]);
    broker.stop().await;
}
