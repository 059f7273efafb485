//! The largest bodies that stock brokers, clients and name servers send, in their own formats:
//! many entries, with the shortest names that are still distinct.

use signpost_remoting::body::consumers::{ConsumerIds, LockBatch};
use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat, ProducerData, Subscription};
use signpost_remoting::body::{
    BodyError, BrokerData, BrokerMemberGroup, ClusterInfo, KvTable, MemberGroupAnswer, QueueData,
    QueueRef, RegisterBody, Table, TopicConfig, TopicList, TopicQueueMappingInfo, TopicRouteData,
    json,
};
use signpost_testkit::memory::measured;

use crate::{BESIDES_BYTES, FACTOR, MEMORY, ONE_AT_A_TIME, inflated_bytes};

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
/// The number of distinct names that `shortest` can make.
const TOPICS: usize = 36 * 36 * 36;
/// Groups of one client, and queues in one request for locks: as many as are allowed.
const GROUPS_MAX: usize = 1_024;
const QUEUES_MAX: usize = 16_384;
const BROKERS: usize = 10_000;
const INFLATED_BYTES_MAX: usize = 64 * 1024 * 1024;

#[test]
fn what_stock_peers_send_is_taken() {
    let _alone = ONE_AT_A_TIME.lock();
    for (naming, name) in NAMINGS {
        println!("With {naming} names:");
        registrations(name);
        answers(name);
        clients(name);
    }
}

/// Asserts that a body is read within the bound on memory.
fn assert_read<T>(what: &str, read: impl Fn(&[u8]) -> Result<T, BodyError>, body: &[u8]) {
    let (error, took) = measured(&MEMORY, || read(body).err());
    let received = body.len().max(inflated_bytes(body, INFLATED_BYTES_MAX));
    println!("{what}: {took} bytes for {received}");
    assert_eq!(error, None, "{what}");
    assert!(took <= FACTOR * received + BESIDES_BYTES, "{what} takes too much memory");
}

fn registrations(name: Naming) {
    let config =
        || TopicConfig { read_queue_nums: 4, write_queue_nums: 4, ..TopicConfig::default() };
    let topics = |count: usize| RegisterBody {
        topics: (0..count).map(|at| (name("topic", at), config())).collect(),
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
        ..topics(count)
    };
    let one_static = RegisterBody {
        mapping_infos: [("S".to_owned(), mapping(0, 100_000))].into(),
        ..RegisterBody::default()
    };
    let bodies = [
        ("topics", topics(TOPICS)),
        ("static topics of a queue", statics(TOPICS / 4, 1)),
        ("static topics of 16 queues", statics(TOPICS / 4, 16)),
        ("a static topic of 100,000 queues", one_static),
    ];
    let header = Default::default();
    for (what, body) in &bodies {
        // Before 3.0.11, 4.9.8 and 5.5.0.
        for version in [36, 409, 513] {
            let what = format!("registration of {what} by {version}");
            let read =
                |body: &[u8]| RegisterBody::decode(&header, version, body, INFLATED_BYTES_MAX);
            assert_read(&what, read, &body.encode_json(version));
            if version > 36 {
                assert_read(&format!("{what}, zlib"), read, &body.encode_compressed(version));
            }
        }
    }
}

/// What name servers answer.
fn answers(name: Naming) {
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
    // Each broker's name occurs three times. With names of three letters the body would exceed its allowance.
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
    assert_read("route", TopicRouteData::from_json, &route.to_json());
    assert_read("route, legacy", TopicRouteData::from_json, &json::legacy(&route));
    assert_read("route with filter servers", TopicRouteData::from_json, &json::legacy(&filtered));
    assert_read("clusters", ClusterInfo::from_json, &clusters.to_json());
    assert_read("clusters, legacy", ClusterInfo::from_json, &json::legacy(&clusters));
    assert_read("members", MemberGroupAnswer::from_json, &members.to_json());
    assert_read("members, legacy", MemberGroupAnswer::from_json, &json::legacy(&members));
    assert_read("topics", TopicList::from_json, &topics.to_json());
    assert_read("order", KvTable::from_json, &kv.to_json());
}

/// What clients say, and are answered.
fn clients(name: Naming) {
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
    assert_read("heartbeat", Heartbeat::from_json, &beat.to_json());
    assert_read("locks", LockBatch::from_json, &locks.to_json());
    assert_read("consumer ids", ConsumerIds::from_json, &ids.to_json());
}
