//! Commands that take long to write or to apply cause no election and delay no read.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, try_join_all};
use signpost_raft::codec::COMMAND_BYTES_MAX;
use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::replica::ProposeError;
use signpost_testkit::wait::throughout;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, leader, soon, until, until_all_read};
use crate::machine::{LONG, URGENT};
use crate::network::Trouble;

const ENTRY_BYTES: usize = 16 << 20;
/// For this long, the replicas assume that a silent peer is still syncing an entry of `ENTRY_BYTES`.
const ENTRY_TIME: Duration = Duration::from_millis(4_500);

fn block_disks(cluster: &Cluster, blocks: bool) {
    cluster.disks.values().for_each(|disk| disk.block_log_puts(blocks));
}

#[tokio::test]
async fn the_leader_stays_and_reads_go_on_while_all_disks_write_a_large_entry() {
    let (cluster, nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let term = lead.replica.status().term;
    let begun = Instant::now();
    let follower = nodes.iter().find(|node| node.id() != lead.id()).expect("there are three");
    block_disks(&cluster, true);
    let meanwhile = async {
        until("all write it", || cluster.disks.values().all(SimulatedDisk::has_blocked)).await;
        // This is longer than any follower waits for a heartbeat.
        throughout(cluster.common.election_timeout_max * 3, || async {
            let read = follower.replica.read_index(soon(), None).await;
            assert_eq!(read.map(|round| (round.leader, round.term)), Ok((lead.id(), term)));
            let is_named = nodes.iter().all(|node| node.replica.status().leader == Some(lead.id()));
            assert!(is_named || begun.elapsed() >= ENTRY_TIME, "a replica names no leader");
        })
        .await;
        block_disks(&cluster, false);
    };
    tokio::join!(lead.propose("x".repeat(ENTRY_BYTES)), meanwhile).0.expect("it is acknowledged");
    assert!(nodes.iter().all(|node| node.replica.status().term == term));
}

#[tokio::test]
async fn a_read_at_the_leader_outlasts_a_round_that_fails_beside_a_large_entry() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).with_networks().await;
    let lead = leader(&nodes).await;
    let last_index = || lead.replica.log_counters().last_index;
    let before = last_index();
    let meanwhile = async {
        until("it is appended", || last_index() > before).await;
        // The followers fall silent, as those of the first release do while they sync.
        let network = &cluster.networks[&lead.id()];
        cluster.common.peers.values().for_each(|address| network.set(address, Trouble::Held));
        let opening = async {
            // A round fails after this time at the latest.
            sleep(cluster.common.election_timeout_max + Duration::from_millis(100)).await;
            network.heal();
        };
        tokio::join!(lead.replica.read_index(soon(), None), opening).0
    };
    // The time that this size is given exceeds a round by more than any stall of the machine.
    let (large, read) = tokio::join!(lead.propose("x".repeat(2 * ENTRY_BYTES)), meanwhile);
    large.expect("it is acknowledged");
    read.expect("it is confirmed");
}

#[tokio::test]
async fn short_and_urgent_commands_overtake_a_waiting_long_one_and_short_ones_do_not_starve_it() {
    let (_cluster, nodes) = Cluster::patient([1]).simulated().await;
    let lead = leader(&nodes).await;
    let (term, last) = (lead.replica.status().term, || lead.replica.log_counters().last_index);
    // This one is given up before its turn, so it never enters the log.
    assert_eq!(lead.while_paused(|| lead.propose(LONG).now_or_never()), None);
    let mut proposed = Vec::new();
    // Each step proposes its words, lets the held entry be applied, and holds the next one.
    let steps = [&[LONG][..], &[LONG, URGENT, "a"], &[], &["b"], &["c"], &[]];
    *lead.held.lock() = last() + 1;
    for (index, words) in (last() + 1..).zip(steps) {
        for &word in words {
            let mut proposal = Box::pin(lead.replica.propose(word.into(), Some(term), soon()));
            assert!(proposal.as_mut().now_or_never().is_none());
            proposed.push(proposal);
        }
        *lead.held.lock() = index;
        until("it is appended", || last() >= index).await;
        throughout(Duration::from_millis(50), || async { assert_eq!(last(), index) }).await;
    }
    let early = tokio::sync::watch::Sender::new(last());
    lead.replica.read_index(soon(), Some(&early)).await.expect("the held entry is shown early");
    *lead.held.lock() = 0;
    try_join_all(proposed).await.expect("all are applied");
    assert_eq!(lead.values(), ["before", LONG, "a", URGENT, "b", LONG, "c"]);
}

#[tokio::test]
async fn the_largest_command_is_replicated_and_a_larger_one_is_refused() {
    let (_cluster, nodes) = Cluster::patient([1, 2]).simulated().await;
    // Eight bytes say how long the text is.
    let word = |bytes| "x".repeat(bytes as usize - 8);
    let refused = leader(&nodes).await.propose(word(COMMAND_BYTES_MAX + 1)).await;
    std::assert_matches!(refused, Err(ProposeError::TooLarge(_)));
    leader(&nodes).await.propose(word(COMMAND_BYTES_MAX)).await.expect("it fits");
}

/// Both the call and the answer are larger than what the sockets can buffer.
#[tokio::test]
async fn a_large_call_and_a_large_answer_do_not_block_each_other() {
    let (_cluster, nodes) = Cluster::patient([1, 2]).simulated().await;
    until_all_read(&nodes, &["before"]).await;
    nodes[1].replica.set_call_handler(Arc::new(|_, _| async { vec![0; 2 * ENTRY_BYTES] }.boxed()));
    let call = |bytes| nodes[0].replica.call(nodes[1].id(), vec![0; bytes], soon());
    tokio::try_join!(call(0), call(2 * ENTRY_BYTES)).expect("both are answered");
}
