//! Replicas that start again. `tests/cluster` has the bootstrap and wiped disks.

use signpost_raft::config::Config;
use signpost_testkit::assert_contains;
use signpost_testkit::certificates::TestAuthority;
use signpost_tls::{PortSecurity, TlsKeys, replica_name};

use crate::cluster::{Cluster, leader, new_port, propose, soon, until_all_read};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_directory_serves_its_replica_again_and_no_other() {
    let (mut cluster, mut nodes) = Cluster::of([1]).started().await;
    nodes.remove(0).stop().await;
    let mut config = Config { node_id: 2, ..cluster.config(1) };
    config.peers.insert(2, "127.0.0.1:1".into());
    let renamed = Config { cluster_name: "other".into(), ..cluster.config(1) };
    for (config, why) in [(config, "replica 1's"), (renamed, "belongs to the cluster named")] {
        let other = cluster.start_in(config, &cluster.path(1), new_port().0).await;
        assert_contains(&other.err().expect("it is refused"), &[why]);
    }

    let again = cluster.start(1).await;
    // The data comes from its own disk, before any election.
    assert_eq!(again.values(), ["before"]);
    assert!(again.replica.status().initialized);
    again.until_read(&["before"]).await;
    let refused = again.replica.remove(1, soon()).await.unwrap_err();
    assert_contains(&refused.to_string(), &["the last one that votes"]);
}

/// `--peers` matters only for the bootstrap. Later the membership has the address of a member.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_member_that_was_added_starts_again_without_being_listed() {
    let (mut cluster, nodes) = Cluster::of([1, 2, 3]).started().await;
    let (listener, address) = new_port();
    let unlisted = cluster.config(4);
    let path = cluster.path(4);
    let refused = cluster.start_in(unlisted.clone(), &path, new_port().0).await;
    assert_contains(&refused.err().expect("it is refused"), &["4=host:port"]);

    let joining = Config { join: true, ..unlisted.clone() };
    let new = cluster.start_in(joining, &path, listener).await.unwrap();
    leader(&nodes).await.replica.add_learner(4, address.clone(), soon()).await.expect("add 4");
    new.until_read(&["before"]).await;
    new.stop().await;
    cluster.common.peers.insert(4, address);
    let listener = cluster.listener(4).await;
    let back = cluster.start_in(unlisted, &path, listener).await.unwrap();
    propose(&nodes, "after").await;
    back.until_read(&["before", "after"]).await;
}

/// First each replica speaks both, then each speaks TLS alone, and back again.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_running_cluster_goes_from_plain_text_to_tls_and_back() {
    let authority = TestAuthority::new();
    let keys = [1, 2, 3].map(|id| authority.keys(&[&replica_name(id)]));
    let (mut cluster, mut nodes) = Cluster::of([1, 2, 3]).started().await;
    let mut words = vec!["before".to_owned()];
    let steps: [fn(TlsKeys) -> PortSecurity; 4] =
        [PortSecurity::Both, PortSecurity::TlsOnly, PortSecurity::Both, |_| PortSecurity::Plain];
    for (step, security) in steps.into_iter().enumerate() {
        for (position, id) in (1..=3).enumerate() {
            nodes.remove(position).stop().await;
            cluster.security = security(keys[position].clone());
            nodes.insert(position, cluster.start(id).await);
            let word = format!("replica {id}, step {step}");
            propose(&nodes, &word).await;
            words.push(word);
        }
    }
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    until_all_read(&nodes, &words).await;
}
