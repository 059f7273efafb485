//! Linearizable reads, with and without a quorum.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use signpost_raft::reach::Trouble;
use signpost_raft::replica::CallError;
use signpost_raft::status::Role;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Node, propose, soon, take_leader, until, until_all_read};
use crate::network::TestNetwork;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_read_at_any_replica_sees_every_acknowledged_word() {
    let (_cluster, nodes) = Cluster::patient([1, 2, 3]).started().await;
    until_all_read(&nodes, &["before"]).await;
    for round in 0..100 {
        let index = propose(&nodes, &round.to_string()).await;
        for node in &nodes {
            let read = node.replica.read_index(soon(), None).await.expect("a quorum");
            assert!(read.index >= index, "round {round}: {read:?}");
            assert!(node.words().words.contains_key(&index), "round {round}: an old read");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_says_so_and_neither_reads_nor_writes() {
    let (mut cluster, mut nodes) = Cluster::of([1, 2, 3]).started().await;
    let lead = take_leader(&mut nodes).await;
    let silent: Vec<u64> = nodes.iter().map(Node::id).collect();
    for node in nodes {
        // The followers are stopped at the same time. Otherwise the last one would become the leader.
        tokio::spawn(node.stop());
    }
    let no_quorum = Trouble::NoQuorum { silent: silent.clone(), voters: 3 };
    let alone = lead.until("no quorum", |status| status.trouble.as_ref() == Some(&no_quorum)).await;
    assert_eq!(alone.leader, None, "{alone:?}");
    let deadline = Instant::now() + Duration::from_secs(1);
    assert!(lead.replica.read_index(deadline, None).await.is_err());
    let written = lead.replica.propose("lost".into(), None, deadline).await;
    assert!(written.is_err(), "{written:?}");
    assert_eq!(lead.values(), ["before"]);

    let back = cluster.start(silent[0]).await;
    let healed = lead.until("a quorum", |status| status.trouble.is_none()).await;
    assert!(healed.leader.is_some());
    propose([&lead, &back], "again").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_one_always_has_its_quorum() {
    let (_cluster, nodes) = Cluster::of([1]).started().await;
    sleep(Duration::from_secs(2)).await;
    let status = nodes[0].replica.status();
    assert_eq!((status.role, status.leader, status.trouble), (Role::Leader, Some(1), None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reads_and_pings_although_its_calls_have_reached_the_limit_of_the_leader() {
    let (_cluster, mut nodes) = Cluster::patient([1, 2, 3]).started().await;
    until_all_read(&nodes, &["before"]).await;
    let lead = take_leader(&mut nodes).await;
    lead.replica.set_call_handler(Arc::new(|_, _| std::future::pending().boxed()));
    let follower = &nodes[0].replica;
    let mut calls = FuturesUnordered::new();
    let refusal = loop {
        // Finished calls are read before new ones are made, or the leader's refusal would wait behind the new ones.
        match timeout(Duration::from_millis(10), calls.next()).await.ok().flatten() {
            None => calls.extend((0..256).map(|_| follower.call(lead.id(), Vec::new(), soon()))),
            Some(Err(CallError::NotSent(why))) if why.contains("too many calls wait") => {}
            Some(ended) => break ended.expect_err("none is answered"),
        }
    };
    assert_eq!(refusal, CallError::NotSent("the other replica is overloaded".into()));
    drop(calls);
    follower.read_index(soon(), None).await.expect("reads do not count among the calls");
    let answers = || matches!(follower.round_trips().get(&lead.id()), Some(Some(_)));
    // By then the follower has pinged the overloaded leader.
    let pinged = Instant::now() + Duration::from_millis(1_500);
    until("the leader answers pings", || Instant::now() > pinged && answers()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wait_for_a_narrow_link_fail_neither_a_read_nor_each_other() {
    let mut cluster = Cluster::patient([1, 2, 3]);
    cluster.network = Arc::new(TestNetwork::slow(Duration::ZERO, Duration::from_secs(1)));
    let (_cluster, mut nodes) = cluster.simulated().await;
    until_all_read(&nodes, &["before"]).await;
    let lead = take_leader(&mut nodes).await;
    lead.replica.set_call_handler(Arc::new(|_, _| std::future::ready(Vec::new()).boxed()));
    let follower = &nodes[0].replica;
    // These take 15 s, and a round may take 3 s.
    let calls = (0..960).map(|_| follower.call(lead.id(), vec![0; 16 << 10], soon()));
    let mut calls = FuturesUnordered::from_iter(calls);
    calls.next().await.expect("there are some").expect("the first is answered");
    follower.read_index(soon(), None).await.expect("the leader and its quorum are well");
    // A leader whose answers arrive while the follower writes is not silent.
    for _ in 0..192 {
        calls.next().await.expect("there are more").expect("the connection lasts");
    }
}

#[tokio::test]
async fn a_call_that_is_given_up_before_its_turn_is_not_sent() {
    let (_cluster, nodes) = Cluster::of([1, 2]).simulated().await;
    until_all_read(&nodes, &["before"]).await;
    let (arrive, arrived) = std::sync::mpsc::channel();
    let handler = move |_, call| std::future::ready(arrive.send(call)).map(|_| Vec::new()).boxed();
    nodes[1].replica.set_call_handler(Arc::new(handler));
    let call = |byte| nodes[0].replica.call(nodes[1].id(), vec![byte], soon());
    assert_eq!(nodes[0].while_paused(|| call(1).now_or_never()), None);
    call(2).await.expect("answered");
    assert_eq!(Vec::from_iter(arrived.try_iter()), [[2]]);
}
