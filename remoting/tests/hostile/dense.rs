//! Inputs whose entries have few bytes on the wire, and would take many in memory.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use itertools::iproduct;

/// For all decoders of JSON.
pub(crate) fn json() -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let lists = "consumerDataSet producerDataSet mqSet consumerIdList tagsSet \
        filterServerList brokerDatas queueDatas topicList";
    let entries =
        r#"{} "" null 7 {"topic":"T"} {"topic":1e300} {"topic":1e15,"brokerName":1e15} {0:1} []"#;
    for count in [900, 10_000] {
        for entry in entries.split(' ') {
            let many = vec![entry; count].join(",");
            for list in lists.split(' ') {
                all.push(format!(r#"{{"{list}":[{many}]}}"#));
                for inside in ["subscriptionDataSet", "codeSet", "tagsSet"] {
                    all.push(format!(r#"{{"{list}":[{{"{inside}":[{many}]}}]}}"#));
                }
            }
            for inside in ["subscriptionDataSet", "codeSet", "tagsSet"] {
                all.push(format!(r#"{{"subscriptionData":{{"{inside}":[{many}]}}}}"#));
            }
        }
        for value in ["{}", "\"\"", "null", "7", "[]", "[\"\"]", "[\"\",\"\"]", "{\"0\":\"\"}"] {
            let named: Vec<_> = (0..count).map(|n| format!(r#""{n:x}":{value}"#)).collect();
            let (many, bare) = (named.join(","), named.join(",").replace('"', ""));
            let tables = "topicConfigTable topicQueueMappingInfoMap filterServerTable \
                topicQueueMappingByBroker brokerAddrs table brokerAddrTable \
                clusterAddrTable extFields attributes currIdMap";
            for (table, many) in iproduct!(tables.split(' '), [&many, &bare]) {
                let one = format!(r#""{table}":{{{many}}}"#);
                all.push(format!("{{{one}}}"));
                all.push(format!(r#"{{"topicConfigSerializeWrapper":{{{one}}}}}"#));
                all.push(format!(r#"{{"brokerMemberGroup":{{{one}}},"brokerDatas":[{{{one}}}]}}"#));
                let inside = format!(r#""topicQueueMappingInfoMap":{{"a":{{{one}}}}}"#);
                all.push(format!(r#"{{"topicConfigSerializeWrapper":{{{inside}}}}}"#));
            }
            all.push(format!("{{{many}}}"));
        }
    }
    all.extend(escaped());
    all.into_iter().map(String::into_bytes).collect()
}

/// Long strings with escapes, which a reader unescapes in a buffer, combined with many entries and with unquoted keys.
fn escaped() -> Vec<String> {
    let mut all = Vec::new();
    for bytes in [100_000, 130_000, 400_000] {
        let text = format!("\\n{}", "x".repeat(bytes));
        let names =
            ["brokerAddr", "orderTopicConf", "brokerName", "topic", "groupName", "clientID"];
        for name in names {
            let one = format!(r#""{name}":"{text}""#);
            all.push(format!("{{{one},a:0}}"));
            all.push(format!(r#"{{"topicList":["{text}","{text}"],{one}}}"#));
            let many = vec!["\"a\""; bytes / 4].join(",");
            all.push(format!(r#"{{{one},"topicList":[{many}],"consumerIdList":[{many}],0:0}}"#));
            let mapping = format!(r#"{{{one},"currIdMap":{{0:0}}}}"#);
            all.push(format!(r#"{{"topicQueueMappingInfoMap":{{"{text}":{mapping}}}}}"#));
            all.push(format!(r#"{{"brokerMemberGroup":{{{one}}},"brokerDatas":[{{{one}}}]}}"#));
        }
        all.push(format!(r#"{{"table":{{"{text}":"{text}"}}}}"#));
        all.push(format!(r#"{{"table":{{{text}:"{text}"}}}}"#));
        // An error must not quote a string that stands in place of a list or a table.
        all.push(format!(r#"{{"table":"{0}","topicList":"{0}"}}"#, "\x7F".repeat(bytes)));
    }
    all
}

/// For compressed registrations: lists and tables of the shortest possible entries, counts that
/// exceed the entries present, and long runs of one byte.
pub(crate) fn zlib() -> Vec<Vec<u8>> {
    let word = |count: usize| (count as i32).to_be_bytes().to_vec();
    let part = |text: &[u8]| [word(text.len()), text.to_vec()].concat();
    let (version, servers, none) = (&part(b"{}")[..], &part(b"[]")[..], &word(0)[..]);
    let mut plain = Vec::new();
    for count in [900, 4_000, 7_000] {
        let lines = ["T 1 1 1 MULTI_TAG", "T 1 1 1 MULTI_TAG {\"\":0}", "", "T"];
        for line in lines {
            let named = |at: usize| part(line.replacen('T', &format!("{at:x}"), 1).as_bytes());
            let (same, named) = (part(line.as_bytes()).repeat(count), (0..count).flat_map(named));
            for (topics, said) in iproduct!([same, named.collect()], [count, count / 2, 60_000]) {
                plain.push([version, &word(said), &topics, servers, none].concat());
            }
        }
        for mapping in ["{}", "{\"topic\":\"#\"}", "{\"topic\":\"#\",\"currIdMap\":{#:0}}", "[]"] {
            let one = |at: usize| part(mapping.replace('#', &at.to_string()).as_bytes());
            let mappings: Vec<u8> = (0..count).flat_map(one).collect();
            for said in [count, 60_000] {
                plain.push([version, none, servers, &word(said), &mappings].concat());
            }
        }
        for entry in ["\"\"", "{}", "\"\\n\""] {
            let many = format!("[{}]", vec![entry; count].join(","));
            let table = &part(format!(r#"{{"currIdMap":{many},0:{many}}}"#).as_bytes())[..];
            plain.push([version, none, &part(many.as_bytes()), none].concat());
            plain.push([table, none, servers, none].concat());
            plain.push([version, none, servers, &word(1), table].concat());
        }
    }
    let misplaced = format!(r#"{{"currIdMap":{{0:"{}"}}}}"#, "\x7F".repeat(200_000));
    plain.push([version, none, servers, &word(1), &part(misplaced.as_bytes())].concat());
    plain.push([version, &word(1), &part(&vec![0xFF; 200_000]), servers, none].concat());
    plain.extend([vec![0; 200_000], vec![b'{'; 200_000], vec![0; 2_000_000], vec![0x7F; 200_000]]);
    plain.iter().map(|plain| compressed(plain)).collect()
}

fn compressed(plain: &[u8]) -> Vec<u8> {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::best());
    zlib.write_all(plain).and_then(|()| zlib.finish()).expect("into memory")
}
