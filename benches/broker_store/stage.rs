//! What is measured: a broker on loopback with clients, or its store alone; and the message.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use clap::Parser as _;
use signpost_broker::store::flush::Flush;
use signpost_broker::store::{Store, StoreOptions, bare_message};
use signpost_broker::{Broker, BrokerConfig, FlushMode};
use signpost_remoting::message::{StoredMessage, properties};
use signpost_remoting::pull::PullResponse;
use signpost_remoting::send::SendHeader;
use signpost_remoting::{Client, response};
use signpost_testkit::requests::{self, send_header};

use crate::Result;
use crate::support::calls;

pub(crate) const TOPIC: &str = "Bench";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a broker in this process. No name replica listens at its `--namesrv`, so it serves the topic that this
/// function writes to its `topics.json`.
pub(crate) async fn broker(directory: &Path, flush: FlushMode) -> Result<Broker> {
    let data_dir = directory.join("broker");
    let topic = r#"{"readQueueNums":4,"writeQueueNums":4,"perm":6,"topicSysFlag":0,"order":false}"#;
    let table = format!(r#"{{"dataVersion":{{}},"topicConfigTable":{{"{TOPIC}":{topic}}}}}"#);
    std::fs::create_dir_all(&data_dir)?;
    std::fs::write(data_dir.join("topics.json"), table)?;
    let options = [
        "broker",
        "--name=broker-a",
        "--namesrv=http://127.0.0.1:9",
        "--listen=127.0.0.1:0",
        // The broker must accept sends however full this machine's disk is.
        "--disk-clean-above=1",
        "--disk-refuse-above=1",
        &format!("--data-dir={}", data_dir.display()),
    ];
    let config = BrokerConfig { flush, ..BrokerConfig::try_parse_from(options)? };
    Ok(Broker::start(config).await?)
}

/// A store with asynchronous flush, without a broker.
pub(crate) fn store(directory: &Path) -> Result<Store> {
    let flush = Flush::Async { interval: Duration::from_millis(500) };
    let options = StoreOptions { flush, max_pending_bytes: 256 << 20, ..StoreOptions::of(1) };
    Ok(Store::open(directory, options)?.0)
}

/// A message like a producer's, in the form in which it reaches the store.
pub(crate) fn message(number: u64, body: &Bytes) -> StoredMessage {
    let mut text = String::with_capacity(96);
    let id = format!("7F0000010B9C355FDD{number:014X}");
    properties::append(&mut text, properties::UNIQ_KEY, &id);
    properties::append(&mut text, properties::TAGS, "TagA");
    properties::append(&mut text, properties::CLUSTER, "DefaultCluster");
    let queue_id = (number % 4) as i32;
    StoredMessage { queue_id, properties: text, ..bare_message(TOPIC, body.clone()) }
}

/// A client on a connection of its own.
#[derive(Clone)]
pub(crate) struct Peer {
    client: Client,
    address: String,
}

impl Peer {
    pub(crate) fn several(count: usize, address: SocketAddr) -> Vec<Self> {
        (0..count).map(|_| Self::at(address)).collect()
    }

    pub(crate) fn at(address: SocketAddr) -> Self {
        Self { client: calls::client(), address: address.to_string() }
    }

    pub(crate) async fn send(&self, number: u64, queue_id: i32, body: &Bytes) -> Result<()> {
        let properties = message(number, body).properties;
        let header = SendHeader { properties, ..send_header(TOPIC, queue_id) };
        let asked = requests::send(&header, body.clone());
        let answer = self.client.invoke(&self.address, asked, TIMEOUT).await?;
        Ok(calls::success(answer).map(drop)?)
    }

    /// Pulls from the first queue, and waits for messages if there are none. Returns their bytes, and the
    /// offset of the next pull.
    pub(crate) async fn pull(&self, from: i64) -> Result<(Bytes, i64)> {
        let asked = requests::pull("CG", (TOPIC, 0), from, 32, 10_000);
        let answer = self.client.invoke(&self.address, asked, TIMEOUT).await?;
        match answer.code {
            response::SUCCESS | response::PULL_NOT_FOUND | response::PULL_RETRY_IMMEDIATELY => {
                Ok((answer.body, PullResponse::from_ext(&answer.ext)?.next_begin_offset))
            }
            code => Err(format!("a pull was answered {code}: {:?}", answer.remark).into()),
        }
    }
}
