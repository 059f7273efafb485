//! The leader is killed, again and again. A client that does not know the new leader can soon write, no acknowledged
//! write is lost, and no local read at a survivor fails. The benchmark `failover` measures the milliseconds.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::support::brokers::{listed, register};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;
use crate::support::load::Load;

const ROUNDS: usize = 30;
/// These timeouts are much longer than the delays of a busy machine.
const ELECTION_MIN: Duration = Duration::from_millis(1_000);
const ELECTION_MAX: Duration = Duration::from_millis(1_500);

#[tokio::test]
async fn a_killed_leader_is_replaced_in_time_and_nothing_is_lost() {
    let range = format!("{}ms..{}ms", ELECTION_MIN.as_millis(), ELECTION_MAX.as_millis());
    let settings = Settings::default().option("election-timeout", range);
    let cluster = Cluster::start_alone(settings).await;
    let (mut times, mut acknowledged) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let (leader, followers) = cluster.roles().await;
        let before = format!("before-{round}");
        register(&cluster.client(), &before, &["topic"], (1, 1)).await.expect("a write before");
        cluster.converged().await;
        let survivors = followers.map(|id| cluster.http(id));
        let readers = Load::with((), 2, move |(), survivor, _| async move {
            let survivor = survivors[survivor as usize];
            let answered = http::get(survivor, "/v1/routes/topic?consistency=local").await;
            answered.unwrap_or_else(|error| panic!("a failed read: {error}")).ok();
            sleep(Duration::from_millis(2)).await;
        });

        // A client that knows nothing yet, with enough time.
        let client = cluster.client().with_timeout(Duration::from_secs(20));
        let killed = Instant::now();
        cluster.kill(leader);
        let after = format!("after-{round}");
        register(&client, &after, &["topic"], (1, 1)).await.expect("a write after the failover");
        times.push(killed.elapsed());
        acknowledged.extend([before, after]);

        readers.until_more(2).await;
        readers.stop().await;
        cluster.start_replica(leader).await;
        cluster.converged().await;
    }
    let listed = listed(&cluster.client()).await;
    let is_lost = |name: &&String| !listed.iter().any(|entry| entry.name == **name);
    let lost: Vec<&String> = acknowledged.iter().filter(is_lost).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");

    times.sort_unstable();
    assert!(times[ROUNDS / 2] < ELECTION_MIN, "most waited for an election timeout: {times:?}");
    // A failover may wait for the former leader's lease, and then for the timeout. A split vote costs another election.
    let one_election = 2 * ELECTION_MAX + Duration::from_millis(100);
    assert!(times[ROUNDS * 9 / 10] <= one_election, "{times:?}");
    assert!(times[ROUNDS - 1] <= one_election + 2 * ELECTION_MAX, "{times:?}");
}
