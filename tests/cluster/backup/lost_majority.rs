//! `force-new-cluster`: two of three disks are lost.

use std::fs;
use std::time::Duration;

use signpost_remoting::listen::bind;
use signpost_testkit::wait::until;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::{busy, files_in, lose_disk, on_replica, values};
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;

async fn uuid(cluster: &Cluster, id: u64) -> String {
    let known = async || cluster.status(id).await?.cluster.ok_or("it has no cluster".to_owned());
    until("a replica names its cluster", known).await
}

#[tokio::test]
async fn three_voters_are_back_within_a_minute_and_a_former_member_stays_out() {
    let cluster = Cluster::start(busy(Settings::default()).allow_refusals()).await;
    let former = uuid(&cluster, 1).await;
    let (leader, [left, other]) = cluster.roles().await;
    // With `other` down, `left` must acknowledge every write. It may not know that the last one is committed.
    cluster.kill(other);
    for key in 0..20 {
        cluster.put(&key.to_string(), "acknowledged").await;
    }
    cluster.kill_all();
    let lost = [leader, other].map(|id| lose_disk(&cluster, id));
    fs::remove_file(cluster.journal(left)).expect("removed");

    let begun = Instant::now();
    cluster.launch(leader);
    cluster.launch(other);
    let asked = on_replica(&cluster, left, "force-new-cluster").await;
    asked.exits(1, &["ends in term", "are lost, even if", &format!("--confirm {former}")]);
    let data = files_in(&cluster.data_dir(left).join("raft"));
    let words = format!("force-new-cluster --confirm {former} --wait-for-peers 30s -o json");
    let forced = on_replica(&cluster, left, &words).await.json();
    on_replica(&cluster, left, &words).await.exits(1, &["has made this cluster"]);
    cluster.start_all().await;
    cluster.put("after", "v").await;
    cluster.converged().await;
    let took = begun.elapsed();
    eprintln!("three voters have equal tables and take writes after {took:?}");
    assert!(took < Duration::from_secs(60));

    assert_eq!(values(&cluster).await.len(), 21);
    let status = cluster.status(other).await.expect("a status");
    assert_eq!(status.members.iter().filter(|member| member.role == "voter").count(), 3);
    assert_eq!(status.cluster.as_deref(), forced["cluster"].as_str());
    assert_ne!(forced["cluster"], former);
    let kept = files_in(forced["formerData"].as_str().expect("a path").as_ref());
    assert!(kept.values().eq(data.values()), "the former data is kept as it was");

    // A lost disk turns up again, with the same number and address.
    cluster.kill(leader);
    fs::remove_dir_all(cluster.data_dir(leader)).expect("removed");
    fs::rename(&lost[0], cluster.data_dir(leader)).expect("moved");
    cluster.give_option(leader, "journal", cluster.path("former journal").display());
    cluster.launch(leader);
    cluster.until_logged(leader, "refused a replica's connection").await;
    cluster.until_logged(leader, "a peer refuses this replica").await;
    assert_eq!(uuid(&cluster, leader).await, former);
    assert_eq!(cluster.get(leader, "/v1/kv/test/after?consistency=local").await.status, 404);
    let client = cluster.admin(left);
    until("the two others go on", || client.put_kv("test", "last", "v", None)).await;
    let log = fs::read_to_string(cluster.log_path(leader)).expect("text");
    let refusals = Vec::from_iter(log.lines().filter(|line| line.contains("a peer refuses this")));
    assert!(refusals.iter().all(|line| line.contains("restored separately")), "{refusals:#?}");
}

#[tokio::test]
async fn nothing_is_changed_unless_everything_is_ready() {
    let cluster = Cluster::start(busy(Settings::default())).await;
    cluster.put("key", "v").await;
    cluster.converged().await;
    let force = format!("force-new-cluster --confirm {}", uuid(&cluster, 1).await);
    let refused = async |words: &str, why| on_replica(&cluster, 1, words).await.exits(1, &[why]);
    let file = cluster.path("backup");
    super::save(&cluster, 1, &file).await;
    refused(&force, "its replica is running").await;
    cluster.kill(1);
    let data = files_in(&cluster.data_dir(1));
    refused(&force, "still run: replica 2").await;

    let aside = cluster.path("aside");
    fs::rename(cluster.data_dir(1), &aside).expect("moved");
    refused(&force, "holds no data").await;
    refused(&format!("restore {}", file.display()), "needs empty replicas").await;
    assert!(!cluster.data_dir(1).exists());
    fs::rename(&aside, cluster.data_dir(1)).expect("moved");

    cluster.kill(2);
    refused(&force, "still run: replica 3").await;
    cluster.kill(3);
    refused(&format!("{force} --wait-for-peers 0s"), "replica 2 does not answer").await;
    refused(&format!("{force} --wait-for-peers 3s"), "waiting up to 3s: replica 2").await;
    refused("force-new-cluster --confirm 00000000-0000-0000-0000-000000000007", "add --confirm")
        .await;
    assert!(files_in(&cluster.data_dir(1)) == data);
    fs::rename(cluster.data_dir(1), &aside).expect("moved");
    fs::rename(cluster.data_dir(2), cluster.data_dir(1)).expect("moved");
    refused(&force, "it belongs to replica 2").await;
}

#[tokio::test]
async fn silent_members_do_not_count_as_down() {
    let (ours, foreign) = tokio::join!(Certificates::create(), Certificates::create());
    let settings = Settings::default().allow(" WARN ").certified(&ours).option("peer-tls", "tls");
    let cluster = Cluster::start(settings).await;
    cluster.put("key", "v").await;
    cluster.converged().await;
    let force = format!("force-new-cluster --confirm {}", uuid(&cluster, 1).await);
    cluster.kill(1);
    let data = files_in(&cluster.data_dir(1));
    let told = async |words: &str, parts: &[&str]| {
        on_replica(&cluster, 1, words).await.exits(1, parts);
    };
    told(&format!("{force} --assume-down 2,3"), &["still run: replica 2"]).await;

    cluster.pause(2).await;
    cluster.kill(3);
    let [second, third] = [2, 3].map(|id| format!("replica {id} at {}", cluster.peer(id)));
    let silent = format!("{second} may still run: it accepts connections");
    told("force-new-cluster", &[&silent, &format!("{third} is down"), "add --confirm"]).await;
    told(&force, &["replica 2 does not answer", "leave it out of --peers"]).await;
    // This replica's own entry proves nothing, even if it has the member's address.
    for own in [2, 1] {
        cluster.give_option(1, "peers", format!("1={}", cluster.peer(own)));
        told(&force, &["no other replica in --peers", &silent, "--assume-down"]).await;
    }
    cluster.resume(2);
    cluster.give_option(1, "tls-dir", foreign.dir("replica 1").display());
    told(&force, &[&silent, "not from a trusted authority"]).await;
    cluster.give_option(1, "peer-tls", "plain");
    told(&format!("{force} --assume-down 3"), &[&silent, "--peer-tls"]).await;
    told("force-new-cluster --assume-down 2", &["is assumed to be down", "add --confirm"]).await;

    // A process that has been frozen for long has a full backlog, so the kernel drops further attempts to connect.
    let _full = bind(cluster.peer(3)).and_then(|port| port.listen(0)).expect("a free port");
    // Replica 2 may take the only place first.
    let _waiting = timeout(Duration::from_secs(1), TcpStream::connect(cluster.peer(3))).await;
    let unreachable = format!("{third} may still run: it cannot be reached");
    told(&format!("{force} --assume-down 2"), &[&unreachable]).await;
    assert!(files_in(&cluster.data_dir(1)) == data);
    on_replica(&cluster, 1, &format!("{force} --assume-down 2,3")).await.ok();
}
