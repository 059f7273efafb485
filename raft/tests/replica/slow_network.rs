//! Slow networks: distant replicas, where an answer takes longer than the interval of heartbeats, and large entries on
//! a narrow path.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_raft::reach::Trouble;
use signpost_raft::status::Status;
use signpost_testkit::wait;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::{Cluster, Node, leader, soon, until};
use crate::network::TestNetwork;

const MIB: usize = 1024 * 1024;

/// The time of several elections.
const ELECTIONS: Duration = Duration::from_secs(4);

/// These tests run one at a time: the load of the large entries would cause the elections that the others forbid.
static ALONE: Mutex<()> = Mutex::const_new(());

/// Three replicas with the program's default times. Their disks are simulated, so that only the network is slow.
async fn started(one_way: Duration) -> (Cluster, Vec<Node>) {
    let mut cluster = Cluster::of([1, 2, 3]);
    cluster.network = Arc::new(TestNetwork::slow(one_way, Duration::ZERO));
    cluster.common.heartbeat_interval = Duration::from_millis(50);
    cluster.common.election_timeout_min = Duration::from_millis(150);
    cluster.common.election_timeout_max = Duration::from_millis(250);
    cluster.simulated().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_keeps_its_leadership_over_sixty_milliseconds_there_and_back() {
    let _alone = ALONE.lock().await;
    let (_cluster, nodes) = started(Duration::from_millis(30)).await;
    // This is retried, because a stall of the machine may depose one leader. A bug would depose every leader.
    wait::until("a leader stays, and acknowledges each write", || async {
        let lead = leader(&nodes).await;
        let term = lead.replica.status().term;
        let end = Instant::now() + ELECTIONS;
        let is_kept = || nodes.iter().all(|node| node.replica.status().term <= term);
        until("the time is over", || Instant::now() >= end || !is_kept()).await;
        for word in ["each", "write", "is", "acknowledged"] {
            lead.propose(word).await.map_err(|error| error.to_string())?;
        }
        // One late ping may make the network seem slow for a moment.
        let is_well =
            |status: &Status| status.trouble.is_none() && status.leader == Some(lead.id());
        let all_are_well = || nodes.iter().all(|node| is_well(&node.replica.status()));
        until("all name it and have no trouble", || all_are_well() || !is_kept()).await;
        if is_kept() { Ok(()) } else { Err("somebody stood for election".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn very_distant_replicas_bootstrap_with_a_long_election_timeout() {
    let mut cluster = Cluster::of([1, 2, 3]);
    cluster.network = Arc::new(TestNetwork::slow(Duration::from_millis(150), Duration::ZERO));
    cluster.common.election_timeout_min = Duration::from_millis(1_200);
    cluster.common.election_timeout_max = Duration::from_secs(2);
    let (_cluster, nodes) = cluster.simulated().await;
    leader(&nodes).await;
}

/// A leader is elected even at a distance that needs other settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_are_too_far_apart_say_which_settings_fit() {
    let _alone = ALONE.lock().await;
    let (_cluster, nodes) = started(Duration::from_millis(60)).await;
    let slow = |status: &Status| matches!(status.trouble, Some(Trouble::SlowNetwork { .. }));
    for node in &nodes {
        let told = node.until("told that the network is slow", slow).await.trouble.unwrap();
        assert!(told.to_string().contains("--election-timeout"), "{told}");
    }
}

/// An append that takes longer than any election timeout must not time out, because each retry would time out too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_big_entry_has_the_time_that_a_narrow_network_takes() {
    let _alone = ALONE.lock().await;
    let mut cluster = Cluster::of([1, 2, 3]);
    cluster.network = Arc::new(TestNetwork::slow(Duration::ZERO, Duration::from_millis(170)));
    let (cluster, nodes) = cluster.simulated().await;
    let lead = leader(&nodes).await;
    let term = lead.replica.status().term;
    let begun = Instant::now();
    lead.propose("x".repeat(8 * MIB)).await.expect("acknowledged");
    assert!(begun.elapsed() > 2 * cluster.common.election_timeout_max, "it was not slow");
    assert_eq!(lead.replica.status().term, term, "an election took place");

    // A large call gets that time too, although the call before it is answered meanwhile.
    let answer = |call: Vec<u8>| vec![0; if call.is_empty() { 12 * MIB } else { 0 }];
    lead.replica.set_call_handler(Arc::new(move |_, call| async move { answer(call) }.boxed()));
    let follower = nodes.iter().find(|node| node.id() != lead.id()).expect("there are three");
    let call = |bytes| follower.replica.call(lead.id(), vec![0; bytes], soon());
    tokio::try_join!(call(1), call(12 * MIB)).expect("both are answered");
    assert_eq!(call(0).await.expect("a large answer arrives").len(), 12 * MIB);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn big_entries_start_no_election_and_are_compacted_away() {
    let _alone = ALONE.lock().await;
    let mut cluster = Cluster::of([1, 2, 3]);
    cluster.common.log_bytes_max = 8 * MIB as u64;
    let (_cluster, nodes) = cluster.started().await;
    let lead = leader(&nodes).await;
    let term = lead.replica.status().term;
    for _ in 0..12 {
        lead.propose("x".repeat(2 * MIB)).await.expect("the same leader takes them all");
    }
    assert_eq!(leader(&nodes).await.replica.status().term, term, "an election took place");
    // There are few entries, so only their bytes can cause the snapshot.
    for node in &nodes {
        until("the log is purged", || node.replica.log_counters().purged_index >= 5).await;
    }
}
