//! A replica whose disk was put back from an older copy is sent what it lacks, by the leader that already had its
//! acknowledgement.

use crate::support::cluster::{Cluster, Settings};
use crate::support::process::copy_directory;

const KEY: &str = "/v1/kv/ns/key";
const WARNING: &str = "a replica has lost log entries";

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
