//! A heartbeat that races its own expiry is never acknowledged and then lost (claim 7): it is
//! either refused, and the broker is gone, or acknowledged, and the broker stays for a whole ttl.

use std::time::Duration;

use signpost_client::Client;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::support::brokers::{register, renewed_or_gone};
use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_millis(400);
const SCAN: Duration = Duration::from_millis(20);
const RACERS: u64 = 20;
const ROUNDS: u64 = 10;
/// Of each outcome there must be this many, or there was no race.
const OF_EACH_MIN: u64 = 20;

#[tokio::test]
async fn a_heartbeat_that_races_its_own_expiry_is_never_acknowledged_and_then_lost() {
    let settings = Settings::ttl(TTL).scan_every(SCAN);
    // All brokers fall silent at once here; that is no reason to hold on to them.
    let settings = settings.option("brake-hold", "1ms").allow("mass-expiry brake");
    let cluster = Cluster::start(settings).await;
    let racers = (0..RACERS).map(|n| race(cluster.client(), format!("racer-{n}")));
    let renewed: u64 = JoinSet::from_iter(racers).join_all().await.iter().sum();
    let refused = RACERS * ROUNDS - renewed;
    eprintln!("{} races: {renewed} heartbeats acknowledged, {refused} refused", RACERS * ROUNDS);
    assert!(renewed >= OF_EACH_MIN && refused >= OF_EACH_MIN, "{renewed} and {refused}: no race");
}

/// Races with one broker, closing in on the moment of its expiry. Returns in how many rounds it was in time.
async fn race(client: Client, name: String) -> u64 {
    let (mut renewed, mut refused) = (0, 0);
    let (mut early, mut late) = (TTL, TTL + 6 * SCAN);
    let mut seq = 0;
    while renewed + refused < ROUNDS {
        seq += 1;
        let epoch = match register(&client, &name, &[&name], (1, seq)).await {
            Ok(registered) => registered.epoch,
            // It came while the former lease was ending: again, as a later write.
            Err(error) if error.status() == Some(410) => continue,
            Err(error) => panic!("{name}: {error}"),
        };
        let aim = (early + late) / 2;
        sleep_until(Instant::now() + aim).await;
        if renewed_or_gone(&client, &name, epoch, TTL).await {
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
