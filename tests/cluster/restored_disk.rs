//! Somebody puts an older copy of a replica's data directory back, or removes the directory.

use std::fs;

use crate::support::cluster::{Cluster, Settings};
use crate::support::patient::until_seen;
use crate::support::process::copy_directory;

const KEY: &str = "/v1/kv/ns/key";
const WARNING: &str = "a replica has lost log entries";

/// The replica had already acknowledged to this leader the entries that it now lacks.
#[tokio::test]
async fn a_replica_on_an_older_copy_of_its_disk_catches_up_under_the_same_leader() {
    let settings = Settings::default().option("election-timeout", "2s..3s").allow(WARNING);
    let cluster = Cluster::start(settings).await;
    let led = cluster.leader().await;
    let [restored, third] = cluster.others(led.0).try_into().expect("two followers");
    let client = cluster.admin(led.0);
    client.put_kv("ns", "key", "old", None).await.expect("written");
    cluster.same_everywhere(KEY, |seen| seen.text().contains("old")).await;

    cluster.take(restored).try_stop().await;
    let (disk, copy) = (cluster.data_dir(restored), cluster.path("copy"));
    copy_directory(&disk, &copy);
    cluster.start_replica(restored).await;
    // A follower may apply an entry before it has acknowledged it. Without the third replica, the write needs that
    // acknowledgement.
    cluster.pause(third).await;
    client.put_kv("ns", "key", "new", None).await.expect("written");
    cluster.resume(third);
    cluster.same_everywhere(KEY, |seen| seen.text().contains("new")).await;
    cluster.converged().await;

    cluster.take(restored).try_stop().await;
    copy_directory(&copy, &disk);
    cluster.start_replica(restored).await;
    let local = format!("{KEY}?consistency=local");
    cluster.same_everywhere(&local, |seen| seen.text().contains("new")).await;
    cluster.converged().await;
    let now = cluster.leader().await;
    assert_eq!(now, led, "a new leader would have sent it everything in any case");
    cluster.until_logged(led.0, WARNING).await;
}

#[tokio::test]
async fn a_replica_without_its_files_raises_an_alarm_and_can_still_give_a_backup() {
    let cluster = Cluster::start(Settings::default().allow("was removed or replaced")).await;
    let (disk, moved) = (cluster.data_dir(1), cluster.path("moved"));
    let alarm = || cluster.metric(1, r#"signpost_alarm{kind="data-missing"}"#);
    fs::rename(&disk, &moved).expect("moved");
    until_seen("the alarm is raised", alarm, |raised| *raised == 1).await;
    cluster.signpost("cluster status").await.says(&["was removed or replaced"]);
    let save = format!("backup save {}", cluster.path("backup").display());
    cluster.signpost(&format!("{save} --token-file {}/admin-token", moved.display())).await.ok();
    fs::rename(&moved, &disk).expect("put back");
    until_seen("the alarm has ended", alarm, |raised| *raised == 0).await;
    fs::copy(disk.join("raft/db"), &moved).expect("copied");
    fs::rename(&moved, disk.join("raft/db")).expect("replaced");
    until_seen("a copy does not count", alarm, |raised| *raised == 1).await;
}
