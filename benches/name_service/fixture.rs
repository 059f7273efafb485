//! Registrations: as our HTTP API takes them and as stock brokers write them, with the same content.

use std::net::SocketAddr;

use signpost_client::types::{DataVersion, Registration, TopicConfig};
use signpost_remoting::{RemotingCommand, body};
use signpost_testkit::stock_broker::Stock;

use crate::{Result, http};

/// The RocketMQ cluster of all brokers here.
const CLUSTER: &str = "BenchCluster";
/// The protocol version of a 5.x client or broker.
pub(crate) const VERSION_5: i32 = 513;
/// Brokers of the route that is read, and topics of each.
pub(crate) const BROKERS: usize = 4;
pub(crate) const TOPICS: usize = 1000;
/// Queues of each topic, to read and to write.
pub(crate) const QUEUES: u32 = 8;

pub(crate) fn broker(n: usize) -> String {
    format!("broker-{n:03}")
}

pub(crate) fn topic(n: usize) -> String {
    format!("BenchTopic-{n:05}")
}

/// The HTTP path of the `n`th topic's route.
pub(crate) fn route_path(n: usize, consistency: &str) -> String {
    format!("/v1/routes/{}?consistency={consistency}", topic(n))
}

/// The HTTP path of the `n`th broker's registration.
pub(crate) fn path(n: usize) -> String {
    format!("/v1/brokers/{CLUSTER}/{}/0", broker(n))
}

fn address(n: usize) -> String {
    format!("10.0.{}.{}:10911", n / 250, n % 250 + 1)
}

/// The `seq`th write of the `n`th broker's process, with the first `topics` topics.
pub(crate) fn registration(n: usize, topics: usize, seq: u64, queues: u32) -> Registration {
    let config =
        TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..TopicConfig::default() };
    Registration {
        incarnation: Some(1),
        seq: Some(seq),
        address: address(n),
        data_version: Some(DataVersion { counter: 1, timestamp: 1, state_version: 0 }),
        topics: (0..topics).map(|at| (topic(at), config.clone())).collect(),
        ..Registration::default()
    }
}

/// The bytes of the whole HTTP request with which the `n`th broker registers.
pub(crate) fn put(n: usize, registration: &Registration) -> Vec<u8> {
    http::request("PUT", &path(n), &serde_json::to_vec(registration).expect("names and numbers"))
}

/// The `counter`th `REGISTER_BROKER` of a stock 5.x broker. The first has the same content as over HTTP,
/// and each further one gives the first topic one more read queue.
pub(crate) fn remoting_request(n: usize, topics: usize, counter: i32) -> RemotingCommand {
    let mut stock = Stock::new(&broker(n), &[]).at(&address(n));
    let Stock { header, body, .. } = &mut stock;
    (body.data_version.counter, body.data_version.timestamp_ms) = (counter.into(), counter.into());
    let write_queue_nums = QUEUES.cast_signed();
    for at in 0..topics {
        let read_queue_nums = write_queue_nums + if at == 0 { counter - 1 } else { 0 };
        let config = body::TopicConfig { read_queue_nums, write_queue_nums, ..Default::default() };
        body.topics.insert(topic(at), config);
    }
    let body = body.encode_json(VERSION_5);
    (header.cluster_name, header.ha_server_addr) = (CLUSTER.into(), address(n));
    header.enable_acting_master = Some(false);
    header.body_crc32 = body::registration::crc32(&body);
    Stock { version: VERSION_5, ..stock }.registration_of(body.into())
}

/// Registers the brokers of these numbers with the same topics, one after another.
pub(crate) async fn register(
    at: SocketAddr,
    brokers: impl Iterator<Item = usize>,
    topics: usize,
) -> Result<()> {
    let mut connection = http::Connection::open(at).await?;
    for n in brokers {
        connection.ask(&put(n, &registration(n, topics, 1, QUEUES))).await?;
    }
    Ok(())
}
