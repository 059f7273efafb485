//! Reading the disk of a stopped replica, and beginning a cluster on an empty one.

use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;

use super::toy::{self, append, entry, membership_entry};
use super::words::{WordMachine, Words};
use crate::disk::simulated::SimulatedDisk;
use crate::machine::Machine as _;
use crate::network::Tcp;
use crate::recovery::{NewCluster, read};
use crate::types::{Vote, log_id};

#[tokio::test]
async fn entries_that_were_not_known_as_committed_are_applied_and_counted() {
    let (disk, mut store) = toy::fresh().await;
    store.log.save_vote(&Vote::new(2, 1)).await.expect("written");
    let entries = vec![membership_entry(1, 0), entry(1, 1, 8), entry(2, 2, 8), entry(2, 3, 8)];
    append(&mut store.log, entries).await.expect("written");
    store.log.save_committed(Some(log_id(1, 1))).await.expect("noted");
    store.close().await.expect("closed");

    let words = WordMachine::default();
    let published = Arc::clone(&words.published);
    let stopped = read(Arc::new(disk.image()), words).await.expect("read");
    assert_eq!((stopped.committed, stopped.last_index, stopped.last_term), (1, 3, 2));
    assert_eq!((stopped.node_id, stopped.members.len()), (2, 3));
    let Words { words, applied } = published.lock().clone();
    assert_eq!((words.into_keys().collect::<Vec<_>>(), applied), (vec![1, 2, 3], 3));
}

#[tokio::test]
async fn a_new_cluster_begins_at_the_index_of_its_tables_and_only_on_an_empty_disk() {
    let mut tables = WordMachine::default();
    tables.apply(40, "7".repeat(50_000));
    let new = || NewCluster::new("c", 3, "h3:7876", Arc::new(Tcp));
    let (disk, cluster) = (SimulatedDisk::new(1), new());
    let written = cluster.write(Arc::new(disk.clone()), 41, tables.freeze(), tables.digest());
    written.await.expect("written");

    let words = WordMachine::default();
    let published = Arc::clone(&words.published);
    let stopped = read(Arc::new(disk.image()), words).await.expect("read");
    assert_eq!((stopped.cluster, stopped.committed, stopped.last_index), (cluster.uuid(), 41, 41));
    assert_eq!(published.lock().words[&40].len(), 50_000);

    let other = new();
    assert_ne!(other.uuid(), cluster.uuid());
    let again = other.write(Arc::new(disk.image()), 41, tables.freeze(), tables.digest()).await;
    assert_eq!(again.unwrap_err().to_string(), "the disk has been used before");
    read(Arc::new(SimulatedDisk::new(2)), WordMachine::default())
        .await
        .expect_err("it has no data");
}
