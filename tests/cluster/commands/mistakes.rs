//! What people type by habit or mistake works, or the answer says what would be right.

use std::fs;
use std::process::Command;
use std::time::Duration;

use tokio::time::timeout;

use super::{addresses, bodies};
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::program::{run, signpost};

const PROGRAM: &str = env!("CARGO_BIN_EXE_signpost");

#[tokio::test]
async fn what_people_type_works_or_is_answered_with_what_is_right() {
    let (cluster, mut broker) = Cluster::with_broker(Settings::default()).await;

    // The address list is in RocketMQ's format, the topic is a positional argument, and the file is UTF-16 from Windows.
    let list = cluster.namesrv().replace("http://", "HTTP://").replace(',', "/; ");
    let variables = [("SIGNPOST_NAMESRV", &*list)];
    let input = cluster.path("input.txt");
    let text: Vec<u8> =
        "\u{FEFF}größer\r\nzwei\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&input, text).expect("written");
    let input = input.to_str().expect("a path");
    let patience = ["--attempt-timeout", "30s", "--send-timeout", "30s"];
    run([["produce", "orders", "--input", input], patience].concat(), &variables).await.ok();
    let consumed = signpost("consume orders -o json", &variables).await.ok();
    let mut bodies = bodies(&consumed);
    bodies.sort();
    assert_eq!(bodies, ["größer", "zwei"]);

    for line in ["route Orders", "consume --topic ordres"] {
        signpost(line, &variables).await.exits(1, &["did you mean orders?"]);
    }
    let deleted = signpost("topic delete order", &variables).await;
    deleted.exits(0, &["there was no topic order,", "did you mean orders?", "broker that is away"]);
    signpost("topic create orders --brokers ,", &variables).await.exits(64, &["at least one name"]);
    signpost("certs replica 1 --host ,", &[]).await.exits(64, &["--host is empty"]);
    let token = cluster.data_dir(1).join("admin-token");
    let line =
        format!("access broker-key --namesrv {} --token-file {}", cluster.http(1), token.display());
    signpost(&line, &[("SIGNPOST_CLEAR", "false")]).await.exits(64, &["--import FILE or --clear"]);
    let status = signpost("status", &variables).await;
    assert_eq!((status.code, status.stdout.lines().count()), (0, 4), "{status:?}");

    // The user gives the port of RocketMQ's protocol instead of the HTTP port.
    let remoting = cluster.remoting(1).to_string();
    for line in
        ["route orders", "topic list", "status", "produce orders --count 1 --send-timeout 1s"]
    {
        let variables = [("SIGNPOST_NAMESRV", &*remoting), ("SIGNPOST_TIMEOUT", "1s")];
        let ended = signpost(line, &variables).await;
        assert_ne!(ended.code, 0, "{line}: {ended:?}");
        let said = format!("{}{}", ended.stdout, ended.stderr);
        let answer = said.lines().filter(|line| !line.contains(" WARN ")).collect::<String>();
        assert_eq!(answer.matches("RocketMQ's").count(), 1, "{line}: {said}");
        let advice = format!("The HTTP API of this replica is at {}", cluster.http(1));
        ended.says(&[&remoting, &advice]);
    }
    let mut watch = Command::new(PROGRAM);
    watch.env_clear().args(["route", "orders", "--watch", "--timeout=1s", "--namesrv", &remoting]);
    Process::start("watch", watch, &cluster.path("watch.log")).says("RocketMQ's").await;
    broker.stop().await;
}

#[tokio::test]
async fn a_change_of_members_that_can_never_succeed_is_not_repeated() {
    let mut cluster = Cluster::start(Settings::single()).await;
    let mut other = Cluster::start(Settings::single()).await;
    cluster.add(1, 3).await;
    other.add(1, 4).await;
    other.ready(4).await;
    for (words, reason) in [
        ("remove 9", "replica 9 is no member"),
        ("transfer 9", "replica 9 is no member"),
        ("transfer 3", "replica 3 does not vote"),
        ("promote 1", "replica 1 votes already"),
        ("remove 1", "the last one that votes"),
        (&format!("add 3 {}", cluster.peer(3)), "a member already, a learner at"),
        (&format!("move 3 {}", cluster.peer(3)), "replica 3 is a member"),
        (&format!("add 2 {}", cluster.peer(3)), "never given again"),
        (&format!("add 4 {}", other.peer(4)), "already belongs to a cluster"),
    ] {
        let line = format!("cluster {words} --timeout 10m");
        let ended = timeout(Duration::from_secs(60), cluster.as_admin(1, &line)).await;
        ended.expect(words).exits(1, &[reason]);
    }
}

#[tokio::test]
async fn a_change_of_members_without_an_answer_says_how_to_find_its_outcome() {
    let (_mute, address) = signpost_testkit::listen().await;
    let token = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&token, "token").expect("written");
    let token = token.path().display();
    let line = format!("cluster remove 2 --timeout 2s --namesrv {address} --token-file {token}");
    signpost(&line, &[]).await.exits(2, &["`signpost cluster status` and `members`"]);
}

#[tokio::test]
async fn a_tag_that_no_consumer_can_ask_for_is_told() {
    let (_ports, [namesrv]) = addresses();
    let namesrv = namesrv.to_string();
    for tag in ["A || B", "*"] {
        let line = ["produce", "orders", "--count", "1", "--tag", tag, "--namesrv", &namesrv];
        let ended = run(line, &[("SIGNPOST_SEND_TIMEOUT", "100ms")]).await;
        ended.exits(1, &["consumers", "--tag", "0 sent, 1 failed"]);
    }
}

#[tokio::test]
async fn a_command_that_is_killed_while_it_writes_keys_can_be_repeated() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = dir.path().display();
    // The key fits into one block of 512 bytes, and the certificate after it does not. The first directory exists.
    for (blocks, line) in [(0, format!("init {at}")), (1, format!("client ci --authority {at}"))] {
        let script = format!("ulimit -c 0; ulimit -f {blocks}; exec $0 certs {line}");
        let killed = Command::new("sh").args(["-c", &script, PROGRAM]).output().expect("a shell");
        assert!(!killed.status.success(), "SIGXFSZ ends it: {killed:?}");
        signpost(&format!("certs {line}"), &[]).await.ok();
    }
}
