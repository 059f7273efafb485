//! Backups are saved from whatever is left of a cluster, and damaged ones are refused.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::{PATIENT, busy, files_in, on_replica, save};
use crate::support::cluster::{Cluster, Settings};
use crate::support::program::signpost;

#[tokio::test]
async fn with_one_replica_down_then_with_two_and_then_from_a_directory() {
    // With this option the data directory has a snapshot, and log entries after it.
    let cluster = Cluster::start(busy(Settings::default()).option("snapshot-every", 8)).await;
    let dir = cluster.directory("backups");
    let file = |name: &str| dir.join(name).display().to_string();
    assert_eq!(cluster.get(1, "/v1/backup").await.status, 401, "although access is open");
    cluster.kill(1);
    let mut written = 0;
    for key in 0..12 {
        written = cluster.put(&key.to_string(), "value").await;
    }
    let whole = save(&cluster, 2, &dir.join("whole")).await;
    assert!(whole["index"].as_u64() >= Some(written), "{whole}");
    assert_eq!((&whole["source"], &whole["kvValues"]), (&"linearizable".into(), &12.into()));
    let mode = fs::metadata(file("whole")).expect("saved").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    cluster.kill(3);
    let before = files_in(&dir);
    let save_as = async |name: &str, options: &str| {
        cluster.as_admin(2, &format!("backup save {} {options}", file(name))).await
    };
    assert_eq!(save_as("whole", "--overwrite --timeout 1s").await.code, 1, "there is no quorum");
    let local = format!("--consistency local {PATIENT} -o json");
    save_as("whole", &local).await.says(&["--overwrite"]);
    let from_dir =
        format!("backup save {} --from-dir {}", file("dir"), cluster.data_dir(2).display());
    signpost(&from_dir, &[]).await.says(&["is running"]);
    assert!(files_in(&dir) == before, "a failure leaves nothing, and harms no earlier backup");
    let alone = save_as("alone", &local).await.json();
    assert_eq!((&alone["source"], &alone["digest"]), (&"local".into(), &whole["digest"]));

    cluster.kill(2);
    let data = files_in(&cluster.data_dir(2));
    signpost(&from_dir, &[]).await.ok();
    assert!(files_in(&cluster.data_dir(2)) == data, "the directory is only read");
    let read = signpost(&format!("backup inspect {} -o json", file("dir")), &[]).await.json();
    assert_eq!((&read["source"], &read["digest"]), (&"directory".into(), &whole["digest"]));
    assert_eq!(read["cluster"], whole["cluster"]);

    // A higher index in another replica's directory does not prove that it has all earlier writes.
    let replace = |name: &str, replica| {
        let data = cluster.data_dir(replica);
        format!("backup save {} --overwrite --from-dir {}", file(name), data.display())
    };
    signpost(&replace("other", 1), &[]).await.ok();
    signpost(&replace("other", 2), &[]).await.says(&["may have writes that", "is kept as"]);
    let files = files_in(&dir).len();
    signpost(&replace("other", 2), &[]).await.ok();
    assert_eq!(files_in(&dir).len(), files, "a backup of the same replica is replaced");
    for replica in [1, 2] {
        signpost(&replace("other", replica), &[]).await.ok();
    }
    assert_eq!(files_in(&dir).len(), files + 2, "a kept backup is never replaced");

    let kept = format!("whole.{}-{}", whole["cluster"].as_str().expect("a uuid"), whole["index"]);
    signpost(&replace("whole", 1), &[]).await.says(&["has a later index", &kept]);
    assert!(dir.join(kept).exists());
}

#[tokio::test]
async fn a_flipped_byte_and_a_used_directory_are_refused_and_nothing_is_changed() {
    let cluster = Cluster::start(Settings::single()).await;
    cluster.put("key", "value").await;
    let (good, bad) = (cluster.path("good"), cluster.path("bad"));
    save(&cluster, 1, &good).await;
    signpost(&format!("backup verify {}", good.display()), &[]).await.says(&["is intact"]);
    cluster.kill(1);

    let data = files_in(&cluster.data_dir(1));
    let refused = on_replica(&cluster, 1, &format!("restore {}", good.display())).await;
    refused.exits(1, &["into an empty one only"]);
    assert!(files_in(&cluster.data_dir(1)) == data);

    super::lose_disk(&cluster, 1);
    let mut bytes = fs::read(&good).expect("saved");
    let at = bytes.windows(5).position(|bytes| bytes == b"value").expect("it holds the value");
    bytes[at] ^= 1;
    fs::write(&bad, bytes).expect("written");
    let bad = bad.display();
    for refused in [
        signpost(&format!("backup verify {bad}"), &[]).await,
        signpost(&format!("backup inspect {bad}"), &[]).await,
        on_replica(&cluster, 1, &format!("restore {bad}")).await,
    ] {
        assert_eq!((refused.code, &*refused.stdout), (1, ""));
        refused.says(&["is damaged"]);
    }
    assert!(!cluster.data_dir(1).exists());

    super::restore(&cluster, 1, &good).await;
    assert_eq!(super::values(&cluster).await["key"], "value");
}
