use std::collections::BTreeMap;

use signpost_testkit::wait::{until, until_true};
use tokio::net::TcpListener;

use super::*;
use crate::config::Config;
use crate::disk::simulated::SimulatedDisk;
use crate::network::Tcp;
use crate::replica::Replica;
use crate::store::tests::words::WordMachine;
use crate::types::{EntryPayload, Membership};

async fn two_replicas() -> Vec<Replica<WordMachine>> {
    let (mut listeners, mut peers) = (Vec::new(), BTreeMap::new());
    for id in [1, 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        peers.insert(id, listener.local_addr().expect("it is bound").to_string());
        listeners.push((id, Box::new(listener)));
    }
    let mut replicas = Vec::new();
    for (id, listener) in listeners {
        let config = Config { peers: peers.clone(), ..Config::for_tests(id, "words") };
        let (disk, machine) = (Arc::new(SimulatedDisk::new(id)), WordMachine::default());
        let replica = Replica::open(config, disk, Arc::new(Tcp), listener, machine).await;
        replicas.push(replica.expect("it starts"));
    }
    replicas
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_leaves_a_joint_membership_for_the_later_voters() {
    let replicas = two_replicas().await;
    // What the first release leaves behind if it is interrupted while it removes replica 2.
    let append_joint = async || {
        let leads = |replica: &&Replica<_>| replica.check_leads().is_ok();
        let leader = replicas.iter().find(leads).ok_or("nobody leads")?;
        let members = leader.status().members;
        let nodes: BTreeMap<_, _> = members.iter().map(|it| (it.id, peer_of(it))).collect();
        let joint = Membership::new(vec![[1, 2].into(), [1].into()], nodes);
        let joint = joint.map_err(|error| error.to_string())?;
        let appended = leader.core.raft.append_membership(joint, EntryPayload::Blank, []).await;
        appended.map_err(|error| error.to_string())
    };
    until("the joint membership is committed", append_joint).await;
    let ids = || replicas[0].status().members.iter().map(|member| member.id).collect::<Vec<_>>();
    until_true("replica 2 is removed", || ids() == [1]).await;
}
