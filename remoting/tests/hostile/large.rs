//! The most that stock brokers, clients and name servers send, in the forms that they send it in:
//! many entries, and names as short as so many distinct ones can be.

use std::ops::Range;

use signpost_remoting::body::consumers::{ConsumerIds, LockBatch};
use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat, ProducerData, Subscription};
use signpost_remoting::body::{
    BrokerData, BrokerMemberGroup, ClusterInfo, KvTable, MemberGroupAnswer, QueueData, QueueRef,
    RegisterBody, Table, TopicConfig, TopicList, TopicQueueMappingInfo, TopicRouteData, json,
};
use signpost_remoting::namesrv::RegisterBrokerHeader;

use crate::decoders::Decode;

/// One body.
pub(crate) struct Large {
    pub(crate) name: String,
    pub(crate) decode: Decode,
    pub(crate) body: Vec<u8>,
}

/// How things are named.
type Naming = fn(&str, usize) -> String;

/// As in a company's cluster.
fn usual(kind: &str, at: usize) -> String {
    format!("{kind}-of-orders-{at}")
}

/// Numbered, as in a test of load.
fn numbered(kind: &str, at: usize) -> String {
    format!("{}{at}", &kind[..1])
}

/// Three letters and digits each.
fn shortest(_kind: &str, at: usize) -> String {
    let digit = |value: usize| char::from_digit((value % 36) as u32, 36).expect("a digit");
    [at / 36 / 36, at / 36, at].map(digit).iter().collect()
}

const NAMINGS: [(&str, Naming); 3] =
    [("usual", usual), ("numbered", numbered), ("shortest", shortest)];
/// All that the shortest names can tell apart.
const TOPICS: usize = 36 * 36 * 36;
/// Groups of one client, and queues in one request for locks: as many as are allowed.
const GROUPS_MAX: usize = 1_024;
const QUEUES_MAX: usize = 16_384;
const BROKERS: usize = 10_000;

/// All of them.
pub(crate) fn all() -> Vec<Large> {
    let mut all = Vec::new();
    for (naming, name) in NAMINGS {
        for large in [registrations(name), answers(name), clients(name)].into_iter().flatten() {
            all.push(Large { name: format!("{}, {naming} names", large.name), ..large });
        }
    }
    all
}

fn large(name: &str, decode: Decode, body: Vec<u8>) -> Large {
    Large { name: name.to_owned(), decode, body }
}

fn registrations(name: Naming) -> Vec<Large> {
    let config =
        || TopicConfig { read_queue_nums: 4, write_queue_nums: 4, ..TopicConfig::default() };
    let topics = |range: Range<usize>| RegisterBody {
        topics: range.map(|at| (name("topic", at), config())).collect(),
        ..RegisterBody::default()
    };
    let mapping = |at, queues| TopicQueueMappingInfo {
        bname: name("broker", at),
        curr_id_map: (0..queues).map(|queue| (queue, queue)).collect(),
        topic: name("topic", at),
        total_queues: queues,
        ..TopicQueueMappingInfo::default()
    };
    let statics = |count, queues| RegisterBody {
        mapping_infos: (0..count).map(|at| (name("topic", at), mapping(at, queues))).collect(),
        ..topics(0..count)
    };
    let one_static = RegisterBody {
        mapping_infos: [("S".to_owned(), mapping(0, 100_000))].into(),
        ..RegisterBody::default()
    };
    let bodies = [
        ("topics", topics(0..TOPICS)),
        ("static topics of a queue", statics(TOPICS / 4, 1)),
        ("static topics of 16 queues", statics(TOPICS / 4, 16)),
        ("a static topic of 100,000 queues", one_static),
    ];
    let mut all = Vec::new();
    for (what, body) in &bodies {
        for (version, decode) in VERSIONS {
            let what = format!("registration of {what} by {version}");
            all.push(large(&what, decode, body.encode_json(version)));
            if version > 36 {
                all.push(large(&format!("{what}, zlib"), decode, body.encode_compressed(version)));
            }
        }
    }
    all
}

pub(crate) const INFLATED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Before 3.0.11, 4.9.8 and 5.5.0.
const VERSIONS: [(i32, Decode); 3] = [
    (36, |body| register(36, body)),
    (409, |body| register(409, body)),
    (513, |body| register(513, body)),
];

fn register(version: i32, body: &[u8]) -> bool {
    let header = RegisterBrokerHeader::default();
    RegisterBody::decode(&header, version, body, INFLATED_BYTES_MAX).is_ok()
}

/// What name servers answer.
fn answers(name: Naming) -> Vec<Large> {
    let address = |at: usize| format!("10.{}.{}.{}:10911", at >> 16, at >> 8 & 255, at & 255);
    let broker = |at| BrokerData {
        broker_addrs: [(0, address(at))].into(),
        broker_name: name("broker", at),
        cluster: "C".to_owned(),
        ..BrokerData::default()
    };
    let queues = |at| QueueData {
        broker_name: name("broker", at),
        perm: 6,
        read_queue_nums: 4,
        write_queue_nums: 4,
        ..QueueData::default()
    };
    let route = TopicRouteData {
        broker_datas: (0..BROKERS).map(broker).collect(),
        queue_datas: (0..BROKERS).map(queues).collect(),
        ..TopicRouteData::default()
    };
    // Each broker's name stands there three times: with three letters it would be too dense.
    let named = |at| format!("br-{}", name("broker", at));
    let of_cluster = |at| (named(at), BrokerData { broker_name: named(at), ..broker(at) });
    let clusters = ClusterInfo {
        broker_addr_table: (0..BROKERS).map(of_cluster).collect(),
        cluster_addr_table: [("C".to_owned(), (0..BROKERS).map(named).collect())].into(),
    };
    let topics = (0..TOPICS).map(|at| name("topic", at).into()).collect();
    let topics = TopicList { topic_list: topics, ..TopicList::default() };
    let order = |at| (name("topic", at).into(), format!("{}:4", name("broker", at)).into());
    let kv = KvTable { table: (0..TOPICS).map(order).collect() };
    let members = MemberGroupAnswer {
        group: BrokerMemberGroup {
            broker_addrs: (0..4_096).map(|at| (at as i64, address(at))).collect(),
            broker_name: name("broker", 0),
            cluster: "C".to_owned(),
        },
    };
    let servers = (0..BROKERS).map(|at| (address(at), vec![address(at)])).collect::<Table<_, _>>();
    let filtered = TopicRouteData { filter_server_table: servers, ..route.clone() };
    let is_route: Decode = |body| TopicRouteData::from_json(body).is_ok();
    let is_clusters: Decode = |body| ClusterInfo::from_json(body).is_ok();
    let is_group: Decode = |body| MemberGroupAnswer::from_json(body).is_ok();
    vec![
        large("route", is_route, route.to_json()),
        large("route, legacy", is_route, json::legacy(&route)),
        large("route with filter servers", is_route, json::legacy(&filtered)),
        large("clusters", is_clusters, clusters.to_json()),
        large("clusters, legacy", is_clusters, json::legacy(&clusters)),
        large("members", is_group, members.to_json()),
        large("members, legacy", is_group, json::legacy(&members)),
        large("topics", |body| TopicList::from_json(body).is_ok(), topics.to_json()),
        large("order", |body| KvTable::from_json(body).is_ok(), kv.to_json()),
    ]
}

/// What clients say, and are answered.
fn clients(name: Naming) -> Vec<Large> {
    let subscription = |at| Subscription::of_tags(&name("topic", at), "A || B || C").expect("tags");
    let consumer = |at| ConsumerData {
        consume_from_where: "CONSUME_FROM_LAST_OFFSET".to_owned(),
        consume_type: "CONSUME_PASSIVELY".to_owned(),
        group_name: name("group", at),
        message_model: "CLUSTERING".to_owned(),
        subscription_data_set: (at..at + 8).map(subscription).collect(),
        unit_mode: false,
    };
    let beat = Heartbeat {
        client_id: "10.0.0.1@7#8".to_owned(),
        consumer_data_set: (0..GROUPS_MAX).map(consumer).collect(),
        producer_data_set: (0..GROUPS_MAX)
            .map(|at| ProducerData { group_name: name("group", at) })
            .collect(),
    };
    let queue =
        |at| QueueRef { broker_name: name("broker", at), queue_id: 0, topic: name("topic", at) };
    let locks = LockBatch {
        client_id: "10.0.0.1@7#8".to_owned(),
        consumer_group: name("group", 0),
        mq_set: (0..QUEUES_MAX).map(queue).collect(),
    };
    let ids = ConsumerIds {
        consumer_id_list: (0..65_536).map(|at| format!("10.0.0.1@{at}#1")).collect(),
    };
    vec![
        large("heartbeat", |body| Heartbeat::from_json(body).is_ok(), beat.to_json()),
        large("locks", |body| LockBatch::from_json(body).is_ok(), locks.to_json()),
        large("consumer ids", |body| ConsumerIds::from_json(body).is_ok(), ids.to_json()),
    ]
}
