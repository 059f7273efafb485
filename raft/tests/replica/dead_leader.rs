//! A leader whose process has ended is replaced at once by the survivor with the longest log, if a quorum finds that it
//! is gone. One replica that has lost its connections replaces nobody.
//!
//! The election timeouts here are so long that a new leader within the longest of them proves that nobody waited.

use std::collections::BTreeMap;
use std::net::TcpListener;

use futures_util::FutureExt as _;
use signpost_raft::disk::simulated::Loss;
use signpost_raft::machine::NodeId;
use signpost_raft::rounds::ReadError;
use signpost_raft::status::Role;
use signpost_testkit::certificates::TestAuthority;
use signpost_testkit::wait::{throughout, until, until_seen};
use signpost_tls::{PortSecurity, replica_name};
use tokio::time::Instant;

use crate::cluster::{
    Cluster, DEADLINE, Node, PATIENT_ELECTION_MAX, PATIENT_ELECTION_MIN, leader, propose, soon,
    take_leader, until_all_read,
};
use crate::network::Trouble;

/// Checks that a write is accepted before an election timeout has passed.
async fn accept_at_once(nodes: &[Node], since: Instant) {
    propose(nodes, "after").await;
    let took = since.elapsed();
    assert!(took < PATIENT_ELECTION_MAX, "somebody waited for an election timeout: {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_started_again_is_another_process() {
    let cluster = Cluster::patient([1, 2, 3]);
    // The test keeps the ports open, so that they never refuse a connection.
    let duplicate = |(id, port): (&NodeId, &TcpListener)| (*id, port.try_clone().unwrap());
    let ports: BTreeMap<NodeId, TcpListener> = cluster.listeners.iter().map(duplicate).collect();
    let (mut cluster, mut nodes) = cluster.simulated().await;
    until_all_read(&nodes, &["before"]).await;
    let dead = take_leader(&mut nodes).await;
    let (id, killed) = (dead.id(), Instant::now());
    drop(dead);
    cluster.listeners.extend(ports);
    let again = cluster.start_on(cluster.config(id), cluster.disks[&id].crash(Loss::Kept)).await;
    accept_at_once(&nodes, killed).await;
    again.until_read(&["before", "after"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_with_the_longest_log_replaces_a_killed_leader_at_once() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let dead = take_leader(&mut nodes).await;
    // If the logs were equal, the lower number would stand.
    let (behind, ahead) = (nodes[0].id(), nodes[1].id());
    cluster.networks[&dead.id()].set(&cluster.common.peers[&behind], Trouble::Held);
    dead.propose("only at one of them").await.expect("a quorum");
    let (term, killed) = (dead.replica.status().term, Instant::now());
    drop(dead);
    accept_at_once(&nodes, killed).await;
    let successor = leader(&nodes).await.replica.status();
    assert_eq!((successor.node_id, successor.term), (ahead, term + 1), "one election");
    until_all_read(&nodes, &["before", "only at one of them", "after"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_tls_a_killed_leader_is_replaced_at_once_too() {
    let keys = TestAuthority::new().keys(&[&replica_name(1)]);
    for security in [PortSecurity::Both(keys.clone()), PortSecurity::TlsOnly(keys)] {
        let mut cluster = Cluster::patient([1, 2, 3]);
        cluster.security = security;
        let (_cluster, mut nodes) = cluster.simulated().await;
        // Messages that are still in flight when the leader dies could make it seem alive. So they must arrive first.
        until_all_read(&nodes, &["before"]).await;
        let dead = take_leader(&mut nodes).await;
        let killed = Instant::now();
        drop(dead);
        accept_at_once(&nodes, killed).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_hands_over_to_a_voter_that_answers() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = take_leader(&mut nodes).await;
    cluster.networks[&lead.id()].set(&cluster.common.peers[&nodes[1].id()], Trouble::Held);
    let begun = Instant::now();
    lead.stop().await;
    assert_eq!(leader(&nodes).await.id(), nodes[0].id());
    assert!(begun.elapsed() < PATIENT_ELECTION_MIN, "somebody waited for an election timeout");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_connection_is_closed_although_calls_keep_coming() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = take_leader(&mut nodes).await;
    cluster.networks[&nodes[0].id()].set(&cluster.common.peers[&lead.id()], Trouble::Held);
    until("a call finds no connection", async || {
        let deadline = Instant::now() + PATIENT_ELECTION_MIN / 10;
        let error = nodes[0].replica.call(lead.id(), Vec::new(), deadline).await.unwrap_err();
        error.to_string().contains("not sent").ok_or(error)
    })
    .await;
}

/// The follower's connections are reset, and the leader's port refuses new ones, as when a firewall separates the two.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_that_is_refused_replaces_nobody() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = leader(&nodes).await;
    let (id, term) = (lead.id(), lead.replica.status().term);
    let cut_off = if id == 1 { 2 } else { 1 };
    cluster.networks[&cut_off].set(&cluster.common.peers[&id], Trouble::Refused);
    cluster.networks[&id].set(&cluster.common.peers[&cut_off], Trouble::Refused);
    // The leader's lease runs out at the follower, and then its election timeout.
    throughout(3 * PATIENT_ELECTION_MAX, || async {
        let now = lead.replica.status();
        assert_eq!((now.role, now.term), (Role::Leader, term));
        assert!(nodes.iter().all(|node| node.replica.status().term == term));
    })
    .await;
    assert!(
        cluster.networks[&cut_off].refused() > 0,
        "nothing was refused: this test has shown nothing"
    );
    lead.propose("still").await.expect("it leads");
    // The other follower loses its connections too, but finds that the same process still answers.
    let cut = Instant::now();
    cluster.networks[&id].set(&cluster.common.peers[&(6 - id - cut_off)], Trouble::Refused);
    tokio::time::sleep(PATIENT_ELECTION_MIN / 4).await;
    let is_same_term = nodes.iter().all(|node| node.replica.status().term == term);
    // If this machine has stalled, the election timeout has allowed an election.
    assert!(is_same_term || cut.elapsed() > PATIENT_ELECTION_MIN / 2);
}

/// The leader's heartbeats still arrive, so "no leader is known" would mislead an operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_cannot_connect_to_the_leader_says_so_to_its_readers() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = leader(&nodes).await.id();
    let follower = nodes.iter().find(|node| node.id() != lead).expect("a follower");
    cluster.networks[&follower.id()].set(&cluster.common.peers[&lead], Trouble::Refused);
    let unreachable = ReadError::LeaderUnreachable(lead);
    let read = || async { follower.replica.read_index(soon(), None).await.err().ok_or("no error") };
    until_seen("a read fails with the cause", read, |error| *error == unreachable).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_gets_no_entries_tells_its_readers_that_it_is_behind() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = take_leader(&mut nodes).await;
    cluster.networks[&lead.id()].set(&cluster.common.peers[&nodes[0].id()], Trouble::Held);
    let min_index = propose([&lead], "missed").await;
    let behind = ReadError::Behind { applied: min_index - 1, min_index };
    let read = || async {
        let deadline = Instant::now() + PATIENT_ELECTION_MIN / 10;
        nodes[0].replica.read_index(deadline, None).await.err().ok_or("no error")
    };
    until_seen("a read fails with the cause", read, |error| *error == behind).await;
}

/// One of five is down, so the three others need the vote of the follower that still hears the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_reaches_only_a_minority_lets_the_majority_elect_another() {
    let (cluster, mut nodes) = Cluster::of(1..=5).with_networks().await;
    let former = take_leader(&mut nodes).await;
    nodes.pop();
    for (from, to) in nodes[1..].iter().flat_map(|node| [(node, &former), (&former, node)]) {
        cluster.networks[&from.id()].set(&cluster.common.peers[&to.id()], Trouble::Held);
    }
    // Reads cause heartbeats too.
    let read = || former.replica.read_index(soon(), None).map(drop);
    tokio::select! {
        _ = leader(&nodes) => {}
        _ = throughout(DEADLINE, read) => panic!("nobody is elected"),
    }
}

/// The removal counts from its append, so the leader needs both followers, and they need each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_removes_itself_and_reaches_one_follower_lets_the_two_elect_another() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let (former, cut_off) = (take_leader(&mut nodes).await, &nodes[0]);
    let last_index = || nodes[1].replica.log_counters().last_index;
    let (before, slow) = (last_index(), PATIENT_ELECTION_MIN);
    cluster.disks[&cut_off.id()].set_sync_latency(Some(slow..=slow));
    tokio::select! {
        removed = former.replica.remove(former.id(), soon()) => panic!("one has not synced it: {removed:?}"),
        () = crate::cluster::until("a follower has the entry", || last_index() > before) => {}
    }
    for (from, to) in [(cut_off, &former), (&former, cut_off)] {
        cluster.networks[&from.id()].set(&cluster.common.peers[&to.id()], Trouble::Held);
    }
    cluster.disks[&cut_off.id()].set_sync_latency(None);
    leader(&nodes).await;
}
