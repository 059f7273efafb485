//! Statistics for tools: offsets of queues (202), progress of groups (208, 317), their offsets after a reset
//! (222) and at their members (223), and throughput (315).
//!
//! The tools expect maps whose keys are objects, `{{"brokerName":…}:{…}}`, as fastjson writes them. No JSON
//! serializer does that, so these bodies are put together from parts.
//! Source: RocketMQ `TopicStatsTable`, `ConsumeStats`, `ConsumeStatsList`, `ResetOffsetBody`,
//! `GetConsumerStatusBody`, `BrokerStatsData`.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::QueueRef;
use super::declare::to_json;
use super::json::{self, object_of, of_members};

/// A queue, as `mqadmin topicStatus` shows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueOffsets {
    /// When its last message was stored, in ms since 1970, or 0 without messages.
    pub last_update_timestamp: i64,
    /// The offset that the next message will have.
    pub max_offset: i64,
    /// The oldest offset that can be read.
    pub min_offset: i64,
}

/// A group in a queue, as `mqadmin consumerProgress` shows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The offset that the next message will have.
    pub broker_offset: i64,
    /// The next offset that the group will consume.
    pub consumer_offset: i64,
    /// When the last consumed message was stored, in ms since 1970, or 0 if that is unknown.
    #[serde(default)]
    pub last_timestamp: i64,
    /// The next offset that the group has not pulled yet. Brokers before 5.x leave it out.
    #[serde(default)]
    pub pull_offset: i64,
}

/// Throughput in one period of time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Throughput {
    /// The average of one request.
    pub avgpt: f64,
    /// The total.
    pub sum: u64,
    /// The average of one second.
    pub tps: f64,
}

/// The answer to `VIEW_BROKER_STATS_DATA` (315): recent throughput.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecentThroughput {
    /// In the last 24 hours.
    pub stats_day: Throughput,
    /// In the last hour.
    pub stats_hour: Throughput,
    /// In the last minute.
    pub stats_minute: Throughput,
}

to_json!(RecentThroughput);

/// A group's progress in the queues of a topic.
#[derive(Debug, Clone, Default)]
pub struct GroupProgress {
    /// The group's recent rate of pulled messages per second.
    pub consume_tps: f64,
    /// By queue.
    pub queues: BTreeMap<QueueRef, Progress>,
}

impl GroupProgress {
    /// The answer to `GET_CONSUME_STATS` (208).
    pub fn to_json(&self) -> Vec<u8> {
        let tps = json::standard(&self.consume_tps);
        object_of([("consumeTps", tps), ("offsetTable", by_queue(&self.queues))])
    }
}

/// The answer to `GET_TOPIC_STATS_INFO` (202): the queues of a topic, and its recent rate of new messages per second.
pub fn topic_stats_and_rate(queues: &BTreeMap<QueueRef, QueueOffsets>, put_tps: f64) -> Vec<u8> {
    object_of([("offsetTable", by_queue(queues)), ("topicPutTps", json::standard(&put_tps))])
}

/// The answer to `GET_BROKER_CONSUME_STATS` (317): the progress of each group in each of its topics.
pub fn broker_consume_stats(
    broker_addr: &str,
    groups: &BTreeMap<String, Vec<GroupProgress>>,
) -> Vec<u8> {
    // Clients may store any offset, so the sums could overflow.
    let unconsumed_before = |end: fn(&Progress) -> i64| {
        let queues = groups.values().flatten().flat_map(|group| group.queues.values());
        queues.map(|one| end(one).saturating_sub(one.consumer_offset)).fold(0, i64::saturating_add)
    };
    let list = |entries: Vec<Vec<u8>>| [b"[", &*entries.join(&b','), b"]"].concat();
    let groups = groups.iter().map(|(group, topics)| {
        object_of([(&**group, list(topics.iter().map(GroupProgress::to_json).collect()))])
    });
    object_of([
        ("brokerAddr", json::standard(broker_addr)),
        ("consumeStatsList", list(groups.collect())),
        ("totalDiff", json::standard(&unconsumed_before(|one| one.broker_offset))),
        ("totalInflightDiff", json::standard(&unconsumed_before(|one| one.pull_offset))),
    ])
}

/// The answer to `INVOKE_BROKER_TO_RESET_OFFSET` (222): the offsets from which a group continues.
pub fn reset_offsets(queues: &BTreeMap<QueueRef, i64>) -> Vec<u8> {
    object_of([("offsetTable", by_queue(queues))])
}

/// The answer to `INVOKE_BROKER_TO_GET_CONSUMER_STATUS` (223): the offsets that each group member reported, by client id.
pub fn members_offsets(members: &BTreeMap<String, Vec<u8>>) -> Vec<u8> {
    let tables = members.iter().filter_map(|(id, body)| Some((&**id, queue_table(body)?)));
    object_of([("consumerTable", object_of(tables)), ("messageQueueTable", b"{}".to_vec())])
}

/// Finds the object under `messageQueueTable`, as the client has written it.
fn queue_table(body: &[u8]) -> Option<&[u8]> {
    const NAME: &[u8] = b"\"messageQueueTable\":";
    let at = body.windows(NAME.len()).position(|part| part == NAME)? + NAME.len();
    let mut depth = 0_usize;
    for (length, byte) in outside_strings(&body[at..]) {
        match (byte, depth) {
            (b'{', _) => depth += 1,
            (_, 0) => return None,
            (b'}', 1) => return Some(&body[at..=at + length]),
            (b'}', _) => depth -= 1,
            _ => {}
        }
    }
    None
}

/// The part that the statistics of a group and a reset have in common. [`from_body`] reads it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OffsetTable<V> {
    /// Each queue with its value.
    pub offset_table: Vec<(QueueRef, V)>,
}

/// Reads a body with [`OffsetTable`]s. It first rewrites each table from `{key:value,…}` to `[[key,value],…]`.
pub fn from_body<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    // `depth` counts the open braces within a table, including the table's own. It is 0 outside of tables.
    let (mut json, mut copied, mut depth) = (Vec::with_capacity(body.len()), 0, 0_usize);
    for (at, byte) in outside_strings(body).filter(|(_, byte)| b"{}:,".contains(byte)) {
        let (before, after) = (body[..at].trim_ascii_end(), body[at + 1..].trim_ascii_start());
        let name = before.strip_suffix(b":").unwrap_or_default().trim_ascii_end();
        let is_table = name.ends_with(b"\"offsetTable\"");
        let text;
        (text, depth) = match (byte, depth) {
            (b'{', 0) if is_table => (if after.starts_with(b"}") { "[" } else { "[[" }, 1),
            (b':', 1) => (",", 1),
            (b',', 1) if after.starts_with(b"{") => ("],[", 1),
            (b'}', 1) => (if before.ends_with(b"{") { "]" } else { "]]" }, 0),
            (b'{', 1..) => ("{", depth + 1),
            (b'}', 2..) => ("}", depth - 1),
            _ => continue,
        };
        json.extend(body[copied..at].iter().chain(text.as_bytes()));
        copied = at + 1;
    }
    json.extend(&body[copied..]);
    serde_json::from_slice(&json)
}

/// The bytes of JSON with their positions. Of a string, only the closing quote is left.
fn outside_strings(json: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let (mut in_string, mut escaped) = (false, false);
    json.iter().copied().enumerate().filter(move |&(_, byte)| {
        in_string ^= byte == b'"' && !escaped;
        escaped = in_string && !escaped && byte == b'\\';
        !in_string
    })
}

fn by_queue<V: Serialize>(queues: &BTreeMap<QueueRef, V>) -> Vec<u8> {
    of_members(queues.iter().map(|(queue, value)| (json::standard(queue), json::standard(value))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(queue_id: i32) -> QueueRef {
        QueueRef { broker_name: "broker-a".to_owned(), queue_id, topic: "TopicTest".to_owned() }
    }

    #[test]
    fn keys_are_objects() {
        let offsets = QueueOffsets { last_update_timestamp: 9, max_offset: 1, min_offset: 0 };
        let text =
            topic_stats_and_rate(&BTreeMap::from([(queue(0), offsets), (queue(3), offsets)]), 0.5);
        assert_eq!(
            String::from_utf8(text).unwrap(),
            r#"{"offsetTable":{{"brokerName":"broker-a","queueId":0,"topic":"TopicTest"}:{"lastUpdateTimestamp":9,"maxOffset":1,"minOffset":0},{"brokerName":"broker-a","queueId":3,"topic":"TopicTest"}:{"lastUpdateTimestamp":9,"maxOffset":1,"minOffset":0}},"topicPutTps":0.5}"#
        );
        let empty = String::from_utf8(GroupProgress::default().to_json()).unwrap();
        assert_eq!(empty, r#"{"consumeTps":0.0,"offsetTable":{}}"#);
        let resets = String::from_utf8(reset_offsets(&BTreeMap::from([(queue(1), 7)]))).unwrap();
        assert_eq!(
            resets,
            r#"{"offsetTable":{{"brokerName":"broker-a","queueId":1,"topic":"TopicTest"}:7}}"#
        );
    }

    #[test]
    fn a_broker_s_groups_are_listed_with_their_sums() {
        let progress =
            Progress { broker_offset: 9, consumer_offset: 2, last_timestamp: 0, pull_offset: 5 };
        let one = GroupProgress { consume_tps: 1.5, queues: [(queue(0), progress)].into() };
        let groups = [("g".to_owned(), vec![one.clone(), one]), ("h".to_owned(), vec![])];
        let text = String::from_utf8(broker_consume_stats("a:1", &groups.into())).unwrap();
        let begin = r#"{"brokerAddr":"a:1","consumeStatsList":[{"g":[{"consumeTps":1.5,"offsetTable":{{"brokerName":"broker-a","#;
        assert!(text.starts_with(begin), "{text}");
        let end = r#""pullOffset":5}}}]},{"h":[]}],"totalDiff":14,"totalInflightDiff":6}"#;
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn huge_stored_offsets_do_not_overflow_the_sums() {
        let progress = Progress { consumer_offset: i64::MAX, ..Progress::default() };
        let queues = [(QueueRef::default(), progress)].into();
        let groups = [("g".to_owned(), vec![GroupProgress { consume_tps: 0.0, queues }; 2])];
        let text = String::from_utf8(broker_consume_stats("a:1", &groups.into())).unwrap();
        assert!(text.contains(&format!(r#""totalDiff":{},"#, i64::MIN)), "{text}");
    }

    #[test]
    fn what_members_say_is_passed_on_as_they_wrote_it() {
        let said = br#"{"consumerTable":{},"messageQueueTable":{{"brokerName":"}\"","queueId":0,"topic":"T"}:5}}"#;
        let members =
            [("a", &said[..]), ("b", b"{}"), ("c", b"{\"messageQueueTable\":7}"), ("d", b"")];
        let members = members.map(|(id, said)| (id.to_owned(), said.to_vec()));
        let text = String::from_utf8(members_offsets(&members.into())).unwrap();
        assert_eq!(
            text,
            r#"{"consumerTable":{"a":{{"brokerName":"}\"","queueId":0,"topic":"T"}:5}},"messageQueueTable":{}}"#
        );
    }
}
