//! 103 and 322: registrations of stock brokers in every shape. Repeats, epochs and ends of registrations are tested in
//! `src/gateway/registration/tests`.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use signpost_remoting::body::registration::crc32;
use signpost_remoting::body::{DataVersion, RegisterBody, TopicConfig};
use signpost_remoting::namesrv::{BrokerIdentityHeader, RegisterBrokerHeader};
use signpost_remoting::{HeaderKind, RemotingCommand};

use crate::replica::{NEW, Replica, json, look_up, request, text};

fn header(id: u64) -> RegisterBrokerHeader {
    RegisterBrokerHeader {
        broker_name: "a".into(),
        broker_addr: format!("a-{id}:10911"),
        cluster_name: "C".into(),
        ha_server_addr: format!("a-{id}:10912"),
        broker_id: id,
        ..RegisterBrokerHeader::default()
    }
}

fn version(counter: i64) -> DataVersion {
    DataVersion { counter, timestamp_ms: 1_795_359_846_892, state_version: 0 }
}

fn body(counter: i64) -> RegisterBody {
    let topics = ["T", "U"].map(|topic| (topic.to_owned(), TopicConfig::default()));
    let topics = topics.into_iter().collect();
    RegisterBody { topics, data_version: version(counter), ..RegisterBody::default() }
}

fn register(header: &RegisterBrokerHeader, body: Vec<u8>) -> RemotingCommand {
    RemotingCommand::request(103).with_ext(header.to_ext()).with_body(body)
}

fn query(id: u64, version: DataVersion) -> RemotingCommand {
    let RegisterBrokerHeader { broker_name, broker_addr, cluster_name, broker_id, .. } = header(id);
    let header = BrokerIdentityHeader { broker_name, broker_addr, cluster_name, broker_id };
    RemotingCommand::request(322).with_ext(header.to_ext()).with_body(version.to_json(NEW))
}

#[tokio::test]
async fn a_registration_in_every_shape() {
    let compressed = RegisterBrokerHeader { compressed: true, ..header(0) };
    let checked = |header: RegisterBrokerHeader, body: &[u8]| RegisterBrokerHeader {
        body_crc32: crc32(body),
        ..header
    };
    let topics = body(1);
    for peer_version in [37, 317, 409, 479] {
        let plain = topics.encode_json(peer_version);
        let packed = topics.encode_compressed(peer_version);
        let shapes = [
            (header(0), plain.clone()),
            (checked(header(0), &plain), plain.clone()),
            (compressed.clone(), packed.clone()),
            (checked(compressed.clone(), &packed), packed.clone()),
            (header(0), packed), // As 5.0.0 to 5.3.3 write it.
        ];
        for (at, (header, body)) in shapes.into_iter().enumerate() {
            for kind in [HeaderKind::Json, HeaderKind::Binary] {
                let replica = Replica::start().await;
                let request = register(&header, body.clone());
                let request = RemotingCommand { version: peer_version, header: kind, ..request };
                let answer = replica.ask(request).await;
                assert_eq!(answer.code, 0, "shape {at} of {peer_version}: {answer:?}");
                assert_eq!(replica.ask(look_up("U", NEW)).await.code, 0, "shape {at}");
            }
        }
    }
}

#[tokio::test]
async fn the_order_configuration_comes_with_the_answer_unless_switched_off() {
    for switched_on in [true, false] {
        let replica =
            Replica::start_with(|config| config.remoting.return_order_conf = switched_on).await;
        let topics = body(1).encode_json(NEW);
        let mut peer = replica.dial().await;
        assert_eq!(peer.ask(register(&header(0), topics.clone())).await.body.len(), 0);
        let namespace = ("namespace", "ORDER_TOPIC_CONFIG");
        peer.ask(request(100, &[namespace, ("key", "T"), ("value", "a:4")])).await;
        let answer = peer.ask(register(&header(0), topics)).await;
        let expected = if switched_on { r#"{"table":{"T":"a:4"}}"# } else { "" };
        assert_eq!((answer.code, text(&answer)), (0, expected));
    }
}

#[tokio::test]
async fn a_data_version_is_compared_and_unknown_brokers_shall_register() {
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    let unknown = peer.ask(query(0, version(1))).await;
    assert_eq!((unknown.code, unknown.ext.get("changed")), (0, Some("true")));
    assert!(unknown.body.is_empty());
    peer.ask(register(&header(0), body(1).encode_json(NEW))).await;
    let log = replica.log.last_index();
    let same = peer.ask(query(0, version(1))).await;
    assert_eq!((same.code, same.ext.get("changed")), (0, Some("false")));
    assert_eq!(text(&same), r#"{"counter":1,"timestamp":1795359846892}"#);
    let moved = peer.ask(query(0, version(2))).await;
    assert_eq!(moved.ext.get("changed"), Some("true"));
    assert_eq!(DataVersion::from_json(&moved.body), Ok(version(1)), "what is known here");
    let five = RemotingCommand { version: 479, ..query(0, version(1)) };
    assert!(text(&peer.ask(five).await).contains("stateVersion"));
    let elsewhere = RemotingCommand { ext: query(7, version(1)).ext, ..query(0, version(1)) };
    assert_eq!(peer.ask(elsewhere).await.ext.get("changed"), Some("true"));
    assert_eq!(peer.ask(query(0, version(1)).with_body("nonsense")).await.code, 1);
    let bodiless = peer.ask(query(0, version(1)).with_body("")).await;
    assert_eq!((bodiless.code, bodiless.ext.get("changed")), (0, Some("true")));
    assert_eq!(peer.ask(request(322, &[("brokerName", "a")])).await.code, 1);
    assert_eq!(replica.log.last_index(), log, "a renewal is not a log entry");
    assert!(replica.service.counters().renewed > 0);
}

#[tokio::test]
async fn a_member_of_a_dledger_group_without_a_leader_is_known_and_serves_nobody() {
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    let waiting = header(-1_i64 as u64);
    let sent = register(&waiting, body(1).encode_json(NEW));
    assert_eq!(sent.ext.get("brokerId"), Some("-1"));
    for _ in 0..2 {
        assert_eq!(peer.ask(sent.clone()).await.code, 0);
    }
    assert_eq!(peer.ask(query(u64::MAX, version(1))).await.ext.get("changed"), Some("false"));
    let clusters = replica.ask(request(106, &[])).await;
    let address = &waiting.broker_addr;
    assert!(text(&clusters).contains(&format!(r#"{{-1:"{address}"}}"#)), "{}", text(&clusters));
    let members = replica.ask(request(901, &[("clusterName", "C"), ("brokerName", "a")])).await;
    assert!(text(&members).contains(&format!(r#"{{-1:"{address}"}}"#)), "{}", text(&members));
    assert_eq!(replica.ask(look_up("T", NEW)).await.code, 17);
    // Its leader is elected.
    let mut master = header(0);
    master.broker_addr.clone_from(address);
    assert_eq!(peer.ask(register(&master, body(2).encode_json(NEW))).await.code, 0);
    let route = json(&replica.ask(look_up("T", NEW)).await);
    assert_eq!(route["brokerDatas"][0]["brokerAddrs"], serde_json::json!({"0": address}));
}

#[tokio::test]
async fn others_are_answered_while_a_registration_is_inflated() {
    let replica = Replica::start().await;
    // 64 MiB of spaces, which are no registration; this test and the replica share one thread.
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::best());
    for _ in 0..1024 {
        zlib.write_all(&[b' '; 64 * 1024]).expect("in memory");
    }
    let bomb = zlib.finish().expect("in memory");
    assert!(bomb.len() < 100 * 1024, "{} bytes", bomb.len());
    // This thread may get no processor time during one attempt.
    for _ in 0..5 {
        let mut sender = replica.dial().await;
        sender.send(register(&header(0), bomb.clone())).await;
        let mut other = replica.dial().await;
        let mut answers = 0;
        let refused = loop {
            tokio::select! {
                biased;
                refused = sender.hear() => break refused.expect("an answer"),
                answer = other.ask(request(106, &[])) => assert_eq!(answer.code, 0),
            }
            answers += 1;
        };
        assert_eq!(refused.code, 1, "{refused:?}");
        if answers > 5 {
            return;
        }
    }
    panic!("hardly anybody was answered meanwhile");
}

#[tokio::test]
async fn a_broker_registers_although_clients_have_taken_all_places() {
    let replica = Replica::start_with(|config| config.remoting.connections = 3).await;
    let mut idle = Vec::new();
    for _ in 0..3 {
        idle.push(replica.dial().await);
    }
    let mut brokers = Vec::new();
    for id in 0..3 {
        let mut broker = replica.dial().await;
        let topics = body(1).encode_json(NEW);
        assert_eq!(broker.ask(register(&header(id), topics)).await.code, 0);
        brokers.push(broker);
    }
    for mut client in idle {
        assert_eq!(client.hear().await, None, "it made room");
    }
    let (_, metrics) = replica.http("/metrics").await;
    assert!(metrics.contains("signpost_remoting_connections_max 3"), "{metrics}");
    assert!(metrics.contains("signpost_remoting_connections 3"), "{metrics}");
}
