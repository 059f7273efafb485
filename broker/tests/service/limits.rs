//! What is bounded: sends and pulls that wait, connections, silence, the age of messages, and the use of the disk.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join, join_all, select};
use signpost_broker::BrokerConfig;
use signpost_local::http;
use signpost_remoting::pull::sys_flag::COMMIT_OFFSET;
use signpost_remoting::response;
use signpost_testkit::assert_contains;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::support::{Names, Peer, SOON, Stage, assert_code, config, soon, start};

const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test]
async fn idle_connections_to_the_metrics_port_make_room_for_new_ones() {
    let stage = Stage::start(&["--metrics-listen=127.0.0.1:0"]).await;
    let port = stage.broker.metrics_addr().unwrap();
    let mut oldest = TcpStream::connect(port).await.unwrap();
    let _idle = join_all((0..40).map(|_| TcpStream::connect(port))).await;
    assert_eq!(http::get(port, "/metrics", PATIENCE).await.unwrap().status, 200);
    timeout(PATIENCE, oldest.read_to_end(&mut Vec::new())).await.expect("it is closed").unwrap();
}

#[tokio::test]
async fn sends_beyond_the_bound_are_busy_and_what_was_acknowledged_is_there() {
    let stage = Stage::start_knowing(Names::start().await, &["T"], &["--pending-max=96KiB"]).await;
    let producer = stage.producer();
    let mut acknowledged = BTreeSet::new();
    let mut busy = 0;
    for round in 0..50 {
        let body = |number| format!("{round}/{number}/{}", "x".repeat(15_000));
        let bodies: Vec<String> = (0..200).map(body).collect();
        let answers = join_all(bodies.iter().map(|body| producer.send("T", 0, body))).await;
        for (answer, body) in answers.into_iter().zip(bodies) {
            match answer.code {
                response::SUCCESS => assert!(acknowledged.insert(bytes::Bytes::from(body))),
                response::SYSTEM_BUSY => busy += 1,
                _ => panic!("{answer:?}"),
            }
        }
        if busy > 0 {
            break;
        }
    }
    assert!(busy > 0, "{} sends at once, and none was too many", 200);
    assert_eq!(producer.send("T", 0, "after").await.code, 0, "it recovers at once");
    acknowledged.insert("after".into());
    let stored = stage.stop().await;
    assert_eq!(stored.len(), acknowledged.len(), "what was refused is not stored");
    assert_eq!(stored.into_iter().map(|one| one.body).collect::<BTreeSet<_>>(), acknowledged);
}

#[tokio::test]
async fn sends_that_wait_for_their_topic_are_bounded_too() {
    let stage = Stage::start(&["--pending-max=96KiB"]).await;
    stage.names.tables().is_read_only = true;
    let (producer, body) = (stage.producer(), "x".repeat(15_000));
    let answers = join_all((0..20).map(|_| producer.send("New", 0, &body))).await;
    let remarks = answers.iter().filter_map(|answer| answer.remark.as_ref());
    assert_eq!(remarks.filter(|why| why.contains("wait for their topics")).count(), 14);
}

#[tokio::test]
async fn a_pull_too_many_is_told_to_come_back_soon() {
    let stage = Stage::start(&["--held-pulls-max=1"]).await;
    let (producer, consumer) = (stage.producer(), stage.consumer(&["T"]).await);
    producer.store("T", 0, &["first"]).await;
    // Whichever of the two comes first is held, and the other is refused.
    let one = std::pin::pin!(consumer.pull_held("T", 0, 1, 20_000));
    let other = std::pin::pin!(consumer.pull_held("T", 0, 1, 20_000));
    let (refused, held) =
        timeout(PATIENCE, select(one, other)).await.expect("one too many").into_inner();
    assert_eq!(refused.code, response::FLOW_CONTROL, "{refused:?}");
    let (pulled, sent) = tokio::join!(held, producer.send("T", 0, "second"));
    assert_eq!((sent.code, pulled.bodies()), (0, vec!["second"]));
    let again = consumer.pull_held("T", 0, 2, 10).await;
    assert_eq!(again.code, response::PULL_NOT_FOUND, "its place is free again");
    // The place is also freed when the connection of the held pull ends.
    let other = stage.member("g", "c2", &["T"]).await;
    let refused = async {
        consumer.until_pulls_are_held(1).await;
        consumer.pull_held("T", 0, 2, 10).await.code
    };
    tokio::select! {
        pulled = other.pull_held("T", 0, 2, 30_000) => panic!("{pulled:?}"),
        code = refused => assert_eq!(code, response::FLOW_CONTROL),
    }
    drop(other);
    let is_held = async || consumer.pull_held("T", 0, 2, 10).await.code == response::PULL_NOT_FOUND;
    soon("its place is free again", is_held).await;
}

#[tokio::test]
async fn a_busy_broker_stores_a_pull_s_progress_and_never_refuses_to_name_a_first_offset() {
    let stage = Stage::with_messages("T", 0, &["x"]).await.restart(&["--reads-max=1"]).await;
    let consumer = stage.consumer(&["T"]).await;
    let other_pulls = || join_all((0..20).map(|_| consumer.pull("T", 0, 0)));
    let of_new_group = [("consumerGroup", "new"), ("topic", "T"), ("queueId", "0")];
    soon("a query for an offset is not answered", async || {
        let query = timeout(Duration::from_millis(500), consumer.call(14, &of_new_group));
        join(other_pulls(), query).await.1.inspect(|answer| assert_code(answer, 0)).is_err()
    })
    .await;
    let offsets = AtomicI64::new(1);
    soon("a pull is refused", async || {
        let mut header = consumer.pull_header("T", 0, 0);
        (header.sys_flag, header.commit_offset) = (COMMIT_OFFSET, offsets.fetch_add(1, Relaxed));
        let pulled = join(other_pulls(), consumer.pull_as(&header)).await.1;
        assert_eq!(consumer.progress("T", "0").await, header.commit_offset.to_string());
        pulled.code == response::SYSTEM_BUSY
    })
    .await;
}

#[tokio::test]
async fn connections_are_bounded_and_silent_ones_are_closed() {
    let (names, directory) = (Names::start().await, tempfile::tempdir().unwrap());
    let bounded = config(&names.url, directory.path(), &["--connections-max=1"]);
    let broker = start(&BrokerConfig { idle: Duration::from_millis(500), ..bounded }).await;
    let opened = Instant::now();
    let mut silent = TcpStream::connect(broker.addr()).await.unwrap();
    let mut second = TcpStream::connect(broker.addr()).await.unwrap();
    let mut byte = [0];
    let ended = timeout(PATIENCE, silent.read(&mut byte)).await.expect("it is closed");
    std::assert_matches!(ended, Ok(0) | Err(_), "nothing was asked, nothing is said: {ended:?}");
    assert!(opened.elapsed() >= Duration::from_millis(500), "{:?}", opened.elapsed());
    // The second connection was refused, or it waited for the place and was then closed as idle too.
    let ended = timeout(PATIENCE, second.read(&mut byte)).await.expect("it is closed");
    std::assert_matches!(ended, Ok(0) | Err(_));
    // This request waits for no disk, so it is answered within the short idle time.
    let answer = Peer::new(&broker, "g", "c").call(28, &[]).await;
    assert_eq!(answer.code, 0, "there is a place again");
}

#[tokio::test]
async fn a_pull_of_what_has_gone_is_told_where_to_go_on() {
    let stage = Stage::with_messages("T", 0, &[&*"x".repeat(10_000); 40]).await;
    // Full segments older than 2 ms are removed. A broker checks when it starts, and then every ten seconds.
    let stage = stage.restart(&["--delay-levels=1ms", "--retention=2ms"]).await;
    let consumer = stage.consumer(&["T"]).await;
    let pull = || consumer.pull("T", 0, 0);
    soon("something has gone", async || pull().await.code == response::PULL_OFFSET_MOVED).await;
    let pulled = pull().await;
    assert_eq!(pulled.remark, "OFFSET_TOO_SMALL");
    assert!(pulled.min > 0 && pulled.next == pulled.min && pulled.max == 40);
    let rest = consumer.pull("T", 0, pulled.next).await;
    assert_eq!((rest.code, rest.messages[0].queue_offset), (0, pulled.min));
    let queue = [("topic", "T"), ("queueId", "0"), ("consumerGroup", "new")];
    assert!(consumer.offset(31, &queue).await.parse::<i64>().unwrap() > 0);
    assert_eq!(
        consumer.call(14, &queue).await.code,
        response::QUERY_NOT_FOUND,
        "offset 0 has expired"
    );
}

#[tokio::test]
async fn a_disk_above_its_mark_refuses_sends_and_serves_pulls() {
    let stage = Stage::with_messages("T", 1, &["hello"]).await;
    // No disk is completely empty, so a limit of 0 is always exceeded.
    let full = ["--disk-clean-above=0", "--disk-refuse-above=0", "--metrics-listen=127.0.0.1:0"];
    let stage = stage.restart(&full).await;
    let send = async |stage: &Stage| stage.producer().send("T", 1, "hello").await;
    soon("refused", async || send(&stage).await.code == response::SERVICE_NOT_AVAILABLE).await;
    assert_contains(&send(&stage).await.remark.unwrap(), &["of the broker's disk are used"]);
    let consumer = stage.consumer(&["T"]).await;
    let pulled = consumer.pull("T", 1, 0).await;
    assert_eq!(pulled.code, 0, "the segment that is written stays");
    let offset = pulled.messages[0].physical_offset.to_string();
    let give_up = [("group", "g"), ("offset", &offset), ("delayLevel", "-1")];
    assert_eq!(consumer.call(36, &give_up).await.code, response::SERVICE_NOT_AVAILABLE);
    let metrics = http::get(stage.broker.metrics_addr().unwrap(), "/metrics", SOON).await.unwrap();
    assert!(!metrics.text().contains("dlq_messages_total{"), "no dead letter was stored");
    for (name, value) in [("rocketmq_broker_permission", " 4"), ("rocketmq_storage_refusing", " 1")]
    {
        assert!(metrics.text().lines().any(|it| it.starts_with(name) && it.ends_with(value)));
    }
    let stage = stage.restart(&[]).await;
    soon("taken again", async || send(&stage).await.code == 0).await;
}
