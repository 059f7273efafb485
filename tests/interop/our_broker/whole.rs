//! A message as a whole: body, properties, keys, tag, flag, ids and place, byte for byte; our
//! producer to the stock consumers of both versions, and stock producers of both versions to ours.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use bytes::Bytes;
use serde_json::Value;
use signpost_producer::{
    Codec, Compression, Message, Producer, ProducerConfig, SendError, Sent, decompress,
};
use signpost_remoting::message::properties;
use signpost_testkit::random::Random;
use signpost_testkit::wait::{PATIENCE, until_within};

use super::Side;
use super::ours::Ours;
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::clients::{RECEIVED_WITHIN, Received};
use crate::support::stock::start_cluster;

/// The tag whose bodies `java/Exchange.java` writes to files.
const TAG: &str = "whole";
const FLAG: i32 = 7;
/// For each codec: its name in Java, our value for it, and its bits in the sysFlag.
const CODECS: [(&str, Codec, i32); 3] =
    [("ZLIB", Codec::Zlib, 0x301), ("LZ4", Codec::Lz4, 0x101), ("ZSTD", Codec::Zstd, 0x201)];

/// The application's own properties, with characters that separators, quoting or code pages could corrupt.
const OWN: [(&str, &str); 6] = [
    ("extra", "ä b"),
    ("emoji", "😀 世界"),
    ("white", " a\tb\r\nc "),
    ("quotes", "\"\\'<>&%="),
    ("ключ", "значение"),
    ("control", "\u{3}\u{1f}\u{7f}"),
];

/// What the stores and consumers add to a message's properties, or take away.
const OTHERS: [&str; 10] = [
    properties::WAIT,
    properties::CLUSTER,
    properties::REAL_TOPIC,
    properties::REAL_QUEUE_ID,
    properties::DELAY,
    "MIN_OFFSET",
    "MAX_OFFSET",
    "CONSUME_START_TIME",
    "MSG_REGION",
    "TRACE_ON",
];

struct Expected {
    body: Bytes,
    kind: &'static str,
    /// The sysFlag with which it is to be stored.
    sys_flag: i32,
    /// Its client's id and its place, as far as the sender was told.
    told: SendReceipt,
}

#[derive(Default)]
struct SendReceipt {
    id: Option<String>,
    /// Queue, its offset, and the id at the broker.
    place: Option<(i64, i64, String)>,
}

impl SendReceipt {
    fn by_ours(kind: &str, sent: Sent) -> Self {
        let place = (sent.queue.queue_id.into(), sent.queue_offset, sent.offset_message_id);
        // The receipt of a delayed message names the place where it waits, not its final place.
        Self { id: Some(sent.message_id), place: (kind != "delayed").then_some(place) }
    }

    fn by_stock(kind: &str, answer: &Value) -> Self {
        assert_eq!(answer["status"], "SEND_OK", "{answer}");
        let (queue, offset) = (answer["queue"].as_i64(), answer["offset"].as_i64());
        // All ids and places of a batch are told as one, joined by commas.
        let first = |name: &str| {
            let all = answer[name].as_str().expect("a text");
            let first = all.split(',').next().filter(|_| kind == "batch");
            first.unwrap_or(all).to_owned()
        };
        let place = queue.zip(offset).map(|(queue, offset)| (queue, offset, first("at")));
        Self { id: Some(first("id")), place: place.filter(|_| kind != "delayed") }
    }
}

/// All expected messages, by their keys.
type All = BTreeMap<String, Expected>;

#[tokio::test]
async fn messages_are_the_same_byte_for_byte_in_both_directions() {
    let Some(mut cluster) = start_cluster(Settings::default()).await else { return };
    let broker = Ours::start(&mut cluster).await;
    let (mut four, mut five) = Side::start_both(&cluster).await;
    ours(&cluster, &broker, &mut four, &mut five).await;
    theirs(&cluster, &broker, &mut four).await;
    theirs(&cluster, &broker, &mut five).await;
    broker.said_nothing_unexpected();
}

/// Our producer sends, both stock consumers read.
async fn ours(cluster: &Cluster, broker: &Ours, four: &mut Side, five: &mut Side) {
    const TOPIC: &str = "whole-ours";
    const GROUP: &str = "whole-readers";
    let mut expected = All::new();
    for (name, codec, flag) in CODECS {
        let compression = Some(Compression { codec, ..Compression::default() });
        let config = ProducerConfig {
            compression,
            // An attempt that is given up may be stored too.
            attempt_timeout: PATIENCE,
            send_timeout: PATIENCE,
            ..ProducerConfig::default()
        };
        let producer = Producer::start(&cluster.client(), config).expect("a producer");
        for (what, body, kind) in bodies_and_kinds() {
            let key = format!("{name}-{kind}-{what}");
            // Our producer does not compress a body that would only grow.
            let compressed = compresses(&body) && kind != "batch" && what != "noise";
            let sys_flag = if compressed { flag } else { 0 };
            let sent = send(&producer, TOPIC, kind, &key, &body).await;
            for (key, told) in sent.unwrap_or_else(|error| panic!("{key}: {error}")) {
                let body = body.clone();
                expected.insert(key, Expected { body, kind, sys_flag, told });
            }
        }
        producer.close().await;
    }
    for side in [&mut *four, &mut *five] {
        // Groups of the same name at one broker would share the messages.
        let group = side.named(GROUP);
        side.clients.listen(&group, TOPIC).await;
    }
    for side in [four, five] {
        let group = side.named(GROUP);
        let got = side.clients.received(&group, TOPIC, |got| got.len() >= expected.len()).await;
        assert_eq!(BTreeSet::from_iter(got.iter().map(Received::body)).len(), got.len(), "twice");
        for got in &got {
            let body = fs::read(got.text("file")).expect("where the body is");
            let text = got.text("properties");
            assert_eq!(["keys", "tags", "id"].map(|name| got.text(name)), keys_tag_and_id(text));
            let numbers = ["flag", "queue", "offset"].map(|name| got.said[name].as_i64());
            check(&expected, got.text("at"), numbers, text, &body, side.name);
        }
    }
    read_by_ours(cluster, broker, TOPIC, &expected).await;
}

/// The stock producer of a version sends, ours reads.
async fn theirs(cluster: &Cluster, broker: &Ours, side: &mut Side) {
    let topic = side.named("whole-theirs");
    let mut expected = All::new();
    for (name, _, flag) in CODECS {
        side.clients.order(&["codec", name]).await;
        for (what, body, kind) in bodies_and_kinds() {
            let key = format!("{name}-{kind}-{what}");
            let file = cluster.path(what);
            fs::write(&file, &body).expect("a file of the test's own");
            let (file, flags) = (file.display().to_string(), FLAG.to_string());
            let own = OWN.map(|(name, value)| [name.to_owned(), hex::encode(value)]);
            let mut order = vec!["whole", kind, &topic, &key, &file, &flags];
            order.extend(own.iter().flatten().map(String::as_str));
            side.clients.order(&order).await;
            let told = match kind {
                "oneway" => SendReceipt::default(),
                _ => SendReceipt::by_stock(kind, &side.clients.sent(&key)),
            };
            // Stock producers compress a body even if that makes it larger.
            let sys_flag = if compresses(&body) && kind != "batch" { flag } else { 0 };
            if kind == "batch" {
                let told = SendReceipt::default();
                let twin = Expected { body: body.clone(), kind, sys_flag, told };
                expected.insert(format!("{key}-twin"), twin);
            }
            expected.insert(key, Expected { body, kind, sys_flag, told });
        }
    }
    read_by_ours(cluster, broker, &topic, &expected).await;
}

/// Checks the messages as the broker has stored them, and as `signpost consume` prints them.
async fn read_by_ours(cluster: &Cluster, broker: &Ours, topic: &str, expected: &All) {
    // Delayed and one-way messages may not be stored yet.
    let stored = until_within(RECEIVED_WITHIN, "all are stored", || async {
        let mut stored = Vec::new();
        for queue in 0..4 {
            stored.extend(broker.queue(topic, queue).await);
        }
        if stored.len() == expected.len() { Ok(stored) } else { Err(stored.len()) }
    })
    .await;
    eprintln!("{topic}: {} messages", stored.len());
    for message in &stored {
        let key = message.property(properties::KEYS).expect("keys");
        assert_eq!(message.sys_flag & 0x701, expected[key].sys_flag, "{key}");
        let body = decompress(message.sys_flag, &message.body, LARGEST_BYTES).expect("whole");
        let numbers =
            [message.flag.into(), message.queue_id.into(), message.queue_offset].map(Some);
        check(expected, &message.offset_id(), numbers, &message.properties, &body, "the store");
    }
    let line = format!("consume {topic} --from earliest -o json");
    let printed = cluster.signpost(&line).await.ok();
    assert_eq!(printed.lines().count(), expected.len());
    for line in printed.lines() {
        let said: Value = serde_json::from_str(line).expect("JSON");
        let body = match said["body"].as_str() {
            Some(text) => text.as_bytes().to_vec(),
            None => signpost_testkit::hex(said["bodyHex"].as_str().expect("a body")).to_vec(),
        };
        let mut text = String::new();
        for (name, value) in said["properties"].as_object().expect("properties") {
            properties::append(&mut text, name, value.as_str().expect("a text"));
        }
        let at = said["offsetMessageId"].as_str().expect("an id");
        let numbers = ["flag", "queueId", "queueOffset"].map(|name| said[name].as_i64());
        check(expected, at, numbers, &text, &body, "signpost consume");
    }
}

fn keys_tag_and_id(text: &str) -> [&str; 3] {
    let names = [properties::KEYS, properties::TAGS, properties::UNIQ_KEY];
    names.map(|name| properties::get(text, name).unwrap_or_default())
}

/// Compares what a reader has of a message with what was sent. `at` is its id at the broker, and `text` its properties.
fn check(
    expected: &All,
    at: &str,
    [flag, queue, offset]: [Option<i64>; 3],
    text: &str,
    body: &[u8],
    reader: &str,
) {
    let [keys, tag, id] = keys_tag_and_id(text);
    let sent = expected.get(keys).unwrap_or_else(|| panic!("{reader}: nobody sent {keys:?}"));
    assert!(*body == *sent.body, "{reader}: the body of {keys}, {} bytes", body.len());
    assert_eq!((tag, flag), (TAG, Some(FLAG.into())), "{reader}: {keys}");
    let got: BTreeMap<&str, &str> = properties::iter(text).collect();
    let mut wanted = BTreeMap::from(OWN);
    wanted.extend([(properties::KEYS, keys), (properties::TAGS, tag), (properties::UNIQ_KEY, id)]);
    let known = |name: &str| OTHERS.contains(&name) || name == properties::SHARDING_KEY;
    let rest: BTreeMap<_, _> = got.iter().filter(|(name, _)| !known(name)).collect();
    assert_eq!(rest, wanted.iter().collect(), "{reader}: {keys}");
    let delay = got.get(properties::DELAY).copied();
    assert_eq!(delay, (sent.kind == "delayed").then_some("1"), "{reader}: {keys}");
    // MessageClientIDSetter: the sender's address is part of it, of 4 bytes or of 16, in hexadecimal.
    assert!([32, 56].contains(&id.len()), "{reader}: {keys}: {id:?}");
    if let Some(told) = &sent.told.id {
        assert_eq!(id, told, "{reader}: the id of {keys}");
    }
    if let Some(place) = &sent.told.place {
        let got = (queue.unwrap_or(-1), offset.unwrap_or(-1), at.to_owned());
        assert_eq!(got, *place, "{reader}: the place of {keys}");
    }
}

/// Sends a body with this kind of send. Returns the key and the receipt of each message.
async fn send(
    producer: &Producer,
    topic: &str,
    kind: &'static str,
    key: &str,
    body: &Bytes,
) -> Result<Vec<(String, SendReceipt)>, SendError> {
    let message = |key: &str| {
        let mut message = Message::new(topic, body.clone()).with_tag(TAG).with_key(key);
        message.flag = FLAG;
        OWN.iter().fold(message, |message, (name, value)| message.with_property(*name, *value))
    };
    let one = message(key);
    let sent = match kind {
        "sync" => vec![producer.send(&one).await?],
        "async" => vec![producer.send_async(&one).await?.await?],
        "oneway" => {
            producer.send_oneway(&one).await?;
            return Ok(vec![(key.to_owned(), SendReceipt::default())]);
        }
        "ordered" => vec![producer.send(&one.with_order_key(key)).await?],
        "delayed" => vec![producer.send(&one.with_delay_level(1)).await?],
        _ => producer.send_batch(&[one, message(&format!("{key}-twin"))]).await?,
    };
    let keys = [key.to_owned(), format!("{key}-twin")];
    let told = sent.into_iter().map(|sent| SendReceipt::by_ours(kind, sent));
    Ok(keys.into_iter().zip(told).collect())
}

/// The longest body that a broker takes.
const LARGEST_BYTES: usize = 4 << 20;
/// Producers compress bodies of at least this size.
const COMPRESSED_FROM_BYTES: usize = 4096;

/// The kinds of send that both our producer and the stock one have.
const KINDS: [&str; 6] = ["sync", "async", "oneway", "ordered", "delayed", "batch"];

/// Bodies that transport, storage or compression could corrupt, each with each kind of send. The largest is sent once.
fn bodies_and_kinds() -> Vec<(&'static str, Bytes, &'static str)> {
    let repeating = |bytes: usize| -> Bytes { (0..bytes).map(|n| (n / 7 % 251) as u8).collect() };
    let mut random = Random(1);
    let mut noise = |bytes: usize| -> Bytes { (0..bytes).map(|_| random.next() as u8).collect() };
    let half = LARGEST_BYTES / 2;
    let small = [
        ("zero", Bytes::from_static(&[0])),
        ("every-byte", (0..=255).collect()),
        ("unicode", Bytes::from_static("Grüße, 世界 😀\0\u{1}\u{2}\r\n\t\u{FEFF}".as_bytes())),
        ("below", repeating(COMPRESSED_FROM_BYTES - 1)),
        ("at", repeating(COMPRESSED_FROM_BYTES)),
        ("long", repeating(100 << 10)),
        ("noise", noise(50 << 10)),
    ];
    let all =
        small.into_iter().flat_map(|(what, body)| KINDS.map(|kind| (what, body.clone(), kind)));
    all.chain([("largest", [noise(half), repeating(half)].concat().into(), "sync")]).collect()
}

fn compresses(body: &[u8]) -> bool {
    body.len() >= COMPRESSED_FROM_BYTES
}
