//! A graceful stop of the leader hands leadership over first: no write fails, and none waits for an
//! election or for a slow client of the leader. The benchmark `failover --graceful` measures how long writes wait.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;

const ROUNDS: u64 = 5;
/// The election timeout is so long that an election cannot be mistaken for a handover, even on a machine that stalls.
const ELECTION: &str = "4s..5s";
/// How long a write may take. It is less than an election timeout.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The head of a write whose body never comes. The replica says when it has begun to wait for the body.
const STALLED: &[u8] = b"PUT /v1/kv/N/K HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
    signpost-deadline-ms: 60000\r\nexpect: 100-continue\r\ncontent-length: 13\r\n\r\n";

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
        let mut slow = TcpStream::connect(cluster.http(leader)).await.expect("it listens");
        slow.write_all(STALLED).await.expect("the connection is open");
        slow.read_u8().await.expect("100 Continue");
        let mut process = cluster.take(leader);
        process.terminate();
        let (_, newer) = cluster.leader().await;
        drop(slow);
        assert!(process.ended().await.success(), "{}", process.log());
        assert!(process.log().contains("handed leadership over"), "{}", process.log());
        assert_eq!(newer, term + 1, "one handover, no election");
        writer.until_more(2).await;
        let waits = writer.stop().await;
        assert!(waits.iter().all(|wait| *wait <= WAIT_MAX), "round {round}: {waits:?}");
        cluster.start_replica(leader).await;
    }
}
