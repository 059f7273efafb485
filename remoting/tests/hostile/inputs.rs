//! Bad inputs: damaged copies of good ones, deeply nested ones, and generated ones.

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use signpost_testkit::nonsense::{with_bytes_changed, with_piece_repeated};
use signpost_testkit::random::Random;

use crate::decoders::{Decoder, Form};

/// How many inputs are a good one with some bytes changed.
const CHANGED: usize = 400;
/// How many inputs are generated in the decoder's form, and how many are random bytes.
const GENERATED: usize = 200;
const RANDOM: usize = 100;

/// Field names of real bodies, so that generated JSON reaches the code that reads those fields.
const NAMES: &str = "clientID clientId consumerDataSet producerDataSet groupName consumerGroup \
    subscriptionDataSet subscriptionData codeSet tagsSet topic mqSet queueId consumerIdList \
    retryQueueNums filterServerList topicConfigSerializeWrapper topicConfigTable \
    topicQueueMappingInfoMap currIdMap dataVersion attributes brokerDatas queueDatas \
    filterServerTable topicQueueMappingByBroker brokerAddrs topicList table brokerAddrTable \
    clusterAddrTable brokerMemberGroup extFields code remark counter 0 1 a T";

/// The inputs for a decoder. They are the same for the same seed.
pub(crate) fn of(decoder: &Decoder, seed: u64) -> Vec<Vec<u8>> {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let config = Config { failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, rng);
    let mut all = damaged(&decoder.good, Random(seed));
    let of_form = match decoder.form {
        Form::Json => json().boxed(),
        Form::Fields => fields(&String::from_utf8_lossy(&decoder.good)).boxed(),
        Form::Binary | Form::Zlib => {
            all.push("a||".repeat(50_000).into_bytes());
            words().boxed()
        }
    };
    let bytes = prop::collection::vec(any::<u8>(), 0..400).boxed();
    for (strategy, count) in [(of_form, GENERATED), (bytes, RANDOM)] {
        all.extend((0..count).map(|_| strategy.new_tree(&mut runner).unwrap().current()));
    }
    all.extend(["[", "{\"a\":", "[[],", "{a:["].map(|nested| nested.repeat(20_000).into_bytes()));
    all
}

/// A good input that is cut, has bytes changed or a piece repeated, or follows a wrong length.
fn damaged(good: &[u8], mut random: Random) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = (0..good.len().min(120)).map(|end| good[..end].to_vec()).collect();
    let byte = |random: &mut Random| {
        let any = random.below(256) as u8;
        [0, 0xFF, b'[', b'{', b'"', b'9', b',', any][random.below(8)]
    };
    all.extend((0..CHANGED).map(|_| with_bytes_changed(&mut random, good, 4, byte)));
    all.extend((0..20).map(|_| with_piece_repeated(&mut random, good)));
    all.push([&[0x7F, 0xFF, 0xFF, 0xFF], good].concat());
    all.push([&[0xFF; 4], good].concat());
    all
}

/// JSON with known field names. Some of it is slightly malformed.
fn json() -> impl Strategy<Value = Vec<u8>> {
    let name = prop::sample::select(NAMES.split(' ').collect::<Vec<_>>());
    let odd = ["null", "true", "1e300", "\"\\u0000\"", "\"\\ud800\"", "{}", "[]", "-", "nul", "1."];
    let leaf = prop_oneof![
        any::<i64>().prop_map(|number| number.to_string()),
        "[a-z0-9:.]{0,12}".prop_map(|text| format!("\"{text}\"")),
        "\\PC{0,8}".prop_map(|text| serde_json::Value::from(text).to_string()),
        prop::sample::select(odd.to_vec()).prop_map(str::to_owned),
    ];
    let value = leaf.prop_recursive(6, 120, 8, move |inner| {
        let key = prop_oneof![
            4 => name.clone().prop_map(|name| format!("\"{name}\"")),
            1 => name.clone().prop_map(str::to_owned),
        ];
        let member = (key, inner.clone()).prop_map(|(key, value)| format!("{key}:{value}"));
        let object = prop::collection::vec(member, 0..8);
        prop_oneof![
            3 => object.prop_map(|members| format!("{{{}}}", members.join(","))),
            1 => prop::collection::vec(inner, 0..8).prop_map(|all| format!("[{}]", all.join(","))),
        ]
    });
    value.prop_map(String::into_bytes)
}

/// The fields of a good header with other values, some left out, some twice.
fn fields(good: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let names: Vec<String> =
        good.lines().filter_map(|line| Some(line.split_once('=')?.0.to_owned())).collect();
    let value = prop_oneof![
        any::<i64>().prop_map(|number| number.to_string()),
        Just("99999999999999999999999".to_owned()),
        Just("-1".to_owned()),
        Just(String::new()),
        Just("1.5".to_owned()),
        "\\PC{0,20}",
        Just("x".repeat(10_000)),
    ];
    let line =
        (prop::sample::select(names), value).prop_map(|(name, value)| format!("{name}={value}\n"));
    prop::collection::vec(line, 0..16).prop_map(|lines| lines.concat().into_bytes())
}

/// Big-endian words and short texts, as layouts of lengths and bytes have them.
fn words() -> impl Strategy<Value = Vec<u8>> {
    let word = prop_oneof![
        any::<i32>().prop_map(|word| word.to_be_bytes().to_vec()),
        (0_u32..300).prop_map(|word| word.to_be_bytes().to_vec()),
        (0_u16..100).prop_map(|word| word.to_be_bytes().to_vec()),
        Just(0xDAA3_20A7_u32.to_be_bytes().to_vec()),
        Just(0xDAA3_20AB_u32.to_be_bytes().to_vec()),
        Just(vec![0x78, 0x9C]),
        "[a-z]{0,9}".prop_map(String::into_bytes),
        prop::collection::vec(any::<u8>(), 0..100),
    ];
    prop::collection::vec(word, 0..40).prop_map(|words| words.concat())
}
