//! Followers whose disks or state machines fall behind slow the leader down.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::replica::ProposeError;
use signpost_testkit::wait::{throughout, until_seen};
use tokio::time::Instant;

use crate::cluster::{
    Cluster, PATIENT_ELECTION_MAX, STUCK, leader, propose, soon, take_leader, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_followers_cannot_sync_stops_accepting_writes() {
    let (cluster, nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    cluster.stall_disks_except(lead);
    let write = || async {
        let deadline = Instant::now() + cluster.common.election_timeout_max * 3;
        Ok::<_, String>(lead.replica.propose("lost".into(), None, deadline).await)
    };
    let is_refused = |written: &Result<_, _>| {
        assert!(written.is_err(), "no quorum has synced it: {written:?}");
        matches!(written, Err(ProposeError::NotLeader { .. }))
    };
    until_seen("a write is refused", write, is_refused).await.ok();
    lead.until("it reports no leader", |status| status.leader.is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_committed_while_each_sync_of_the_followers_outlasts_the_timeout_of_an_append() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let slow = PATIENT_ELECTION_MAX * 11 / 10;
    for (_, disk) in cluster.disks.iter().filter(|(id, _)| **id != lead.id()) {
        disk.set_sync_latency(Some(slow..=slow));
    }
    let more_writes = async {
        loop {
            let deadline = Instant::now() + Duration::from_millis(500);
            lead.replica.propose("later".into(), None, deadline).await.ok();
        }
    };
    tokio::select! {
        written = lead.propose("first") => drop(written.expect("it is committed")),
        () = more_writes => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_do_not_wait_for_the_disks_of_the_followers() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    cluster.stall_disks_except(lead);
    let last = lead.replica.log_counters().last_index;
    let reading = async {
        let all_have_it = || nodes.iter().all(|node| node.replica.log_counters().last_index > last);
        until("all have the entry", all_have_it).await;
        lead.replica.read_index(soon(), None).await
    };
    tokio::select! {
        written = lead.propose("unsynced") => panic!("no quorum has synced it: {written:?}"),
        round = reading => assert_eq!(round.expect("it is confirmed").index, last),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_accepts_no_entries_while_much_is_committed_and_not_applied() {
    let (_cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let slow = nodes.iter().find(|node| node.id() != lead.id()).expect("there are three");
    let last_of_slow = || slow.replica.log_counters().last_index;
    *slow.held.lock() = lead.replica.log_counters().last_index + 1;
    let mut last = 0;
    for _ in 0..2 {
        last = propose([lead], &"x".repeat(33 << 20)).await;
    }
    until("it has both", || last_of_slow() == last).await;
    // It may get the first of these before it learns that the large entries are committed.
    for word in ["a", "b", "c"] {
        propose([lead], word).await;
        throughout(Duration::from_millis(100), || async { assert!(last_of_slow() <= last + 1) })
            .await;
    }
    *slow.held.lock() = 0;
    until("it catches up", || last_of_slow() == last + 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_does_not_keep_the_requests_that_the_leader_has_given_up() {
    let (cluster, mut nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = take_leader(&mut nodes).await;
    let (hung, other) = (nodes.remove(0), nodes.remove(0));
    let address = &cluster.common.peers[&hung.id()];
    cluster.disks[&hung.id()].set_sync_latency(Some(STUCK));
    // After an election its vote cannot be synced either, and then heartbeats wait too.
    lead.propose("unsynced").await.ok();
    lead.replica.transfer(other.id(), soon()).await.ok();
    until("the leader retries on new connections", || abandoned_connections(address) >= 4).await;
    drop((lead, other));
    until("only one append still waits", || abandoned_connections(address) <= 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_whose_disk_hangs_does_not_keep_the_attempts_to_add_it() {
    let (cluster, nodes) = Cluster::of([1]).simulated().await;
    let disk = SimulatedDisk::new(2);
    let (_hung, address) = cluster.start_joining(2, disk.clone()).await;
    disk.set_sync_latency(Some(STUCK));
    let given_up = until("the leader gives an attempt up", || abandoned_connections(&address) > 0);
    tokio::join!(nodes[0].replica.add_learner(2, address.clone(), soon()), given_up).0.ok();
    drop(nodes);
    until("no attempt still waits", || abandoned_connections(&address) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_of_a_replica_whose_disk_hangs_shows_each_change_of_the_members() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    cluster.disks[&lead.id()].set_sync_latency(Some(STUCK));
    let mut learners = Vec::new();
    for id in [4, 5] {
        let (learner, address) = cluster.start_joining(id, SimulatedDisk::new(id)).await;
        learners.push(learner);
        tokio::join!(
            lead.replica.add_learner(id, address, soon()),
            lead.until("it shows the learner", |status| status.includes(id))
        )
        .0
        .expect("the followers commit it");
    }
}

/// How many connections to this address only the caller has closed (TCP's state CLOSE_WAIT).
fn abandoned_connections(address: &str) -> usize {
    let port = format!(":{:04X}", address.parse::<SocketAddr>().unwrap().port());
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = sockets.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    rows.filter(|row| row[1].ends_with(&port) && row[3] == "08").count()
}
