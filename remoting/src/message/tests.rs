//! The stored message and the batch: real records, round trips, hostile bytes.

use proptest::prelude::*;
use signpost_testkit::{assert_contains, hex};

use super::batch::BatchMessage;
use super::*;

/// A record written by a stock 4.9.8 broker.
const STOCK: &str = "000000c6 daa320a7 69c865ed 00000003 00000000 0000000000000000 0000000000000000
    00000000 000001a203c9b694 7f000001 0000e60a 000001a203c9b6d5 7f000001 00002a9f 00000000
    0000000000000000 0000000e 48656c6c6f20526f636b65744d51 09 546f70696354657374 0054
    4b455953016b65793102554e49515f4b455901374630303030303130423339354646443242323736463631434539
    343030303002434c55535445520144656661756c74436c757374657202544147530154616741";

/// The IPv6 form.
const IPV6: &str = "0000007cdaa320a758932aac0000000000000000000000000000000700000000000010000000
    00300000018bcfe5680000000000000000000000000000000001000013880000018bcfe5680100000000000000000000
    00000000000100002a9f00000000000000000000000000000002686901540006544147530141";

#[test]
fn a_stock_record_is_read_and_written_byte_for_byte() {
    let bytes = hex(STOCK).freeze();
    let message = StoredMessage::decode(&mut bytes.clone()).unwrap();
    assert_eq!(message.body, "Hello RocketMQ");
    assert_eq!((message.topic.as_str(), message.queue_id), ("TopicTest", 3));
    assert_eq!(message.born_host, "127.0.0.1:58890".parse().unwrap());
    assert_eq!(message.property(properties::TAGS), Some("TagA"));
    assert_eq!(message.property(properties::CLUSTER), Some("DefaultCluster"));
    assert_eq!(message.offset_id(), "7F00000100002A9F0000000000000000");
    let mut written = BytesMut::new();
    message.encode_into(&mut written).unwrap();
    assert_eq!((written.len(), message.encoded_bytes()), (198, 198));
    assert_eq!(written, bytes);
    written[194..196].copy_from_slice(b"\xD6\xD0");
    let gbk = StoredMessage::decode(&mut written.freeze()).unwrap();
    assert_eq!((gbk.property(properties::TAGS), gbk.encoded_bytes()), (Some("??gA"), 198));
}

#[test]
fn a_record_with_a_long_topic_is_read_and_has_its_size() {
    let (short, topic) = (hex(STOCK), "t".repeat(128));
    let (start, length) = (hex("0000013e daa320ab"), [0, 128]);
    let long = [&start, &short[8..102], &length, topic.as_bytes(), &short[112..]].concat();
    let message = StoredMessage::decode(&mut long.clone().into()).unwrap();
    assert_eq!((message.encoded_bytes(), message.topic), (long.len(), topic));
}

#[test]
fn an_ipv6_record_is_written_byte_for_byte() {
    let message = StoredMessage {
        queue_offset: 7,
        physical_offset: 4096,
        born_timestamp_ms: 1_700_000_000_000,
        born_host: "[::1]:5000".parse().unwrap(),
        store_timestamp_ms: 1_700_000_000_001,
        store_host: "[::1]:10911".parse().unwrap(),
        body: Bytes::from_static(b"hi"),
        topic: "T".to_owned(),
        properties: "TAGS\u{1}A".to_owned(),
        ..StoredMessage::default()
    };
    let mut written = BytesMut::new();
    message.encode_into(&mut written).unwrap();
    assert_eq!(written, hex(IPV6));
    let read = StoredMessage::decode(&mut written.freeze()).unwrap();
    assert_eq!(read, StoredMessage { sys_flag: 0x30, ..message });
}

#[test]
fn a_damaged_record_is_refused_and_left_where_it_is() {
    let good = hex(STOCK).freeze();
    for (at, byte, expected) in [
        (100, 0xFF, "checksum"),  // in the body
        (4, 0, "magic"),          // in the magic number
        (3, 0xC5, "properties"),  // the size, one less
        (84, 0x7F, "body"),       // the body's length
        (0, 0x80, "cannot have"), // a negative size
    ] {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        let mut bytes = Bytes::from(bytes);
        assert_contains(&StoredMessage::decode(&mut bytes).unwrap_err(), &[expected]);
        assert_eq!(bytes.len(), good.len());
    }
    for end in 0..good.len() {
        assert!(StoredMessage::decode(&mut good.slice(..end)).is_err(), "cut at {end}");
    }
}

#[test]
fn fields_too_long_for_the_layout_are_refused() {
    let good = StoredMessage::decode(&mut hex(STOCK).freeze()).unwrap();
    for message in [
        StoredMessage { topic: "t".repeat(128), ..good.clone() },
        StoredMessage { properties: "p".repeat(32_768), ..good.clone() },
    ] {
        let mut dst = BytesMut::new();
        std::assert_matches!(message.encode_into(&mut dst), Err(MessageError::TooLong { .. }));
        assert!(dst.is_empty());
    }
    let entry = BatchMessage { flag: 0, body: good.body, properties: "p".repeat(32_768) };
    std::assert_matches!(batch::encode(&[entry]), Err(MessageError::TooLong { .. }));
}

#[test]
fn the_documented_batch_is_read_and_written_byte_for_byte() {
    let bytes = hex("0000001f00000000000000000000000000000002623100075441475301410200000019
        000000000000000000000000000000036232320000")
    .freeze();
    let messages = batch::decode(bytes.clone(), 2).unwrap();
    let read: Vec<_> = messages.iter().map(|one| (&*one.body, &*one.properties)).collect();
    assert_eq!(read, [(&b"b1"[..], "TAGS\u{1}A\u{2}"), (b"b22", "")]);
    assert_eq!(batch::encode(&messages).unwrap(), bytes);
    std::assert_matches!(batch::decode(bytes, 1), Err(MessageError::TooLong { .. }));
}

#[test]
fn properties_follow_java_s_parser() {
    let text = "A\u{1}1\u{2}EMPTY\u{1}\u{2}\u{1}v\u{2}junk\u{2}A\u{1}2";
    assert_eq!(properties::iter(text).collect::<Vec<_>>(), [("A", "1"), ("A", "2")]);
    assert_eq!(properties::get(text, "A"), Some("2"));
    assert_eq!(properties::get_each(text, ["EMPTY", "A", "B"]), [None, Some("2"), None]);
    let mut text = "A\u{1}1".to_owned();
    properties::append(&mut text, "B", "2");
    assert_eq!(text, "A\u{1}1\u{2}B\u{1}2\u{2}");
    assert_eq!(properties::without(&text, "A"), "B\u{1}2\u{2}");
    assert!(
        !properties::is_legal("a\u{1}") && !properties::is_legal("") && properties::is_legal("é")
    );
}

fn host() -> impl Strategy<Value = SocketAddr> {
    any::<(IpAddr, u16)>().prop_map(SocketAddr::from)
}

prop_compose! {
    fn message()(
        ints in prop::array::uniform4(any::<i32>()), longs in prop::array::uniform5(any::<i64>()),
        hosts in (host(), host()), body in prop::collection::vec(any::<u8>(), 0..200),
        topic in "[a-zA-Z0-9_%|-]{0,127}", properties in ".{0,60}",
    ) -> StoredMessage {
        StoredMessage {
            queue_id: ints[0], flag: ints[1],
            sys_flag: sys_flag::with_hosts(ints[2], hosts.0, hosts.1),
            reconsume_times: ints[3], queue_offset: longs[0], physical_offset: longs[1],
            born_timestamp_ms: longs[2], store_timestamp_ms: longs[3],
            prepared_transaction_offset: longs[4], born_host: hosts.0, store_host: hosts.1,
            body: body.into(), topic, properties,
        }
    }
}

proptest! {
    #[test]
    fn records_round_trip(messages in prop::collection::vec(message(), 0..4)) {
        let mut written = BytesMut::new();
        for message in &messages {
            let before = written.len();
            message.encode_into(&mut written).unwrap();
            prop_assert_eq!(written.len() - before, message.encoded_bytes());
        }
        prop_assert_eq!(StoredMessage::decode_all(written.freeze()).unwrap(), messages);
    }

    #[test]
    fn batches_round_trip(entries in prop::collection::vec((any::<i32>(), prop::collection::vec(any::<u8>(), 0..60), ".{0,20}"), 0..5)) {
        let messages: Vec<_> = entries.into_iter()
            .map(|(flag, body, properties)| BatchMessage { flag, body: body.into(), properties })
            .collect();
        prop_assert_eq!(batch::decode(batch::encode(&messages).unwrap(), 5).unwrap(), messages);
    }
}
