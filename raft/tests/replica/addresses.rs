//! Members that start again at another address, and addresses at which something else listens.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use signpost_raft::config::Config;
use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::members::MemberError;
use signpost_raft::replica::CallError;
use signpost_testkit::wait;

use crate::cluster::{Cluster, leader, new_port, propose, soon, until_all_read};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn members_that_have_all_moved_find_each_other_by_their_settings() {
    let (mut cluster, nodes) = Cluster::of([1, 2, 3]).started().await;
    for node in nodes {
        node.stop().await;
    }
    // 1 and 2 exchange their addresses, so another replica answers at each of them. 3 gets a new one.
    let [first, second] = [1, 2].map(|id| cluster.common.peers[&id].clone());
    let (listener, third) = new_port();
    cluster.common.peers = BTreeMap::from([(1, second), (2, first), (3, third)]);
    cluster.listeners.insert(3, listener);
    let nodes = [cluster.start(3).await, cluster.start(1).await, cluster.start(2).await];
    propose(&nodes, "after").await;
    for node in &nodes {
        let address = node.replica.status().moved_to.expect("it has moved");
        assert_eq!(address, cluster.common.peers[&node.id()]);
        let lead = leader(&nodes).await;
        lead.replica.add_learner(node.id(), address, soon()).await.expect("it answers there");
    }
    for node in &nodes {
        node.until_read(&["before", "after"]).await;
        assert!(node.replica.failed().now_or_never().is_none(), "it takes itself for a copy");
        node.until("it knows all addresses", |status| {
            status.members.iter().all(|member| member.peer == cluster.common.peers[&member.id])
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_former_directory_of_a_replica_that_has_moved_does_not_run_beside_it() {
    let (mut cluster, mut nodes) = Cluster::of([1, 2, 3]).simulated().await;
    nodes.pop().expect("replica 3").stop().await;
    let (former_config, former_disk) = (cluster.config(3), cluster.disks[&3].image());
    let (listener, address) = new_port();
    cluster.listeners.insert(3, listener);
    cluster.common.peers.insert(3, address.clone());
    let moved = cluster.start_on(cluster.config(3), cluster.disks[&3].image()).await;
    leader(&nodes).await.replica.add_learner(3, address.clone(), soon()).await.expect("it answers");
    moved.until_read(&["before"]).await;

    cluster.common.peers = former_config.peers.clone();
    let former = cluster.start_on(former_config, former_disk).await;
    let stopped = tokio::time::timeout_at(soon(), former.replica.failed()).await;
    assert!(stopped.expect("it could be elected").to_string().contains(&address));
    assert!(moved.replica.failed().now_or_never().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_address_alone_proves_nothing() {
    let (mut cluster, nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let id = if lead.id() == 2 { 3 } else { 2 };
    let refused =
        async |address: &str| match lead.replica.add_learner(id, address.into(), soon()).await {
            Err(MemberError::Refused(why)) => why,
            other => panic!("{address}: {other:?}"),
        };
    assert!(refused(&cluster.common.peers[&lead.id()]).await.contains("answers at"));
    let (listener, elsewhere) = new_port();
    drop(listener);
    assert!(refused(&elsewhere).await.contains("does not answer"));

    // First another disk answers there, then a second process with a copy of the right one.
    let config = Config { http_advertise: "elsewhere:1".into(), ..cluster.config(id) };
    for (disk, why) in [
        (SimulatedDisk::new(77), "never given again"),
        (cluster.disks[&id].image(), "two processes"),
    ] {
        let home = cluster.common.peers.insert(id, elsewhere.clone()).unwrap();
        let other = cluster.start_on(config.clone(), disk).await;
        cluster.common.peers.insert(id, home);
        let said = refused(&elsewhere).await;
        assert!(said.contains(why), "{said}");
        if why == "two processes" {
            let stopped = tokio::time::timeout_at(soon(), other.replica.failed()).await;
            assert!(stopped.expect("a copy could be elected").to_string().contains(why));
        }
        other.stop().await;
    }
    let member = lead.replica.status().members.into_iter().find(|member| member.id == id);
    assert_eq!(member.expect("a member").peer, cluster.common.peers[&id]);
    propose(&nodes, "after").await;
    until_all_read(&nodes, &["before", "after"]).await;
}

/// The error of a call reaches clients, who can do nothing about the options of a replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_to_a_port_that_is_no_replica_fails_without_advice_for_operators() {
    let (mut cluster, mut nodes) = Cluster::patient([1, 2, 3]).started().await;
    until_all_read(&nodes, &["before"]).await;
    nodes.pop().expect("the third").stop().await;
    let port = cluster.listener(3).await;
    port.set_nonblocking(true).expect("a socket");
    let port = tokio::net::TcpListener::from_std(port).expect("a socket");
    tokio::spawn(async move { while port.accept().await.is_ok() {} });
    let why = wait::until("a call is not sent", || async {
        match nodes[0].replica.call(3, Vec::new(), soon()).await {
            Err(CallError::NotSent(why)) if !why.contains("refused") => Ok(why),
            other => Err(format!("{other:?}")),
        }
    });
    let why = why.await;
    assert!(!why.contains("--peer"), "{why}");
}
