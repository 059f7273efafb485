//! Changes of membership in unusual moments. `tests/cluster` replaces a replica that was lost.

use std::time::Duration;

use futures_util::future::try_join_all;
use signpost_raft::config::Config;
use signpost_raft::disk::Table;
use signpost_raft::disk::simulated::{Loss, SimulatedDisk};
use signpost_raft::members::MemberError;
use signpost_raft::replica::CallError;
use signpost_raft::rounds::ReadError;
use signpost_raft::status::{Role, Status};
use tokio::time::{Instant, timeout};

use crate::cluster::{Cluster, Node, STUCK, leader, propose, soon, take_leader, until};

fn is_member_4(status: &Status) -> bool {
    status.caught_up && status.includes(4)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, MemberError>, words: &str) {
    let error = result.map(drop).expect_err(words);
    std::assert_matches!(&error, MemberError::Refused(why) if why.contains(words), "{error}");
}

/// Voter 3 has lost its disk, and an empty replica answers at its address. Learner 4 has caught up, and is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_change_is_made_that_needs_a_replica_that_is_down() {
    let (mut cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    nodes.remove(2).stop().await;
    let empty = Config { join: true, ..cluster.config(3) };
    let _empty = cluster.start_on(empty, SimulatedDisk::new(5)).await;
    let lead = &leader(&nodes).await.replica;
    let (learner, address) = cluster.start_joining(4, SimulatedDisk::new(4)).await;
    lead.add_learner(4, address, soon()).await.expect("add 4");
    learner.until("4 has data", is_member_4).await;
    learner.stop().await;
    assert_refused(lead.remove(1, soon()).await, "lag behind: replica 3.");
    assert_refused(lead.remove(2, soon()).await, "lag behind: replica 3.");
    assert_refused(lead.promote(4, soon()).await, "lag behind: replica 3 and replica 4.");
    assert_refused(lead.transfer(3, soon()).await, "replica 3 does not answer");
    assert_refused(lead.transfer(4, soon()).await, "replica 4 does not vote");
    lead.remove(3, soon()).await.expect("it is down itself");
    assert_refused(lead.promote(4, soon()).await, "4 does not answer");
    propose(&nodes, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transfer_removal_or_promotion_relies_on_a_replica_that_is_far_behind() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let (lead, behind) = (take_leader(&mut nodes).await, nodes[0].id());
    let learner_disk = SimulatedDisk::new(4);
    let (learner, address) = cluster.start_joining(4, learner_disk.clone()).await;
    lead.replica.add_learner(4, address, soon()).await.expect("add 4");
    learner.until("4 has data", is_member_4).await;
    learner_disk.set_sync_latency(Some(STUCK));
    cluster.disks[&behind].set_sync_latency(Some(STUCK));
    for _ in 0..3 {
        let writes = (0..400).map(|_| lead.propose("word"));
        try_join_all(writes).await.expect("two are a quorum");
    }
    let in_a_second = || Instant::now() + Duration::from_secs(1);
    assert_refused(
        lead.replica.transfer(behind, in_a_second()).await,
        &format!("replica {behind} "),
    );
    // The quorum would be missing too, but that refusal begins with other words.
    let refused = lead.replica.promote(4, in_a_second()).await.expect_err("4 lags").to_string();
    assert!(refused.starts_with("replica 4 "), "{refused}");
    assert_refused(lead.replica.remove(nodes[1].id(), soon()).await, "no quorum");
    lead.propose("after").await.expect("it still leads");
}

/// A new leader does not know at first whether the last change was committed, nor who has caught up.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn members_can_be_changed_right_after_an_election() {
    // On a real disk, a follower's sync may take longer than a transfer waits for it.
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let (new, address) = cluster.start_joining(4, SimulatedDisk::new(4)).await;
    let first = take_leader(&mut nodes).await;
    first.replica.add_learner(4, address, soon()).await.expect("add 4");
    new.until("4 has data", is_member_4).await;
    let at_follower = nodes[0].replica.promote(4, soon()).await;
    std::assert_matches!(at_follower, Err(MemberError::NotLeader { .. }));
    take_over(&first, &nodes[0]).await;
    nodes[0].replica.promote(4, soon()).await.expect("promote 4");
    take_over(&nodes[0], &nodes[1]).await;
    nodes[1].replica.remove(4, soon()).await.expect("remove 4");
    nodes[1].until("4 is gone", |status| !status.includes(4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_that_is_unfit_or_has_its_role_already_is_refused() {
    let (cluster, nodes) = Cluster::patient([1]).simulated().await;
    let (mut config, listener, address) = cluster.joining(2);
    config.http_advertise = format!("{}:1", "x".repeat(13_000));
    let _new = cluster.open(config, SimulatedDisk::new(2), listener).await.expect("it starts");
    let (other, _stranger) = Cluster::patient([3]).simulated().await;
    let lead = &leader(&nodes).await.replica;
    for (id, address, words) in [
        (1, &cluster.common.peers[&1], "is a member"),
        (2, &address, "their addresses too long"),
        (3, &other.common.peers[&3], "already belongs to a cluster"),
    ] {
        assert_refused(lead.add_learner(id, address.clone(), soon()).await, words);
    }
    assert_refused(lead.promote(1, soon()).await, "votes already");
    let (mut config, listener, address) = cluster.joining(4);
    config.cluster_name = "other".into();
    let _misnamed = cluster.open(config, SimulatedDisk::new(4), listener).await.expect("it starts");
    let why = lead.add_learner(4, address, soon()).await.expect_err("it refuses").to_string();
    assert!(why.contains("--cluster-id") && !why.contains("does not answer"), "{why}");
}

/// The leader has found the number unused. While it waits for the new replica's answer, another leader uses the number.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_change_is_refused_if_the_members_have_changed_since_it_was_checked() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let (_quick, quick_address) = cluster.start_joining(4, SimulatedDisk::new(4)).await;
    let (config, listener, slow_address) = cluster.joining(4);
    let first = take_leader(&mut nodes).await;
    let mut adding = Box::pin(first.replica.add_learner(4, slow_address, soon()));
    timeout(Duration::from_millis(200), &mut adding).await.expect_err("nobody answers yet");
    let _slow = cluster.open(config, SimulatedDisk::new(5), listener).await.expect("it starts");

    take_over(&first, &nodes[0]).await;
    nodes[0].replica.add_learner(4, quick_address, soon()).await.expect("add 4");
    nodes[0].replica.remove(4, soon()).await.expect("remove 4");
    take_over(&nodes[0], &first).await;
    leader([&first]).await;
    let added = adding.await;
    std::assert_matches!(
        added,
        Err(MemberError::Refused(_)),
        "a number was given again: {added:?}"
    );
}

/// Returns at the first moment at which the new leader knows that it leads.
pub(crate) async fn take_over(from: &Node, to: &Node) {
    let id = to.id();
    from.replica.transfer(id, soon()).await.expect("transfer");
    to.until("it leads", |status| status.leader == Some(id)).await;
}

/// The leader sends a new replica the log as soon as it has appended the entry that adds it.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_whose_addition_is_not_committed_yet_does_not_say_that_it_was_removed() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let (new, address) = cluster.start_joining(4, SimulatedDisk::new(4)).await;
    let lead = take_leader(&mut nodes).await;
    cluster.stall_disks_except(&lead);
    let asking = async {
        new.until("it has the log", |status| status.includes(1) && status.leader.is_some()).await;
        let read = new.replica.read_index(soon(), None).await;
        (read.map(drop), new.replica.call(lead.id(), Vec::new(), soon()).await)
    };
    let (read, call) = tokio::select! {
        added = lead.replica.add_learner(4, address, soon()) => panic!("no quorum has synced it: {added:?}"),
        answers = asking => answers,
    };
    std::assert_matches!(read, Err(ReadError::NotMember | ReadError::NoLeader));
    std::assert_matches!(call, Err(CallError::NotSent(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_voter_is_removed_with_one_entry_although_the_caller_gives_up() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let gone = nodes.iter().map(Node::id).find(|id| *id != lead.id()).expect("there are three");
    let last_index = || lead.replica.log_counters().last_index;
    let before = last_index();
    let slow = Duration::from_secs(2);
    cluster.disks.values().for_each(|disk| disk.set_sync_latency(Some(slow..=slow)));
    tokio::select! {
        removed = lead.replica.remove(gone, soon()) => panic!("no quorum has synced it: {removed:?}"),
        () = until("the entry is appended", || last_index() > before) => {}
    }
    cluster.disks.values().for_each(|disk| disk.set_sync_latency(None));
    let status = lead.until("it is removed", |status| !status.includes(gone)).await;
    assert_eq!((status.members.len(), status.membership_index), (2, before + 1));
}

/// After a power cut, a replica that was just added knows only memberships from before its addition.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_member_does_not_take_itself_for_removed_after_a_power_cut() {
    let (cluster, nodes) = Cluster::of([1, 2, 3]).started().await;
    let (config, listener, address) = cluster.joining(4);
    // The syncs are slow enough for a power cut between two of them.
    let slow = Some(Duration::from_millis(20)..=Duration::from_millis(20));
    let start = async |disk: &SimulatedDisk| {
        disk.set_sync_latency(slow.clone());
        cluster.open(config.clone(), disk.clone(), listener.try_clone().unwrap()).await.unwrap()
    };
    let mut disk = SimulatedDisk::new(4);
    let mut new = start(&disk).await;
    let identity_on = |disk: &SimulatedDisk| disk.durable(Table::Meta, b"identity");
    let mut identity = identity_on(&disk);
    let lead = leader(&nodes).await.replica.clone();
    let added = tokio::spawn(async move { lead.add_learner(4, address, soon()).await });
    // The power is cut after each change of the identity on the disk: first `home` changes, then `held_at`, and last
    // `highest_node_id`, which is at the end of the row. Each power cut also loses the last mark, which says how far
    // the log is committed.
    while !identity.as_ref().is_some_and(|identity| identity.ends_with(&4_u64.to_le_bytes())) {
        until("the identity changes", || identity_on(&disk) != identity).await;
        identity = identity_on(&disk);
        disk = disk.crash(Loss::Kept);
        new.stop().await;
        new = start(&disk).await;
    }
    let status = new.until("it has data", is_member_4).await;
    assert!(!status.removed, "{status:?}");
    added.await.unwrap().expect("add 4");
}

/// The leader adds a replica, and fails before a quorum has received the change.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_whose_addition_was_lost_can_be_added_again() {
    let (mut cluster, nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    cluster.stall_disks_except(lead);
    cluster.disks.remove(&lead.id());
    let lead = lead.replica.clone();
    let (new, address) = cluster.start_joining(4, SimulatedDisk::new(4)).await;
    let peer = address.clone();
    let adding = tokio::spawn(async move { lead.add_learner(4, peer, soon()).await });
    new.until("it knows its cluster", |status| status.cluster.is_some()).await;

    // The others lose their power, and what they have not synced. Only those two start again.
    for node in nodes {
        tokio::spawn(node.stop());
    }
    let added = adding.await.unwrap();
    std::assert_matches!(added, Err(MemberError::Unknown(_)));
    let mut nodes = Vec::new();
    for (id, disk) in cluster.disks.clone() {
        nodes.push(cluster.start_on(cluster.config(id), disk.crash(Loss::Lost)).await);
    }
    let lead = leader(&nodes).await.replica.clone();
    assert!(!lead.status().includes(4), "{:?}", lead.status());
    lead.add_learner(4, address, soon()).await.expect("add 4 again");
    new.until("it has data", is_member_4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_leader_itself_can_be_removed_and_nobody_gets_its_number() {
    let (cluster, mut nodes) = Cluster::of([1, 2, 3]).started().await;
    let lead = take_leader(&mut nodes).await;
    lead.replica.remove(lead.id(), soon()).await.expect("remove");
    let transferred = lead.replica.transfer(nodes[0].id(), soon()).await;
    std::assert_matches!(transferred, Err(MemberError::NotLeader { .. }));
    propose(&nodes, "after").await;
    lead.until("it knows", |status| status.removed && status.role == Role::Removed).await;
    assert!(lead.replica.read_index(soon(), None).await.is_err());
    let address = cluster.common.peers[&lead.id()].clone();
    let again = leader(&nodes).await.replica.add_learner(lead.id(), address, soon()).await;
    assert_refused(again, "never given again");
}

/// Adds a learner, kills it when the leader has reached it, and removes it. Returns its disk.
async fn add_kill_and_remove(
    cluster: &Cluster,
    lead: &Node,
    id: u64,
    gets_log: bool,
) -> SimulatedDisk {
    let disk = SimulatedDisk::new(id);
    let (new, address) = cluster.start_joining(id, disk.clone()).await;
    disk.set_sync_latency((!gets_log).then_some(STUCK));
    let empty = disk.rows();
    let has_log = || disk.rows().iter().any(|row| row.0 == Table::Log);
    let killing = async {
        until("it is reached", || disk.rows() != empty && has_log() == gets_log).await;
        drop(new);
        disk.crash(Loss::Kept)
    };
    let (added, disk) = tokio::join!(lead.replica.add_learner(id, address, soon()), killing);
    added.expect("added");
    lead.until("it is a member", |status| status.includes(id)).await;
    lead.replica.remove(id, soon()).await.expect("removed");
    disk
}

/// The learner is killed while it is added: when it knows only its cluster, and when it has the uncommitted entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_learner_that_has_not_seen_its_addition_learns_that_it_was_removed() {
    let (cluster, nodes) = Cluster::patient([1]).simulated().await;
    let (lead, commit_time) = (&nodes[0], Duration::from_millis(300));
    cluster.disks[&1].set_sync_latency(Some(commit_time..=commit_time));
    for (id, gets_log) in [(2, false), (3, true)] {
        let disk = add_kill_and_remove(&cluster, lead, id, gets_log).await;
        let (back, _) = cluster.start_joining(id, disk).await;
        back.until("it knows", |status| status.role == Role::Removed).await;
        assert_eq!(back.replica.read_index(soon(), None).await, Err(ReadError::Removed));
    }
}

/// A leader without a quorum may have been deposed, and does not know whom its successor has added.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_a_leader_with_a_quorum_tells_a_learner_that_it_was_removed() {
    let (mut cluster, mut nodes) = Cluster::of([1, 2]).simulated().await;
    let lead = take_leader(&mut nodes).await;
    let disk = add_kill_and_remove(&cluster, &lead, 3, false).await;
    let follower = nodes[0].id();
    nodes.remove(0).stop().await;
    lead.until("it has lost its quorum", |status| status.leader.is_none()).await;

    let (back, _) = cluster.start_joining(3, disk).await;
    // It names the cluster only after it has asked the leader whether it was removed.
    let has_asked = |status: &Status| {
        status.waiting_for.as_ref().is_some_and(|what| what.contains("to be added to cluster"))
    };
    let status = back.until("it has asked", |status| status.removed || has_asked(status)).await;
    assert!(!status.removed, "no quorum has confirmed the leader that said so");
    assert_eq!(lead.replica.status().role, Role::Leader, "this test has shown nothing");

    let disk = cluster.disks[&follower].crash(Loss::Kept);
    let _follower = cluster.start_on(cluster.config(follower), disk).await;
    back.until("it knows", |status| status.removed).await;
}

#[tokio::test]
async fn a_change_of_the_voters_is_finished_although_its_caller_has_given_up() {
    let (cluster, mut nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let before = propose(&nodes, "before").await;
    let (lead, id) = (take_leader(&mut nodes).await, nodes[0].id());
    let latency = Duration::from_millis(300);
    cluster.disks.values().for_each(|disk| disk.set_sync_latency(Some(latency..=latency)));
    tokio::select! {
        biased;
        () = until("it has begun", || lead.replica.log_counters().last_index > before) => {}
        removed = lead.replica.remove(id, soon()) => panic!("{removed:?}"),
    }
    lead.until("it is finished", |status| !status.includes(id)).await;
}
