//! A broker's new process that registers while the end of its former one is being decided is never
//! taken away with it (promise 3): the expiry names the registration that it judged, and is refused.

use std::time::Duration;

use signpost_client::Client;
use signpost_namesrv::routes::command::{Refusal, RouteCommand, RouteOutcome};
use signpost_raft::codec;
use signpost_raft::store::journal::read_journal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::support::brokers::{listed_until, register};
use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_millis(300);
const SCAN: Duration = Duration::from_millis(20);
const RACERS: u64 = 24;
const PROCESSES: u64 = 12;

#[tokio::test]
async fn a_new_process_that_races_the_expiry_of_the_former_is_never_taken_away() {
    let settings = Settings::ttl(TTL).scan_every(SCAN);
    // All brokers fall silent at once here; that is no reason to hold on to them.
    let settings = settings.option("brake-hold", "1ms").allow("mass-expiry brake");
    let cluster = Cluster::start(settings).await;
    JoinSet::from_iter((0..RACERS).map(|n| race(cluster.client(), n))).join_all().await;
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

/// One process after the other, each when the lease of the one before is about to end.
async fn race(client: Client, number: u64) {
    let name = format!("racer-{number}");
    for incarnation in 1..=PROCESSES {
        let invoked = Instant::now();
        let epoch = match register(&client, &name, &[&name], (incarnation, 1)).await {
            Ok(registered) => registered.epoch,
            // The answer was so late that the client repeated the call, and by then the lease had ended.
            Err(error) if error.status() == Some(410) && invoked.elapsed() >= TTL => continue,
            Err(error) => panic!("{name}: {error}"),
        };
        let registered = Instant::now();
        listed_until(&client, &name, epoch, invoked + TTL, "its registration").await;
        // Two scans must find it overdue: when that is, depends on when they are.
        let step = u32::try_from((number * PROCESSES + incarnation) % 8).expect("below 8");
        sleep_until(registered + TTL + SCAN / 2 + SCAN / 4 * step).await;
    }
}
