//! A graceful stop of the leader hands leadership over first: no write fails, and none waits for an
//! election. The benchmark `failover --graceful` measures how long writes wait.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;

const ROUNDS: u64 = 5;
/// The election timeout is so long that an election cannot be mistaken for a handover, even on a machine that stalls.
const ELECTION: &str = "4s..5s";
/// How long a write may take. It is less than an election timeout.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[tokio::test]
async fn a_graceful_stop_of_the_leader_costs_no_election() {
    let cluster =
        Cluster::start_alone(Settings::default().option("election-timeout", ELECTION)).await;
    for round in 1..=ROUNDS {
        let (leader, term) = cluster.leader().await;
        let writer = Load::with(cluster.client(), 1, move |client, _, turn| async move {
            let (topic, begun) = (format!("topic-{}", turn % 7), Instant::now());
            register(&client, "writer", &[&topic], (round, turn + 1)).await.expect("a write");
            begun.elapsed()
        });
        writer.until_more(10).await;
        let mut process = cluster.take(leader);
        process.terminate();
        let (_, newer) = cluster.leader().await;
        assert!(process.ended().await.success(), "{}", process.log());
        assert!(process.log().contains("handed leadership over"), "{}", process.log());
        assert_eq!(newer, term + 1, "one handover, no election");
        writer.until_more(2).await;
        let waits = writer.stop().await;
        assert!(waits.iter().all(|wait| *wait <= WAIT_MAX), "round {round}: {waits:?}");
        cluster.start_replica(leader).await;
    }
}
