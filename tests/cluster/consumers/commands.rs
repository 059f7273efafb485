//! `signpost consume --group`, `signpost consumers`, and a `signpost produce` that is stopped.

use std::process::Command;

use signpost_client::BrokerIdentity;
use signpost_client::types::Registration;
use signpost_remoting::RemotingCommand;

use super::settings;
use crate::commands::bodies;
use crate::support::brokers::{identity, listed, registration};
use crate::support::calls;
use crate::support::cluster::Cluster;
use crate::support::consumers::program;
use crate::support::process::Process;
use crate::support::program::signpost;

#[tokio::test]
async fn a_group_goes_on_where_it_has_stopped_and_its_lag_is_listed() {
    let (cluster, mut broker) = Cluster::with_broker(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::topic_with(&mq, "orders", &["a", "b", "c"]).await;
    let target = format!("--timeout 30s --namesrv {}", cluster.namesrv());
    // This variable sets the group of `produce`. `consume` must ignore it.
    let environment = [("SIGNPOST_GROUP", "billing")];
    let run = async |line: &str| signpost(&format!("{line} {target}"), &environment).await;
    let bodies = async |options: &str| {
        bodies(&run(&format!("consume orders -o json {options}")).await.ok()).concat()
    };
    assert_eq!(bodies("").await, "abc");
    assert_eq!(run("consume orders --group billing --tag A,B").await.code, 64, "it would skip all");
    assert_eq!(bodies("--group billing --count 1").await, "a");

    // Nobody reads the output, so nothing is consumed.
    let mut unread = cluster.spawn_unread("consume orders --group billing --timeout 30s");
    assert!(unread.wait().await.expect("it runs").success());
    let script = format!("exec $0 consume orders --group billing {target} >/dev/full");
    let full = Command::new("sh").args(["-c", &script, env!("CARGO_BIN_EXE_signpost")]).output();
    assert_eq!(full.expect("a shell").status.code(), Some(1), "output that is lost is a failure");

    run("consumers").await.says(&["billing  0        2    orders\n"]);
    run("consumers billing").await.says(&["MEMBER", "broker-a  0      1         3    2\n"]);
    assert_eq!(bodies("--group billing --ordered").await, "bc");
    assert_eq!(bodies("--group billing").await, "");
    assert_eq!(bodies("--group late --from latest").await, "");
    assert_eq!(bodies("--group recent --stored-within 1h").await, "abc");
    let listed = run("consumers -o json").await.json();
    let billing = &listed["groups"][0];
    assert_eq!((&billing["group"], &billing["lag"]), (&"billing".into(), &0.into()), "{listed}");

    for (line, code, said) in [
        ("consume orders --group a.b", 64, "is no consumer group"),
        ("consume orders --group g --tag ||", 64, "expected * alone"),
        ("consume orders --follow --tag ||", 64, "expected * alone"),
        ("consume orders --tag new,paid", 0, "--tag 'A || B'"),
        ("consume orders --ordered", 64, "need --group"),
        ("consume order --group g", 1, "did you mean orders?"),
        ("consumers nobody", 1, "has no member and no progress"),
    ] {
        run(line).await.exits(code, &[said]);
    }
    broker.kill();
    assert_eq!(run("consume orders --group billing").await.code, 1);
}

#[tokio::test]
async fn each_broker_that_has_only_slaves_is_named() {
    let (mut cluster, _broker) = Cluster::with_broker(settings()).await;
    cluster.produce_once("orders --count 1 --body hello").await;
    let client = cluster.client();
    for name in ["x", "y"] {
        for broker in [identity(name), BrokerIdentity { id: 1, ..identity(name) }] {
            let address = cluster.port().to_string();
            let registration = Registration { address, ..registration(name, &["orders"]) };
            client.register(&broker, &registration, false).await.expect("registered");
        }
        client.unregister(&identity(name), None, None).await.expect("the master has left");
    }
    cluster.converged().await;
    let [x, y] = ["broker x has no master", "broker y has no master"];
    cluster.signpost("consume orders").await.exits(1, &["hello", x, y]);
    cluster.signpost("consumers").await.exits(1, &[x, y]);
    cluster.signpost("explain orders").await.says(&["only stock consumers read"]);
    cluster.spawn("consume", "consume orders --follow").says(x).await;
    let mut member = cluster.spawn("member", "consume orders --follow --group g");
    member.says("running members of group g cannot be checked").await;
    member.says(&format!("queue=orders@x:0 error={x}")).await;

    // The queue goes on failing for another reason, which is logged too.
    let address = cluster.port().to_string();
    let silent = Registration { address, ..registration("x", &["orders"]) };
    client.register(&identity("x"), &silent, false).await.expect("registered");
    member.says(&format!("queue=orders@x:0 error={}", silent.address)).await;

    // Without --follow, queues that were not read make it a failure: if it is stopped, and if they leave the route.
    let [mut stopped, mut left] = ["h", "i"]
        .map(|group| cluster.spawn(group, &format!("consume orders --group {group} --timeout 1m")));
    stopped.says("hello").await;
    assert_eq!(stopped.try_stop().await.code(), Some(1));
    left.says("hello").await;
    for (name, id) in [("x", 0), ("x", 1), ("y", 1)] {
        client.unregister(&BrokerIdentity { id, ..identity(name) }, None, None).await.expect(name);
    }
    assert_eq!(left.ended().await.code(), Some(1));
    assert!(left.log().contains("queues of x, y have left"), "{}", left.log());
}

/// Only the broker of the retry topic takes the member.
#[tokio::test]
async fn a_member_that_cannot_learn_its_share_fails() {
    let (mut cluster, _broker) = Cluster::with_broker(settings()).await;
    cluster.produce_once("%RETRY%g --count 1").await;
    let silent =
        Registration { address: cluster.port().to_string(), ..registration("x", &["orders"]) };
    cluster.client().register(&identity("x"), &silent, false).await.expect("registered");
    cluster.converged().await;
    let ended = cluster.signpost("consume orders --group g --timeout 3s").await;
    assert!(!ended.stderr.contains("other members"), "{ended:?}");
    ended.exits(1, &["orders@x:0: no broker of a topic lists this member"]);
}

#[tokio::test]
async fn another_topic_takes_neither_the_queues_nor_the_retries_of_a_group() {
    let (mut cluster, _broker) = Cluster::with_broker(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::topic_with(&mq, "orders", &["failing"]).await;
    program::topic_with(&mq, "other", &["unrelated"]).await;
    let consume = |topic| format!("consume {topic} --group billing --timeout 30s");
    let mut member = program::member(&mq, "billing", "orders").await;
    program::next(&mut member).await.retry_at_level(1);
    let retry = program::next(&mut member).await;

    let refused = cluster.signpost(&consume("other")).await;
    assert_eq!((refused.code, &*refused.stdout), (1, ""));
    refused.says(&["the running members of group billing read orders"]);
    cluster.signpost(&consume("orders --tag a")).await.says(&[r#"read orders with the tags "*""#]);
    retry.release();
    member.close().await.expect("closed");

    let ended = cluster.signpost(&consume("other")).await;
    ended.says(&["unrelated", "are left alone, because it also reads orders"]);
    assert!(!ended.ok().contains("failing"));
    program::gets(&mut program::member(&mq, "billing", "orders").await, &["failing"]).await;

    // This id sorts first, so this member keeps the only queue.
    let first = mq.consumer("tags").client_id("0").subscribe("other", "a || b");
    let _member = first.start().await.expect("started");
    let second = cluster.signpost("consume other --group tags --tag b||a --timeout 30s").await;
    second.exits(0, &["other members of the group have all queues"]);

    let beat = r#"{"clientID":"c","consumerDataSet":[{"groupName":"sql","subscriptionDataSet":
        [{"topic":"other","expressionType":"SQL92","subString":"a"}]}]}"#;
    let (client, broker) = (calls::client(), listed(&cluster.client()).await.remove(0).address);
    calls::done(&client, broker, RemotingCommand::request(34).with_body(beat)).await.unwrap();
    cluster.signpost("consume other --group sql --tag a").await.exits(1, &["with an SQL filter"]);
    let all = mq.consumer("all").subscribe("other", "*").broadcast(None);
    let _all = all.start().await.expect("started");
    cluster.signpost("consume other --group all --timeout 30s").await.exits(1, &["broadcast"]);

    // The group has no progress on a broker that is new in its topic.
    let _new = cluster.registered_broker("broker-b").await;
    program::create(&mq, "other", 1, 2).await;
    cluster.converged().await;
    cluster.signpost("consumers billing").await.says(&["broker-b"]);
}

#[tokio::test]
async fn a_stopped_produce_says_that_input_is_left() {
    let (cluster, _broker) = Cluster::with_broker(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    let input = cluster.path("input");
    std::fs::write(&input, "line\n".repeat(1000)).expect("written");
    for (topic, how) in [("named", "$1"), ("redirected", "- <$1")] {
        program::create(&mq, topic, 1, 1).await;
        let script = format!("exec $0 produce {topic} --rate 1 --namesrv $2 --input {how}");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script, env!("CARGO_BIN_EXE_signpost")])
            .arg(&input)
            .arg(cluster.namesrv());
        let mut producer = Process::start(topic, shell, &cluster.path(topic));
        program::gets(&mut program::member(&mq, topic, topic).await, &["line"]).await;
        assert!(!producer.try_stop().await.success(), "{topic}");
        let said = producer.log();
        assert!(said.contains("not tried") && said.contains("the rest of the input is not sent"));
    }

    // A pipe may never end, so stopping the command by a signal is not a failure.
    std::fs::remove_file(&input).expect("removed");
    assert!(Command::new("mkfifo").arg(&input).status().expect("it runs").success());
    let line = format!("produce piped --rate 1 --input {}", input.display());
    let mut without_writer = cluster.spawn("waiting", &format!("{line} --tag *"));
    without_writer.says("leave --tag out").await;
    assert_eq!(without_writer.try_stop().await.code(), Some(1));
    let _open = std::fs::File::options().read(true).write(true).open(&input).expect("opened");
    std::fs::write(&input, "piped\n").expect("written");
    program::create(&mq, "piped", 1, 1).await;
    let mut producer = cluster.spawn("produce", &line);
    program::gets(&mut program::member(&mq, "h", "piped").await, &["piped"]).await;
    producer.stop().await;
    // But lines that were taken from the pipe cannot be put back.
    std::fs::write(&input, "left\n".repeat(1000)).expect("written");
    program::create(&mq, "left", 1, 1).await;
    let mut producer = cluster.spawn("left", &line.replace("piped", "left"));
    program::gets(&mut program::member(&mq, "left", "left").await, &["left"]).await;
    assert_eq!(producer.try_stop().await.code(), Some(1));
    assert!(producer.log().contains("the rest of the input is not sent"));
}
