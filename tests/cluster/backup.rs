//! `signpost backup`, by the steps of docs/BACKUP.md.

mod json;
mod lost_majority;
mod mistakes;
mod restore;
mod save;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use signpost_client::ReadMode;
use signpost_testkit::wait::until;

use crate::support::cluster::{Cluster, Settings};
use crate::support::program::{self, Ended};

/// Calls take long on a busy machine.
const PATIENT: &str = "--timeout 30s";

/// Settings for a busy machine: with longer election timeouts, replicas seldom lose their leader. If that happens while
/// a restored replica writes its addresses into the membership, it warns and tries again.
pub(crate) fn busy(settings: Settings) -> Settings {
    settings
        .option("election-timeout", "500ms..800ms")
        .allow("the first step error: has to forward request")
        .allow("no leader could be told where this replica is now")
}

/// Saves a backup at this replica. Returns what the command says about it.
pub(crate) async fn save(cluster: &Cluster, id: u64, file: &Path) -> Value {
    let line = format!("backup save {} {PATIENT} -o json", file.display());
    cluster.as_admin(id, &line).await.json()
}

/// `signpost backup … -- <the options of this replica>`.
pub(crate) async fn on_replica(cluster: &Cluster, id: u64, words: &str) -> Ended {
    let line = format!("backup {words} --");
    let words = line.split_whitespace().map(str::to_owned);
    program::run(words.chain(cluster.options_of(id)), &[]).await
}

/// Starts the other replicas empty, restores a backup at this replica, and starts it. Returns what the command says.
async fn restore(cluster: &Cluster, id: u64, file: &Path) -> String {
    cluster.others(id).into_iter().for_each(|other| cluster.launch(other));
    let words = format!("restore {} --wait-for-peers 30s", file.display());
    let said = on_replica(cluster, id, &words).await.ok();
    cluster.start_all().await;
    said
}

/// Kills all replicas, takes their disks away, and restores the cluster's file `backup`. Returns what the command says.
pub(crate) async fn return_to_backup(cluster: &Cluster) -> String {
    cluster.kill_all();
    cluster.ids().into_iter().for_each(|id| drop(lose_disk(cluster, id)));
    restore(cluster, 1, &cluster.path("backup")).await
}

/// Moves away the data directory of a stopped replica. Returns its new path.
fn lose_disk(cluster: &Cluster, id: u64) -> PathBuf {
    let lost = cluster.path(&format!("lost-{id}"));
    fs::rename(cluster.data_dir(id), &lost).expect("moved");
    // The journal of another history would disagree.
    fs::remove_file(cluster.journal(id)).expect("removed");
    lost
}

async fn values(cluster: &Cluster) -> BTreeMap<String, String> {
    let client = cluster.client();
    let read = until("a read", || client.kv_namespace("test", ReadMode::Linearizable)).await;
    read.value.unwrap_or_default().values
}

/// All files below a directory, with their content.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(files_in(&path));
        }
        files.insert(path.clone(), fs::read(&path).unwrap_or_default());
    }
    files
}
