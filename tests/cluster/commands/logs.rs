//! A service goes on whatever becomes of its log: with a reader that has ended, a full disk, and a
//! reader that does not read, replicas elect, serve, and stop when they are told to.

use std::fs;

use signpost_local::log::LogOutput;

use crate::support::cluster::{Cluster, Settings};
use crate::support::program::signpost;

#[tokio::test]
async fn services_go_on_whatever_becomes_of_their_logs() {
    let mut cluster = Cluster::prepare(Settings::default()).await;
    let outputs = [LogOutput::ClosedPipe, LogOutput::StalledPipe, LogOutput::FullDevice];
    for (id, output) in (1..).zip(outputs) {
        cluster.replan(id, |plan| plan.output = output);
    }
    cluster.start_all().await;
    let leader = cluster.kill_leader().await;
    cluster.put("elected", "").await;
    cluster.start_replica(leader).await;
    cluster.same_everywhere("/v1/kv/test/elected", |seen| seen.status == 200).await;

    let listen = cluster.port();
    let to_full_device = ["sh", "-c", "exec \"$@\" 2>/dev/full", "sh"].map(str::to_owned);
    let mut broker = cluster.start_broker_by(&to_full_device, "a", listen, &[]);
    cluster.registered_at("a", listen).await;
    broker.stop().await;
    for (id, output) in (1..).zip(outputs) {
        let end = cluster.take(id).try_stop().await;
        assert_eq!(end.code(), Some(0), "replica {id} with its log in {output:?}");
    }
}

#[tokio::test]
async fn a_replica_serves_although_its_journal_is_damaged() {
    const WARNING: &str = "the replica runs without its journal";
    let cluster = Cluster::prepare(Settings::default().allow(WARNING)).await;
    let journal = cluster.path("zeros after a power cut");
    fs::write(&journal, [0; 4096]).expect("written");
    cluster.give_option(1, "journal", journal.display());
    cluster.start_all().await;
    cluster.put("key", "").await;
    cluster.same_everywhere("/v1/kv/test/key", |seen| seen.status == 200).await;
    cluster.until_logged(1, WARNING).await;
}

#[tokio::test]
async fn the_last_line_of_a_service_looks_like_its_log() {
    let line = "namesrv --node-id 1 --cluster-id c --peers 1=127.0.0.1:1 --data-dir /dev/null/d";
    let mut messages = Vec::new();
    for format in ["json", "text"] {
        let ended = signpost(&format!("{line} --log-format={format}"), &[]).await;
        ended.exits(1, &[]);
        messages.push(ended.stderr.lines().last().expect("a last line").to_owned());
    }
    let json: serde_json::Value = serde_json::from_str(&messages[0]).expect("JSON");
    assert_eq!(json["level"], "ERROR");
    assert_eq!(json["fields"]["message"], messages[1]);
    assert!(messages[1].starts_with("signpost: data directory "), "{messages:?}");
}
