//! Heartbeats and registrations that race the expiry of a lease: what was acknowledged is never lost (claim 7).

use std::time::Duration;

use signpost_client::{Client, ReadMode};
use signpost_namesrv::routes::command::{Refusal, RouteCommand, RouteOutcome};
use signpost_raft::codec;
use signpost_raft::store::journal::read_journal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::brokers::{heartbeat, listed_until, register};
use crate::support::cluster::{Cluster, Settings};

const SCAN: Duration = Duration::from_millis(20);
const HEARTBEAT_TTL: Duration = Duration::from_millis(400);
const RESTART_TTL: Duration = Duration::from_millis(300);
/// How many heartbeats of each broker race an expiry.
const RACES: u64 = 10;
/// How many processes of each broker race an expiry.
const PROCESSES: u64 = 12;

/// In these tests all brokers fall silent at once, and the mass-expiry brake must not delay their expiry.
fn without_brake(ttl: Duration) -> Settings {
    Settings::ttl(ttl).scan_every(SCAN).option("brake-hold", "1ms").allow("mass-expiry brake")
}

/// A heartbeat around the end of the lease: it is acknowledged, and the broker stays for a whole `ttl`, or it is refused,
/// and the broker is gone. Answers whether it was acknowledged.
async fn renewed_or_gone(client: &Client, name: &str, epoch: u64, ttl: Duration) -> bool {
    let invoked = Instant::now();
    match heartbeat(client, name, epoch).await {
        Ok(()) => {
            listed_until(client, name, epoch, invoked + ttl, "an acknowledged heartbeat").await;
            true
        }
        Err(gone) if gone.status() == Some(410) => {
            let route = client.route(name, ReadMode::Linearizable).await.expect("an answer");
            assert_eq!(route.value, None, "{name} was refused as expired, and is still there");
            false
        }
        Err(other) => panic!("{name}: {other}"),
    }
}

#[tokio::test]
async fn a_heartbeat_that_races_its_own_expiry_is_never_acknowledged_and_then_lost() {
    const RACERS: u64 = 20;
    /// Of each outcome there must be this many, or there was no race.
    const OF_EACH_MIN: u64 = 20;
    let cluster = Cluster::start(without_brake(HEARTBEAT_TTL)).await;
    let racers = (0..RACERS).map(|n| race_heartbeats(cluster.client(), format!("racer-{n}")));
    let renewed: u64 = JoinSet::from_iter(racers).join_all().await.iter().sum();
    let refused = RACERS * RACES - renewed;
    eprintln!("{} races: {renewed} heartbeats acknowledged, {refused} refused", RACERS * RACES);
    assert!(renewed >= OF_EACH_MIN && refused >= OF_EACH_MIN, "{renewed} and {refused}: no race");
}

/// Races with one broker, closing in on the moment of its expiry. Returns in how many rounds it was in time.
async fn race_heartbeats(client: Client, name: String) -> u64 {
    let (mut renewed, mut refused) = (0, 0);
    let (mut early, mut late) = (HEARTBEAT_TTL, HEARTBEAT_TTL + 6 * SCAN);
    let mut seq = 0;
    while renewed + refused < RACES {
        seq += 1;
        let epoch = match register(&client, &name, &[&name], (1, seq)).await {
            Ok(registered) => registered.epoch,
            // The registration came while the former lease was ending. Retry with a higher seq.
            Err(error) if error.status() == Some(410) => continue,
            Err(error) => panic!("{name}: {error}"),
        };
        let aim = (early + late) / 2;
        sleep(aim).await;
        if renewed_or_gone(&client, &name, epoch, HEARTBEAT_TTL).await {
            renewed += 1;
            early = (aim + early) / 2 + SCAN / 2;
            late = late.max(early + SCAN);
        } else {
            refused += 1;
            late = (aim + late) / 2 - SCAN / 2;
            early = early.min(late.saturating_sub(SCAN));
        }
    }
    renewed
}

/// The expiry names the registration that it has judged, so it is refused when there is a newer one (promise 3).
#[tokio::test]
async fn a_new_process_that_races_the_expiry_of_the_former_is_never_taken_away() {
    const RACERS: u64 = 24;
    let cluster = Cluster::start(without_brake(RESTART_TTL)).await;
    JoinSet::from_iter((0..RACERS).map(|n| race_restarts(cluster.client(), n))).join_all().await;
    let (mut won, mut lost) = (0, 0);
    for record in read_journal(&cluster.journal(1)).expect("a readable journal") {
        let command: RouteCommand = codec::decode(&record.command).expect("a command");
        let outcome: RouteOutcome = codec::decode(&record.outcome).expect("an outcome");
        if matches!(command, RouteCommand::Expire(_)) {
            won += u64::from(matches!(outcome, RouteOutcome::Refused(Refusal::Moved { .. })));
            lost += u64::from(outcome == RouteOutcome::Expired);
        }
    }
    eprintln!("{} races: {lost} expired before, {won} expiries came too late", RACERS * PROCESSES);
    assert!(won > 0, "no expiry ever met a newer process: no race");
}

/// Registers one incarnation after another, each when the lease of the previous one is about to end.
async fn race_restarts(client: Client, number: u64) {
    let name = format!("racer-{number}");
    for incarnation in 1..=PROCESSES {
        let invoked = Instant::now();
        let epoch = match register(&client, &name, &[&name], (incarnation, 1)).await {
            Ok(registered) => registered.epoch,
            // The answer was so late that the client repeated the call, and by then the lease had ended.
            Err(gone) if gone.status() == Some(410) && invoked.elapsed() >= RESTART_TTL => continue,
            Err(error) => panic!("{name}: {error}"),
        };
        let registered = Instant::now();
        listed_until(&client, &name, epoch, invoked + RESTART_TTL, "its registration").await;
        // A lease expires when two scans have found it overdue. The times of the scans are unknown, so the wait varies.
        let step = u32::try_from((number * PROCESSES + incarnation) % 8).expect("below 8");
        sleep_until(registered + RESTART_TTL + SCAN / 2 + SCAN / 4 * step).await;
    }
}

/// The followers are paused at about the moment when the leader proposes the expiry, and then the leader is killed.
/// Whether the entry has reached a follower, is committed, or is lost with the leader differs from round to round.
/// The followers are resumed, and are sent heartbeats.
#[tokio::test]
async fn an_expiry_left_by_a_dead_leader_never_removes_who_was_renewed_since() {
    const TTL: Duration = Duration::from_millis(800);
    const ROUNDS: u64 = 16;
    let cluster = Cluster::start(Settings::ttl(TTL).scan_every(SCAN)).await;
    let mut renewed = 0;
    for round in 1..=ROUNDS {
        let (leader, followers) = cluster.roles().await;
        let name = format!("broker-{round}");
        let registered = register(&cluster.admin(leader), &name, &[&name], (1, 1)).await;
        let epoch = registered.expect("registered").epoch;
        // The expiry is proposed when two scans have found the lease overdue. Each round waits a little longer.
        let around = TTL + SCAN / 4 * u32::try_from(round).expect("a few rounds");
        sleep(around).await;
        for follower in &followers {
            cluster.pause(*follower).await;
        }
        // The leader may still propose and send now, to sockets that nobody reads.
        sleep(2 * SCAN).await;
        cluster.kill(leader);
        followers.iter().for_each(|follower| cluster.resume(*follower));

        let client = cluster.client().with_timeout(TTL * 10);
        renewed += u64::from(renewed_or_gone(&client, &name, epoch, TTL).await);
        cluster.start_replica(leader).await;
    }
    let refused = ROUNDS - renewed;
    eprintln!("{ROUNDS} leaders died at it: {renewed} heartbeats acknowledged, {refused} refused");
    assert!(renewed > 0 && refused > 0, "{renewed} and {refused}: never at the edge");
}
