//! An operator's mistakes lose nothing, and the answers name them.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};

use signpost_client::ReadMode;
use signpost_testkit::wait::until;

use super::{PATIENT, files_in, lose_disk, on_replica, save};
use crate::support::cluster::{Cluster, Settings};
use crate::support::program;

#[tokio::test]
async fn the_last_good_backup_outlives_a_scheduled_job_and_is_restored_by_a_pasted_command() {
    let cluster = Cluster::start(Settings::single()).await;
    let dir = cluster.directory("backups");
    let file = dir.join("nightly");
    let nightly = format!("backup save {} --overwrite {PATIENT} -o json", file.display());
    cluster.as_admin(1, &nightly).await.ok();
    cluster.put("key", "value").await;
    let good = cluster.as_admin(1, &nightly).await.json();
    assert_eq!(files_in(&dir).len(), 1, "one of the same cluster is replaced");

    cluster.kill(1);
    lose_disk(&cluster, 1);
    cluster.start_all().await;
    let empty = cluster.as_admin(1, &nightly).await;
    let uuid = good["cluster"].as_str().expect("a uuid");
    let kept = dir.join(format!("nightly.{uuid}-{}", good["index"])).display().to_string();
    empty.says(&["another cluster", &kept]);
    assert_eq!(empty.json()["kvValues"], 0);
    fs::write(&file, b"SIGNPOST BACKUP\n\x02\0\0\0 of a later release").expect("written");
    cluster.as_admin(1, &nightly).await.says(&["is kept as", "nightly.unreadable-"]);
    assert_eq!(files_in(&dir).len(), 3);

    cluster.kill(1);
    fs::remove_dir_all(cluster.path("lost-1")).expect("removed");
    lose_disk(&cluster, 1);
    // Root restores for the user who owns the empty directory. Only root can set that up.
    let data = cluster.data_dir(1);
    fs::create_dir(&data).and_then(|()| chown(&data, Some(4242), None)).ok();
    let words = ["backup", "restore", &kept, "--", "/usr/bin/signpost", "namesrv"];
    program::run(words.map(str::to_owned).into_iter().chain(cluster.options_of(1)), &[]).await.ok();
    let owner = |name| fs::metadata(data.join(name)).expect("it exists").uid();
    assert_eq!(owner("raft/db"), owner("."));
    cluster.start_all().await;
    assert_eq!(super::values(&cluster).await["key"], "value");
}

#[tokio::test]
async fn files_that_are_mixed_up_are_named_and_stay_as_they_are() {
    let cluster = Cluster::start(Settings::single()).await;
    let dir = cluster.directory("files");
    save(&cluster, 1, &dir.join("backup")).await;
    cluster.kill(1);
    let run = async |line: &str| {
        let line = line.replace("$FILES", &dir.display().to_string());
        let line = line.replace("$DATA", &cluster.data_dir(1).display().to_string());
        cluster.signpost(&line).await
    };
    run("backup export $FILES/export --from-backup $FILES/backup").await.ok();
    fs::write(dir.join("kv"), "\u{feff}{\r\n\t\"configTable\": {}}").expect("written");
    fs::write(dir.join("gzip"), b"\x1f\x8b\x08\0").expect("written");

    let before = (files_in(&dir), files_in(&cluster.data_dir(1)));
    for (line, said) in [
        ("backup export $FILES/backup --from-backup $FILES/backup --overwrite", "never replaces"),
        ("backup verify $FILES/export", "`signpost backup import` takes it"),
        ("backup verify $FILES/gzip", "unpack it"),
        ("backup import $FILES/backup", "it is a backup"),
        ("backup import $FILES/kv", "`signpost migrate kv` takes it"),
        ("migrate kv $FILES/export", "it is an export"),
        ("backup save $FILES --from-dir $DATA --overwrite", "no ordinary file"),
        ("backup save $FILES/no/backup --from-dir $DATA", "its directory does not exist"),
        ("backup save $DATA/raft/backup --from-dir $DATA", "among the files that it is read from"),
        ("backup save $FILES/new --from-dir $DATA/raft", "that holds it as `raft`"),
    ] {
        run(line).await.exits(1, &[said]);
    }
    run("backup save - --from-dir $DATA").await.exits(64, &["stdout"]);
    run("migrate kv-back --out -").await.exits(64, &["stdout"]);
    assert!((files_in(&dir), files_in(&cluster.data_dir(1))) == before);

    let raft = cluster.data_dir(1).join("raft");
    let inner = "namesrv --node-id 1 --cluster-id c --peers 1=127.0.0.1:1 --data-dir $DATA/raft";
    run(inner).await.exits(64, &["that holds it as `raft`"]);
    symlink("nowhere", raft.join(".#conf")).expect("an editor's link");
    let saved = run("backup save $FILES/new --from-dir $DATA -o json").await.json();
    fs::rename(&raft, dir.join("volume")).expect("moved");
    symlink(dir.join("volume"), raft).expect("a link");
    let force =
        format!("force-new-cluster --confirm {}", saved["cluster"].as_str().expect("a uuid"));
    for command in [force, format!("restore {}", dir.join("new").display())] {
        on_replica(&cluster, 1, &command).await.exits(1, &["is a link or a mount point"]);
    }
}

#[tokio::test]
async fn an_import_takes_queues_or_the_write_permission_only_by_force() {
    let (mut cluster, _broker) = Cluster::with_broker(Settings::single()).await;
    let _other = cluster.registered_broker("broker-b").await;
    for on in ["a --read-queues 8 --write-queues 8", "b --read-queues 2 --write-queues 2"] {
        let create = format!("topic create orders --brokers broker-{on} {PATIENT}");
        cluster.signpost(&create).await.ok();
    }
    let (file, client) = (cluster.path("old.json"), cluster.client());
    let queues = r#"{"broker-a":{"readQueueNums":4,"writeQueueNums":4,"perm":0},
        "broker-b":{"readQueueNums":2,"writeQueueNums":3}}"#;
    let half = r#"{"broker-a":{"readQueueNums":8}}"#;
    let old = format!(
        r#"{{"format":1,"kv":{{"test":{{"k":"v"}}}},"topics":{{"orders":{queues},"new":{half}}}}}"#
    );
    fs::write(&file, old).expect("written");

    let import = format!("backup import {} {PATIENT}", file.display());
    let refused = cluster.signpost(&import).await;
    refused.says(&[r#""orders" on "broker-a": 4 instead of 8"#, "no longer writable", "--force"]);
    refused
        .says(&[r#""orders" on "broker-b": 2 queues to read, and 3 to write"#, "longer readable"]);
    refused.says(&[r#""new" on "broker-a": 8 queues to read, and 16 to write"#]);
    assert_eq!((refused.code, super::values(&cluster).await.len()), (1, 0));
    cluster.signpost(&format!("{import} --force")).await.ok();
    let route = until("a read", || client.route("orders", ReadMode::Linearizable)).await;
    assert_eq!(route.value.expect("a route").queue_datas[0].read_queue_nums, 4);

    // A drain hides the write permission in the routes. `new` has it, and `orders` has lost it already.
    cluster.as_admin(1, &format!("cluster finish-upgrade {PATIENT}")).await.ok();
    cluster
        .as_admin(1, &format!("drain broker-a --for 1h --reason disk --force {PATIENT}"))
        .await
        .ok();
    for (topic, code) in [("orders", 0), ("new", 1)] {
        let read_only =
            format!(r#"{{"format":1,"topics":{{"{topic}":{{"broker-a":{{"perm":4}}}}}}}}"#);
        fs::write(&file, read_only).expect("written");
        let said: &[&str] = if code == 0 { &[] } else { &["no longer writable"] };
        cluster.signpost(&import).await.exits(code, said);
    }
}
