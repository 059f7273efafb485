//! A panic in any part ends the replica, with a reason that allows to start it again.

use std::time::Duration;

use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::replica::StopReason;
use tokio::time::{Instant, timeout};

use crate::cluster::{Cluster, DEADLINE, Node, soon, take_leader};
use crate::machine::PANIC;

/// Waits until a replica has ended because of a panic.
async fn ended_by_a_panic(node: &Node) {
    let why = timeout(DEADLINE, node.replica.failed()).await.expect("it goes on");
    assert_eq!(why, StopReason::Panicked);
    assert!(why.to_string().contains("start it again"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_openraft_ends_the_replica() {
    let (cluster, mut nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let leader = take_leader(&mut nodes).await;
    let broken = &nodes[0];
    // Its next write is its vote in the next election, and openraft's own task writes votes.
    cluster.disks[&broken.id()].panic_at_puts();
    leader.replica.shutdown().await;
    ended_by_a_panic(broken).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_while_a_peer_is_served_ends_the_replica() {
    let (cluster, nodes) = Cluster::of([1]).simulated().await;
    let disk = SimulatedDisk::new(2);
    let (broken, address) = cluster.start_joining(2, disk.clone()).await;
    // Its next write is the id of the cluster, which the task that serves the leader writes.
    disk.panic_at_puts();
    nodes[0].replica.add_learner(2, address, soon()).await.expect("add 2");
    ended_by_a_panic(&broken).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_the_log_or_in_the_machine_ends_the_replica() {
    for (word, disk_panics) in [("lost", true), (PANIC, false)] {
        let (cluster, nodes) = Cluster::of([1]).simulated().await;
        if disk_panics {
            cluster.disks[&1].panic_at_puts();
        }
        let deadline = Instant::now() + Duration::from_secs(1);
        let proposed = nodes[0].replica.propose(word.into(), None, deadline).await;
        proposed.expect_err("it cannot be applied");
        ended_by_a_panic(&nodes[0]).await;
    }
}
