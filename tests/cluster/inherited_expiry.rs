//! An `expire` left in the log by a leader that died never removes a broker whose heartbeat its
//! successor acknowledged (claim 7).
//!
//! The leader is cut off from its followers, by stopping them, around the moment at which it
//! proposes the expiry, and killed; whether the entry has reached a follower, is committed, or is
//! lost with it, differs from round to round. The followers go on, and are sent heartbeats.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::support::brokers::{register, renewed_or_gone};
use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_millis(800);
const SCAN: Duration = Duration::from_millis(20);
const ROUNDS: u64 = 16;

#[tokio::test]
async fn an_expiry_left_by_a_dead_leader_never_removes_who_was_renewed_since() {
    let settings = Settings::ttl(TTL).scan_every(SCAN);
    let cluster = Cluster::start(settings).await;
    let (mut renewed, mut refused) = (0, 0);
    for round in 1..=ROUNDS {
        let (leader, followers) = cluster.roles().await;
        let name = format!("broker-{round}");
        let registered = register(&cluster.admin(leader), &name, &[&name], (1, 1)).await;
        let epoch = registered.expect("registered").epoch;
        // Two scans find it overdue; then it is proposed. Closer and farther, turn by turn.
        let around = TTL + SCAN / 4 * u32::try_from(round).expect("a few rounds");
        sleep_until(Instant::now() + around).await;
        for follower in &followers {
            cluster.pause(*follower).await;
        }
        // The leader may still propose and send now, to sockets that nobody reads.
        sleep_until(Instant::now() + 2 * SCAN).await;
        cluster.kill(leader);
        followers.iter().for_each(|follower| cluster.resume(*follower));

        let client = cluster.client().with_timeout(TTL * 10);
        match renewed_or_gone(&client, &name, epoch, TTL).await {
            true => renewed += 1,
            false => refused += 1,
        }
        cluster.start_replica(leader).await;
    }
    eprintln!("{ROUNDS} leaders died at it: {renewed} heartbeats acknowledged, {refused} refused");
    assert!(renewed > 0 && refused > 0, "{renewed} and {refused}: never at the edge");
}
