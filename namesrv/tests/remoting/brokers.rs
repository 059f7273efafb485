//! Registrations of stock brokers in every encoding (103), and queries of the data version (322). Repeats, epochs and
//! ends of registrations are tested in `src/gateway/registration/tests`.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use signpost_remoting::body::DataVersion;
use signpost_remoting::body::registration::crc32;
use signpost_remoting::{HeaderKind, RemotingCommand};
use signpost_testkit::stock_broker::{Stock, stock};

use crate::kv::put;
use crate::replica::{NEW, Replica, look_up, request, text};

/// Asks whether the data version of this broker has changed. The header is that of an unregistration.
fn query(broker: &Stock) -> RemotingCommand {
    let version = broker.body.data_version.to_json(NEW);
    RemotingCommand::request(322).with_ext(broker.unregistration().ext).with_body(version)
}

#[tokio::test]
async fn a_registration_in_every_shape() {
    for version in [37, 317, 409, 479] {
        let mut broker = Stock { version, ..stock() };
        let plain = broker.body.encode_json(version);
        let packed = broker.body.encode_compressed(version);
        let shapes = [
            (&plain, false, 0),
            (&plain, false, crc32(&plain)),
            (&packed, true, 0),
            (&packed, true, crc32(&packed)),
            (&packed, false, 0), // As 5.0.0 to 5.3.3 write it.
        ];
        for (at, (body, compressed, checksum)) in shapes.into_iter().enumerate() {
            (broker.header.compressed, broker.header.body_crc32) = (compressed, checksum);
            for header in [HeaderKind::Json, HeaderKind::Binary] {
                let replica = Replica::start().await;
                let request = broker.registration_of(body.clone().into());
                let answer = replica.ask(RemotingCommand { header, ..request }).await;
                assert_eq!(answer.code, 0, "shape {at} of {version}: {answer:?}");
                assert_eq!(replica.ask(look_up("U")).await.code, 0, "shape {at}");
            }
        }
    }
}

#[tokio::test]
async fn the_order_configuration_comes_with_the_answer_unless_switched_off() {
    for switched_on in [true, false] {
        let replica =
            Replica::start_with(|config| config.remoting.return_order_conf = switched_on).await;
        let mut peer = replica.dial().await;
        assert_eq!(peer.ask(stock().registration()).await.body.len(), 0);
        peer.ask(put("ORDER_TOPIC_CONFIG", "T", "a:4")).await;
        let answer = peer.ask(stock().registration()).await;
        let expected = if switched_on { r#"{"table":{"T":"a:4"}}"# } else { "" };
        assert_eq!((answer.code, text(&answer)), (0, expected));
    }
}

#[tokio::test]
async fn a_data_version_is_compared_and_unknown_brokers_shall_register() {
    let replica = Replica::start().await;
    let (mut peer, mut broker) = (replica.dial().await, stock());
    broker.body.data_version.timestamp_ms = 1_795_359_846_892;
    let unknown = peer.ask(query(&broker)).await;
    assert_eq!((unknown.code, unknown.ext.get("changed")), (0, Some("true")));
    assert!(unknown.body.is_empty());
    peer.ask(broker.registration()).await;
    let log = replica.log.last_index();
    let same = peer.ask(query(&broker)).await;
    assert_eq!((same.code, same.ext.get("changed")), (0, Some("false")));
    assert_eq!(text(&same), r#"{"counter":1,"timestamp":1795359846892}"#);
    let known = broker.body.data_version;
    let next = DataVersion { counter: 2, ..known };
    let moved = peer.ask(query(&broker).with_body(next.to_json(NEW))).await;
    assert_eq!(moved.ext.get("changed"), Some("true"));
    assert_eq!(DataVersion::from_json(&moved.body), Ok(known), "what is known here");
    let five = RemotingCommand { version: 479, ..query(&broker) };
    assert!(text(&peer.ask(five).await).contains("stateVersion"));
    let (elsewhere, renewed) = (broker.clone().at("b:1"), replica.service.counters().renewed);
    assert_eq!(replica.ask(query(&elsewhere)).await.ext.get("changed"), Some("true"));
    assert_eq!(replica.service.counters().renewed, renewed, "another process renews nothing");
    for unknown in [query(&elsewhere), query(&elsewhere.with_id(7))] {
        assert_eq!(peer.ask(unknown).await.ext.get("changed"), Some("true"));
    }
    assert_eq!(peer.ask(query(&broker).with_body("nonsense")).await.code, 1);
    let bodiless = peer.ask(query(&broker).with_body("")).await;
    assert_eq!((bodiless.code, bodiless.ext.get("changed")), (0, Some("true")));
    assert_eq!(peer.ask(request(322, &[("brokerName", "a")])).await.code, 1);
    assert_eq!(replica.log.last_index(), log, "a renewal is not a log entry");
    assert!(replica.service.counters().renewed > 0);
}

#[tokio::test]
async fn brokers_with_unusable_addresses_take_none_of_the_places_of_their_connection() {
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    for (id, bytes) in (0..300).zip([0, 10_000].into_iter().cycle()) {
        let mut broker = stock().with_id(id);
        broker.header.broker_addr = "x".repeat(bytes);
        let remark = peer.ask(broker.registration()).await.remark.expect("it is refused");
        assert!(remark.starts_with("brokerAddr: expected"), "{id}: {remark}");
    }
}

#[tokio::test]
async fn a_member_of_a_dledger_group_without_a_leader_is_known_and_serves_nobody() {
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    let waiting = stock().with_id(-1_i64 as u64);
    let sent = waiting.registration();
    assert_eq!(sent.ext.get("brokerId"), Some("-1"));
    for _ in 0..2 {
        assert_eq!(peer.ask(sent.clone()).await.code, 0);
    }
    assert_eq!(peer.ask(query(&waiting)).await.ext.get("changed"), Some("false"));
    let clusters = replica.ask(request(106, &[])).await;
    assert!(text(&clusters).contains(r#"{-1:"a:10911"}"#), "{}", text(&clusters));
    let members = replica.ask(request(901, &[("clusterName", "C"), ("brokerName", "a")])).await;
    assert!(text(&members).contains(r#"{-1:"a:10911"}"#), "{}", text(&members));
    assert_eq!(replica.ask(look_up("T")).await.code, 17);
    // The broker is elected leader of its group.
    assert_eq!(peer.ask(stock().and("V").registration()).await.code, 0);
    let route = replica.route("T").await;
    assert_eq!(route["brokerDatas"][0]["brokerAddrs"], serde_json::json!({"0": "a:10911"}));
    // It steps down. Its queues stay in the tables.
    assert_eq!(peer.ask(waiting.and("V").and("W").registration()).await.code, 0);
    assert_eq!(replica.ask(look_up("T")).await.code, 17);
    assert!(replica.http("/v1/explain/T").await.1.contains("no-leader"));
}

#[tokio::test]
async fn others_are_answered_while_a_registration_is_inflated() {
    let replica = Replica::start().await;
    // 64 MiB of spaces, which are no registration; this test and the replica share one thread.
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::best());
    zlib.write_all(&vec![b' '; 64 << 20]).expect("in memory");
    let bomb = zlib.finish().expect("in memory");
    assert!(bomb.len() < 100 * 1024, "{} bytes", bomb.len());
    // This thread may get no processor time during one attempt.
    for _ in 0..5 {
        let mut sender = replica.dial().await;
        sender.send(stock().registration_of(bomb.clone().into())).await;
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
    let idle = [replica.dial().await, replica.dial().await, replica.dial().await];
    let mut brokers = Vec::new();
    for id in 0..3 {
        let mut broker = replica.dial().await;
        let registration = stock().at(&format!("a-{id}:10911")).with_id(id).registration();
        assert_eq!(broker.ask(registration).await.code, 0);
        brokers.push(broker);
    }
    for mut client in idle {
        assert_eq!(client.hear().await, None, "it made room");
    }
    let (_, metrics) = replica.http("/metrics").await;
    assert!(metrics.contains("signpost_remoting_connections_max 3"), "{metrics}");
    assert!(metrics.contains("signpost_remoting_connections 3"), "{metrics}");
}
