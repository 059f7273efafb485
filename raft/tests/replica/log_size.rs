//! The limit on the bytes of the log counts all entries that the log holds, whatever has happened since they were appended.

use std::time::Duration;

use signpost_raft::disk::Table;

use crate::cluster::{Cluster, Node, propose, soon, take_leader, until};
use crate::network::Trouble;

const LOG_BYTES_MAX: usize = 1024 * 1024;

async fn started() -> (Cluster, Vec<Node>) {
    let mut cluster = Cluster::of([1]);
    cluster.common.log_bytes_max = LOG_BYTES_MAX as u64;
    cluster.started().await
}

async fn three_started() -> (Cluster, Vec<Node>) {
    let mut cluster = Cluster::patient([1, 2, 3]);
    cluster.common.log_bytes_max = LOG_BYTES_MAX as u64;
    cluster.with_networks().await
}

/// Appends an entry that is not enough for a purge. Two of them are.
async fn append_a_third(nodes: &[Node]) -> u64 {
    propose(nodes, &"x".repeat(LOG_BYTES_MAX / 3)).await
}

async fn until_purged(node: &Node, index: u64) {
    until("the log is purged", || node.replica.log_counters().purged_index >= index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_are_appended_right_after_a_purge_count() {
    let (_cluster, nodes) = started().await;
    for _ in 0..3 {
        let index = propose(&nodes, &"x".repeat(LOG_BYTES_MAX)).await;
        until_purged(&nodes[0], index).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_are_kept_behind_a_snapshot_count() {
    let (_cluster, nodes) = started().await;
    let first = append_a_third(&nodes).await;
    nodes[0].replica.snapshot(soon()).await.expect("a snapshot");
    append_a_third(&nodes).await;
    until_purged(&nodes[0], first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_from_before_a_restart_count() {
    let (mut cluster, mut nodes) = started().await;
    let first = append_a_third(&nodes).await;
    nodes.remove(0).stop().await;
    nodes.push(cluster.start(1).await);
    append_a_third(&nodes).await;
    until_purged(&nodes[0], first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_steps_down_while_a_purge_waits_for_a_follower_still_purges() {
    let (cluster, mut nodes) = three_started().await;
    let former = take_leader(&mut nodes).await;
    cluster.networks[&former.id()].set(&cluster.common.peers[&nodes[1].id()], Trouble::Held);
    let large = "x".repeat(LOG_BYTES_MAX);
    propose([&former], &large).await;
    // A purge is requested after the snapshot, and the entry is still on its way to the second follower.
    let disk = &cluster.disks[&former.id()];
    until("it has made a snapshot", || disk.durable(Table::Meta, b"snapshot").is_some()).await;
    propose([&former], "after the snapshot").await;
    former.replica.transfer(nodes[0].id(), soon()).await.expect("the first follower takes over");
    let index = propose(&nodes, &large).await;
    until_purged(&former, index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_answers_in_time_but_cannot_keep_up_gets_a_snapshot() {
    let (cluster, mut nodes) = three_started().await;
    let lead = take_leader(&mut nodes).await;
    let (slow, sync, mut index) = (&nodes[0], Duration::from_secs(2), 0);
    // It takes 1 MiB with each sync, so it would need half a minute for these entries.
    cluster.disks[&slow.id()].set_sync_latency(Some(sync..=sync));
    for _ in 0..64 {
        index = propose([&lead], &"x".repeat(LOG_BYTES_MAX / 4)).await;
    }
    let has = |node: &Node| node.replica.log_counters().last_index;
    until("its entries are purged", || lead.replica.log_counters().purged_index > has(slow)).await;
    cluster.disks[&slow.id()].set_sync_latency(None);
    until("it has caught up", || slow.words().applied >= index).await;
}
