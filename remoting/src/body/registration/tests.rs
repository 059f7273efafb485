//! Registrations: round trips, leniency, and what hostile senders may try.

use proptest::prelude::*;
use signpost_testkit::assert_contains;

use super::compressed::{inflate, zlib};
use super::*;
use crate::body::{FILTER_SERVERS_MAX, MAPPING_VERSION};

const INFLATED_BYTES_MAX: usize = 64 * 1024;
/// 4.9.8, 5.5.0 and a version before 3.0.11.
const VERSIONS: [i32; 3] = [409, 513, 36];

fn decode(version: i32, body: &[u8]) -> Result<RegisterBody, BodyError> {
    let header = RegisterBrokerHeader { body_crc32: crc32(body), ..Default::default() };
    RegisterBody::decode(&header, version, body, INFLATED_BYTES_MAX)
}

/// Asserts that a body is refused with a text that contains `said`.
#[track_caller]
fn assert_refused(version: i32, body: &[u8], said: &str) {
    assert_contains(&decode(version, body).expect_err(said), &[said]);
}

fn inflated(zlib: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    inflate(zlib, INFLATED_BYTES_MAX, &mut plain).unwrap();
    plain
}

fn part(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i32).to_be_bytes()[..], bytes].concat()
}

prop_compose! {
    fn config()(ints in any::<[i32; 4]>(), order: bool) -> TopicConfig {
        let [read_queue_nums, write_queue_nums, perm, topic_sys_flag] = ints;
        TopicConfig { read_queue_nums, write_queue_nums, perm, topic_sys_flag, order }
    }
}

prop_compose! {
    fn mapping()(
        bname in ".{0,8}", scope in ".{0,8}", topic in ".{0,8}", total_queues: i32, epoch: i64, dirty: bool,
        curr_id_map in prop::collection::vec(any::<(i32, i32)>(), 0..4).prop_map(Table::from_iter),
    ) -> TopicQueueMappingInfo {
        TopicQueueMappingInfo { bname, curr_id_map, dirty, epoch, scope, topic, total_queues }
    }
}

prop_compose! {
    fn body()(
        topics in prop::collection::btree_map("[^ ]{1,10}", config(), 0..6),
        (state_version, counter, timestamp_ms) in any::<(i64, i64, i64)>(),
        filter_servers in prop::option::of(prop::collection::vec(".{0,8}", 0..3)),
        mappings in prop::collection::vec(mapping(), 0..3),
    ) -> RegisterBody {
        let data_version = DataVersion { state_version, counter, timestamp_ms };
        let mapping_infos = mappings.into_iter().map(|info| (info.topic.clone(), info)).collect();
        RegisterBody { topics: topics.into_iter().collect(), data_version, filter_servers, mapping_infos }
    }
}

/// What is left of a body when a sender of this version sends it.
fn sent_by(version: i32, body: &RegisterBody, compressed: bool) -> RegisterBody {
    let mut sent = body.clone();
    if version < MAPPING_VERSION {
        sent.mapping_infos.clear();
        sent.data_version.state_version = 0;
    }
    if version < REGISTER_BODY_VERSION {
        sent.filter_servers = None;
    }
    if compressed {
        sent.topics.iter_mut().for_each(|(_, one)| (one.topic_sys_flag, one.order) = (0, false));
    }
    sent
}

proptest! {
    // These tests run fewer cases, because compressing is slow.
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn all_forms_round_trip(body in body()) {
        for version in VERSIONS {
            let plain = body.encode_json(version);
            prop_assert_eq!(decode(version, &plain), Ok(sent_by(version, &body, false)));
            if version >= REGISTER_BODY_VERSION {
                let compressed = body.encode_compressed(version);
                prop_assert_eq!(&compressed[..2], [0x78, 0xDA]);
                prop_assert_eq!(decode(version, &compressed), Ok(sent_by(version, &body, true)));
            }
        }
    }

    #[test]
    fn a_checksum_holds_for_its_body_only(body in body(), at: prop::sample::Index, change in 1_u8..) {
        let mut bytes = body.encode_json(513);
        // 0 would mean "not checked".
        prop_assume!(crc32(&bytes) != 0);
        let header = RegisterBrokerHeader { body_crc32: crc32(&bytes), ..Default::default() };
        prop_assert!(RegisterBody::decode(&header, 513, &bytes, 0).is_ok());
        let at = at.index(bytes.len());
        bytes[at] ^= change;
        let error = RegisterBody::decode(&header, 513, &bytes, 0).unwrap_err();
        prop_assert_eq!(error.to_string(), "crc32 not match");
    }

    #[test]
    fn a_body_that_was_cut_is_refused(body in body(), cut: prop::sample::Index) {
        for version in VERSIONS {
            let plain = body.encode_json(version);
            let cut_at = 1 + cut.index(plain.len() - 1);
            prop_assert!(decode(version, &plain[..cut_at]).is_err());
        }
        let compressed = body.encode_compressed(513);
        let cut_at = 1 + cut.index(compressed.len() - 1);
        prop_assert!(decode(513, &compressed[..cut_at]).is_err());
    }

    #[test]
    fn a_changed_layout_never_panics(
        body in body(), changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
    ) {
        let mut plain = inflated(&body.encode_compressed(513));
        for (at, byte) in changes {
            let at = at.index(plain.len());
            plain[at] = byte;
        }
        let _ = decode(513, &zlib(&plain));
    }
}

#[test]
fn no_body_is_empty_tables() {
    let empty = RegisterBody { filter_servers: Some(Vec::new()), ..RegisterBody::default() };
    assert_eq!(decode(513, b""), Ok(empty));
    // The old form says nothing of filter servers.
    assert_eq!(decode(36, b""), Ok(RegisterBody::default()));
    // The checksum of an empty body is compared too.
    let header = RegisterBrokerHeader { body_crc32: 5, ..Default::default() };
    let refused = RegisterBody::decode(&header, 513, b"", 0);
    assert_eq!(refused, Err(BodyError::Crc32 { header: 5, body: 0 }));
}

#[test]
fn what_fastjson_takes_is_taken() {
    let json = br#" {"unknown":[{"a":{0:"}"}}],"filterServerList":null,"topicConfigSerializeWrapper":
        {"topicConfigTable":{"T":{"perm":"4","readQueueNums":8.0,"order":"true","topicFilterType":"OTHER",
        "writeQueueNums":null,"attributes":""},"Key":{"topicName":"Name"}},"dataVersion":null,
        "topicQueueMappingDetailMap":{"S":{"hostedQueues":{0:[{"gen":0}]}}},
        "topicQueueMappingInfoMap":{"S":{"currIdMap":{0:0,"1":"1"},"bname":"b","topic":"S"}}}}"#;
    // No stock program quotes the values in a map of integers, so that is refused.
    std::assert_matches!(decode(513, json), Err(BodyError::Json(_)));
    let json = String::from_utf8(json.to_vec()).unwrap().replace("\"1\":\"1\"", "\"1\":1");
    let read = decode(513, json.as_bytes()).unwrap();
    assert_eq!(read.filter_servers, None);
    assert_eq!(read.data_version, DataVersion::default());
    let expected =
        TopicConfig { read_queue_nums: 8, perm: 4, order: true, ..TopicConfig::default() };
    assert_eq!(read.topics["T"], expected);
    assert_eq!(read.topics["Name"], TopicConfig::default());
    assert_eq!(read.topics.len(), 2);
    assert_eq!(read.mapping_infos["S"].curr_id_map, Table::from([(0, 0), (1, 1)]));
    // A body that does not mention filter servers has an empty list of them.
    let empty = decode(513, br#"{"topicConfigSerializeWrapper":null}"#).unwrap();
    assert_eq!(empty.filter_servers, Some(Vec::new()));
}

#[test]
fn a_refusal_says_what_was_wrong() {
    let topics = |all| format!(r#"{{"topicConfigSerializeWrapper":{{"topicConfigTable":{all}}}}}"#);
    for (json, said) in [
        ("[]", "an object is expected"),
        (&topics(r#"{"T":{"perm":"six"}}"#), "\"six\" is not an integer"),
        (&topics(r#"{"T":{"perm":4294967296}}"#), "4294967296 is out of range"),
        (&topics(r#"["T"]"#), "expected an object"),
        (r#"{"filterServerList":[1]}"#, "expected a string"),
    ] {
        assert_refused(513, json.as_bytes(), said);
    }
    let servers = vec![String::new(); FILTER_SERVERS_MAX + 1];
    let many = RegisterBody { filter_servers: Some(servers), ..RegisterBody::default() };
    for body in [many.encode_json(513), many.encode_compressed(513)] {
        assert_refused(513, &body, "more than 1024 entries");
    }
    let deep = format!("{{\"a\":{}", "[".repeat(100_000));
    std::assert_matches!(decode(513, deep.as_bytes()), Err(BodyError::TooDeep { .. }));
}

#[test]
fn a_bomb_is_not_inflated() {
    let bomb = zlib(&vec![0; 2 * 1024 * 1024]);
    assert!(bomb.len() < INFLATED_BYTES_MAX);
    let limit = INFLATED_BYTES_MAX;
    assert_eq!(decode(513, &bomb), Err(BodyError::TooLarge { limit }));
    // A body exactly at the limit is accepted; one byte more is refused.
    let body = RegisterBody { filter_servers: Some(Vec::new()), ..RegisterBody::default() };
    let mut plain = inflated(&body.encode_compressed(409));
    plain.resize(limit, 0);
    assert_eq!(decode(409, &zlib(&plain)), Ok(body));
    let bytes_to_read = |version, body: &[u8]| RegisterBody::bytes_to_read(version, body, limit);
    assert_eq!(bytes_to_read(409, &zlib(&plain)), Ok(limit));
    assert_eq!(bytes_to_read(409, &bomb), Err(BodyError::TooLarge { limit }));
    assert_eq!(bytes_to_read(36, &bomb), Ok(bomb.len()), "what is not inflated counts as it came");
    assert_eq!(bytes_to_read(409, &vec![b' '; 2 * limit]), Ok(2 * limit));
    plain.push(0);
    assert_eq!(decode(409, &zlib(&plain)), Err(BodyError::TooLarge { limit }));
}

#[test]
fn lengths_and_counts_are_judged_by_what_is_there() {
    let version = part(b"{}");
    for (number, said) in [
        (i32::MAX, "2147483647 topics are said to be in 12 bytes"),
        (4, "4 topics are said to be in 12 bytes"),
        (-1, "the length of topics is -1"),
        (3, "has fewer than five parts"),
    ] {
        let plain = [&version[..], &number.to_be_bytes(), &[0; 12]].concat();
        assert_refused(513, &zlib(&plain), said);
    }
    for (plain, said) in [
        (vec![], "it ends where the length of the data version should be"),
        (vec![0, 0, 1, 0, b'{'], "the data version should have 256 bytes, and 1 are left"),
        (vec![0x80, 0, 0, 0], "the length of the data version is -2147483648"),
    ] {
        assert_refused(513, &zlib(&plain), said);
    }
    // Mappings are read when the version promises them, and only then.
    let whole = [&version[..], &[0; 4], &part(b"[]")].concat();
    assert!(decode(409, &zlib(&whole)).is_ok());
    assert_refused(413, &zlib(&whole), "the length of mappings");
}

#[test]
fn topic_lines_are_five_parts_and_what_follows() {
    let read = |line: &str| {
        let plain = [part(b"{}"), vec![0, 0, 0, 1], part(line.as_bytes()), part(b"[]"), vec![0; 4]]
            .concat();
        decode(513, &zlib(&plain)).map(|body| body.topics)
    };
    let plain =
        TopicConfig { read_queue_nums: 1, write_queue_nums: 2, perm: 6, ..Default::default() };
    for line in [
        "T 1 2 6 SINGLE_TAG",
        "T 1 2 6 MULTI_TAG ",
        "T 1 2 6 SINGLE_TAG {}",
        "T 1 2 6 SINGLE_TAG not attributes",
        r#"T 1 2 6 SINGLE_TAG {"a b":"c d"}"#,
    ] {
        assert_eq!(read(line), Ok(Table::from([("T".to_owned(), plain.clone())])), "{line}");
    }
    for line in [
        "",
        "T 1 2 6",
        "T 1 2 x SINGLE_TAG",
        "T 1 2 6 NO_TAG",
        " 1 2 6 SINGLE_TAG",
        "T 1 2 2147483648 SINGLE_TAG",
    ] {
        std::assert_matches!(read(line), Err(BodyError::Layout(_)), "{line}");
    }
}
