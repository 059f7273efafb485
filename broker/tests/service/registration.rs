//! The broker and the name cluster: one registration, renewals, patches, unregistration, supersession.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::Method;
use signpost_broker::{Broker, Exit};
use signpost_client::tls::PortSecurity;
use signpost_client::types::TopicConfig;
use signpost_client::{Client, Dial, Dialing, Options};
use signpost_remoting::response;
use signpost_testkit::assert_contains;
use signpost_testkit::wait::{PATIENCE, until_seen, until_true};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{Names, Peer, SOON, Stage, assert_code, config, know, start};

#[tokio::test]
async fn it_registers_once_renews_patches_and_unregisters() {
    let stage = Stage::start(&["--advertise=127.0.0.1:0"]).await;
    let heartbeats = || stage.names.fake.count(&Method::POST, "/heartbeat");
    until_true("three heartbeats", || heartbeats() >= 3).await;
    let registrations = stage.names.tables().registrations.clone();
    let [registration] = &registrations[..] else { panic!("registered more than once") };
    assert_eq!(registration.address, stage.broker.addr().to_string());
    let topics: Vec<_> = registration.topics.keys().map(String::as_str).collect();
    assert!(topics.contains(&"TBW102") && topics.contains(&"broker-a"), "{topics:?}");
    assert_eq!(registration.topics["TBW102"].perm, 7);
    assert_eq!(registration.data_version.unwrap().counter, 1);
    stage.producer().store("Fresh", 1, &["x"]).await;
    stage.names.until("a patch", |tables| !tables.patches.is_empty()).await;
    let patch = stage.names.tables().patches[0].clone();
    let expected =
        TopicConfig { read_queue_nums: 4, write_queue_nums: 4, ..TopicConfig::default() };
    assert_eq!(patch.topics["Fresh"], Some(expected));
    assert_eq!(patch.data_version.unwrap().counter, 2);
    let Stage { names, broker, directory, .. } = stage;
    let incarnation = names.tables().registrations[0].incarnation.expect("it has one");
    assert_eq!(broker.shutdown().await, Exit::Stopped { unregistered: true });
    let unregisters = names.fake.seen(&Method::DELETE, "");
    let [gone] = &unregisters[..] else { panic!("{unregisters:?}") };
    assert_eq!(gone.path, "/v1/brokers/DefaultCluster/broker-a/0");
    assert_contains(&gone.query, &[&format!("incarnation={incarnation}"), "epoch=7"]);
    assert_eq!(names.fake.count(&Method::PUT, ""), 1);

    // The next process has a higher incarnation, and knows the topic.
    let stage = Stage::start_on(names, directory, &[]).await;
    stage.names.until_registered(2).await;
    let next = stage.names.tables().registrations[1].clone();
    assert!(next.incarnation > Some(incarnation) && next.topics.contains_key("Fresh"));
}

#[tokio::test]
async fn when_superseded_it_stops_serving_and_says_why() {
    let Stage { names, mut broker, directory: _directory, .. } = Stage::start(&[]).await;
    names.until_registered(1).await;
    names.tables().supersede();
    let exit = timeout(SOON, broker.ended()).await.unwrap();
    assert_eq!(exit, Exit::Superseded);
    assert!(exit.to_string().contains("higher incarnation"), "{exit}");
    assert!(TcpStream::connect(broker.addr()).await.is_err(), "still listening");
    assert_eq!(names.fake.count(&Method::DELETE, ""), 0, "it is not ours to take out");
}

/// The name was last held by a broker on another disk, whose clock was far ahead.
#[tokio::test]
async fn a_new_disk_registers_above_the_highest_incarnation_and_keeps_it() {
    let (names, directory) = (Names::start().await, tempfile::tempdir().unwrap());
    let highest = 1 << 50;
    names.tables().highest = (highest, 3);
    let config = config(&names.url, directory.path(), &[]);
    for turn in 1..3 {
        let broker = start(&config).await;
        names.until_registered(turn).await;
        let registered = names.tables().registrations[turn - 1].incarnation;
        assert_eq!(registered, Some(highest + turn as u64));
        assert!(broker.shutdown().await.is_clean());
    }
}

#[tokio::test]
async fn without_any_name_replica_it_serves_what_it_knows_and_registers_when_one_comes() {
    let directory = tempfile::tempdir().unwrap();
    know(directory.path(), &["Known"]);
    // A bound port refuses connections, and no other test can get it.
    let port = tokio::net::TcpSocket::new_v4().unwrap();
    let address = port.bind(([127, 0, 0, 1], 0).into()).and_then(|()| port.local_addr()).unwrap();
    let broker = start(&config(&format!("http://{address}"), directory.path(), &[])).await;
    let producer = Peer::new(&broker, "g", "p");
    producer.store("Known", 0, &["x"]).await;
    assert_code(&producer.send("Fresh", 0, "x").await, response::SERVICE_NOT_AVAILABLE);
    assert_code(&producer.call(351, &[("topic", "Fresh")]).await, response::TOPIC_NOT_EXIST);
    let names = Names::start_on(port.listen(128).unwrap());
    let send = || async { Ok::<_, ()>(producer.send("Fresh", 0, "x").await) };
    until_seen("a new topic is taken", send, |answer| answer.code == 0).await;
    names.until("registered", |tables| tables.topics().contains_key("Fresh")).await;
}

#[tokio::test]
async fn a_stop_without_any_name_replica_ends_in_time() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config("http://127.0.0.1:1", directory.path(), &[]);
    config.drain = Duration::from_millis(300);
    let broker = start(&config).await;
    let exit = timeout(SOON, broker.shutdown()).await.unwrap();
    assert_eq!(exit, Exit::Stopped { unregistered: false });
}

/// Panics the first time, which is when the broker registers. Later attempts are refused.
#[derive(Default)]
struct PanickingDialer {
    has_panicked: AtomicBool,
}

impl Dial for PanickingDialer {
    fn dial<'a>(&'a self, _: &'a str) -> Dialing<'a> {
        assert!(self.has_panicked.swap(true, Ordering::Relaxed), "a panic, as planned");
        Box::pin(async { Err(ErrorKind::ConnectionRefused.into()) })
    }
}

#[tokio::test]
async fn a_broker_ends_if_the_task_that_keeps_its_lease_panics() {
    let directory = tempfile::tempdir().unwrap();
    let config = config("http://never-dialled.invalid:1", directory.path(), &[]);
    let dialer = Arc::new(PanickingDialer::default());
    let names = Client::with_dialer(&config.namesrv, Options::default(), dialer).unwrap();
    let mut broker = Broker::start_with(config, names, PortSecurity::Plain).await.unwrap();
    let exit = timeout(PATIENCE, broker.ended()).await.expect("it ends");
    std::assert_matches!(&exit, Exit::Failed(why) if why.contains("panicked"), "{exit}");
    assert_eq!(broker.shutdown().await, exit);
}
