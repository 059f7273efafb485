//! A graceful stop of the leader hands leadership over first: no write fails, and none waits for an
//! election.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;

/// At least this many handovers are made, and more until [`QUICK_ROUNDS`] of them were quick.
const ROUNDS_MIN: usize = 5;
const ROUNDS_MAX: usize = 25;
const QUICK_ROUNDS: usize = 3;
/// It is so long that a wait for it cannot be mistaken for a handover on a machine that stalls.
const ELECTION: &str = "4s..5s";
/// What a write may wait for a handover. A busy machine may make some rounds slower.
const USUAL_WAIT_MAX: Duration = Duration::from_millis(100);
/// In any round; still less than an election.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[tokio::test]
async fn a_graceful_stop_of_the_leader_costs_no_election() {
    let cluster =
        Cluster::start_alone(Settings::default().option("election-timeout", ELECTION)).await;
    let mut longest_waits = Vec::new();
    for round in 1..=ROUNDS_MAX {
        let (leader, term) = cluster.leader().await;
        let writer = Load::with(cluster.client(), 1, move |client, _, turn| async move {
            let (topic, begun) = (format!("topic-{}", turn % 7), Instant::now());
            let claim = (round as u64, turn + 1);
            register(&client, "writer", &[&topic], claim).await.expect("a write");
            begun..Instant::now()
        });
        writer.until_more(10).await;
        let mut process = cluster.take(leader);
        let signalled = Instant::now();
        process.terminate();
        let (_, newer) = cluster.leader().await;
        let handed_over = Instant::now();
        assert!(process.ended().await.success(), "{}", process.log());
        assert!(process.log().contains("handed leadership over"), "{}", process.log());
        assert_eq!(newer, term + 1, "one handover, no election");
        writer.until_more(2).await;
        let writes = writer.stop().await;
        let wait = |write: &Range<Instant>| write.end - write.start;
        assert!(writes.iter().all(|write| wait(write) <= WAIT_MAX), "round {round}: {writes:?}");
        let during =
            writes.iter().filter(|write| write.end >= signalled && write.start <= handed_over);
        let longest = during.map(wait).max().expect("writes went on");
        eprintln!("round {round}: no write failed; during the handover one took {longest:?}");
        longest_waits.push(longest);
        cluster.start_replica(leader).await;
        let quick = longest_waits.iter().filter(|wait| **wait <= USUAL_WAIT_MAX).count();
        if round >= ROUNDS_MIN && quick >= QUICK_ROUNDS {
            return;
        }
    }
    panic!("handovers are slow: {longest_waits:?}");
}
