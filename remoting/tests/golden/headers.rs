//! The typed header of every golden request and answer.

use signpost_remoting::namesrv::*;
use signpost_remoting::response;

use crate::Capture;

const CLUSTER: &str = "DefaultCluster";

/// Reads the request of this file as a header of this type, compares, and writes it back.
macro_rules! request {
    ($file:expr, $header:ident $fields:tt) => {{
        let (ext, expected) = (Capture::load($file).request.ext, $header $fields);
        assert_eq!($header::from_ext(&ext).as_ref(), Ok(&expected), "{}", $file);
        let written = expected.to_ext();
        assert!(ext.iter().all(|(name, text)| written.get(name) == Some(text)), "{}", $file);
    }};
}

/// Like `request!`, for the answer, which must be a success.
macro_rules! answer {
    ($file:expr, $header:ident $fields:tt) => {{
        let (answer, expected) = (Capture::load($file).answer.expect($file), $header $fields);
        assert_eq!(answer.code, response::SUCCESS, "{}", $file);
        assert_eq!($header::from_ext(&answer.ext).as_ref(), Ok(&expected), "{}", $file);
        assert_eq!(expected.to_ext(), answer.ext, "{}", $file);
    }};
}

#[test]
fn kv() {
    let (namespace, key) = (|| "ORDER_TOPIC_CONFIG".to_owned(), || "Fifo".to_owned());
    let value = Some("broker-a:4".to_owned());
    answer!("101-get-kv", GetKvConfigResponseHeader { value: value.clone() });
    request!("100-put-kv", PutKvConfigHeader { namespace: namespace(), key: key(), value });
    request!("102-delete-kv", DeleteKvConfigHeader { namespace: namespace(), key: key() });
    let absent = Capture::load("101-get-kv-absent").answer.unwrap().ext;
    assert_eq!(GetKvConfigResponseHeader::from_ext(&absent).unwrap().value, None);
}

#[test]
fn registrations() {
    let four = RegisterBrokerHeader {
        broker_name: "broker-a".to_owned(),
        broker_addr: "127.0.0.1:29911".to_owned(),
        cluster_name: CLUSTER.to_owned(),
        ha_server_addr: "127.0.0.1:29912".to_owned(),
        ..RegisterBrokerHeader::default()
    };
    let read = |file| RegisterBrokerHeader::from_ext(&Capture::load(file).request.ext);
    // The checksum depends on the time in the body.
    assert_eq!(RegisterBrokerHeader { body_crc32: 0, ..read("103-broker-4.9.7").unwrap() }, four);
    let five = RegisterBrokerHeader {
        ha_server_addr: "127.0.0.1:29915".to_owned(),
        enable_acting_master: Some(false),
        ..four
    };
    for (file, body_crc32) in
        [("103-broker-5.5.0", 1_183_700_625), ("103-broker-5.5.0-compressed", 450_152_989)]
    {
        assert_eq!(read(file), Ok(RegisterBrokerHeader { body_crc32, ..five.clone() }), "{file}");
    }
    request!(
        "103-register-slave",
        RegisterBrokerHeader {
            broker_addr: "127.0.0.1:10921".to_owned(),
            ha_server_addr: "127.0.0.1:10922".to_owned(),
            broker_id: 1,
            heartbeat_timeout_ms: Some(10_000),
            enable_acting_master: Some(true),
            zone_name: Some("z1".to_owned()),
            ..five
        }
    );
    let of_master = [Some("127.0.0.1:10912".to_owned()), Some("127.0.0.1:10911".to_owned())];
    let answers = [("103-register-slave", of_master), ("103-register", [None, None])];
    for (file, [ha_server_addr, master_addr]) in answers {
        answer!(file, RegisterBrokerResponseHeader { ha_server_addr, master_addr });
    }
    assert!(read("103-register-compressed").unwrap().compressed);
}

#[test]
fn brokers() {
    for (file, address, broker_id) in [
        ("104-broker-4.9.7", "127.0.0.1:29911", 0),
        ("104-unregister", "127.0.0.1:10921", 1),
        ("322-version", "127.0.0.1:10911", 0),
    ] {
        let (broker_name, broker_addr) = ("broker-a".to_owned(), address.to_owned());
        let cluster_name = CLUSTER.to_owned();
        request!(file, BrokerIdentityHeader { broker_name, broker_addr, cluster_name, broker_id });
    }
    answer!("322-version", QueryDataVersionResponseHeader { changed: false });
    request!(
        "904-heartbeat",
        BrokerHeartbeatHeader {
            cluster_name: CLUSTER.to_owned(),
            broker_addr: "127.0.0.1:10921".to_owned(),
            broker_name: "broker-a".to_owned(),
            broker_id: Some(1),
            epoch: Some(2),
            max_offset: Some(1000),
            confirm_offset: Some(900),
            heartbeat_timeout_ms: Some(10_000),
            election_priority: Some(3),
        }
    );
    request!(
        "905-least-id",
        NotifyMinBrokerIdChangeHeader {
            min_broker_id: Some(1),
            broker_name: None,
            min_broker_addr: Some("127.0.0.1:10931".to_owned()),
            offline_broker_addr: None,
            ha_broker_addr: Some("127.0.0.1:10932".to_owned()),
        }
    );
}

#[test]
fn permissions() {
    request!("205-wipe", WritePermHeader { broker_name: "broker-a".to_owned() });
    answer!("205-wipe", WipeWritePermResponseHeader { wipe_topic_count: 5 });
    request!("327-restore", WritePermHeader { broker_name: "broker-a".to_owned() });
    answer!("327-restore", AddWritePermResponseHeader { add_topic_count: 5 });
}

#[test]
fn topics() {
    let cluster_name = Some(CLUSTER.to_owned());
    request!("216-delete-topic", DeleteTopicHeader { topic: "Made".to_owned(), cluster_name });
    request!("217-make-topic", RegisterTopicHeader { topic: "Made".to_owned() });
}
