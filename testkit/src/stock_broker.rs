//! The requests that a stock broker sends.

use bytes::Bytes;
use signpost_remoting::body::{DataVersion, RegisterBody, TopicConfig};
use signpost_remoting::namesrv::{
    BrokerHeartbeatHeader, BrokerIdentityHeader, RegisterBrokerHeader,
};
use signpost_remoting::{RemotingCommand, request};

/// The broker of most tests: master `a` with the topics `T` and `U`.
pub fn stock() -> Stock {
    Stock::new("a", &["T", "U"])
}

/// A stock broker, as it describes itself.
#[derive(Debug, Clone)]
pub struct Stock {
    pub header: RegisterBrokerHeader,
    pub body: RegisterBody,
    pub version: i32,
}

impl Stock {
    /// A master of RocketMQ 4.9.8 with this name and these topics.
    pub fn new(name: &str, topics: &[&str]) -> Self {
        let header = RegisterBrokerHeader {
            broker_name: name.into(),
            broker_addr: format!("{name}:10911"),
            cluster_name: crate::group_broker::CLUSTER.into(),
            ha_server_addr: format!("{name}:10912"),
            ..RegisterBrokerHeader::default()
        };
        let topic = |topic: &&str| ((*topic).to_owned(), TopicConfig::default());
        let body = RegisterBody {
            topics: topics.iter().map(topic).collect(),
            data_version: DataVersion { state_version: 0, counter: 1, timestamp_ms: 1_000 },
            filter_servers: Some(Vec::new()),
            ..RegisterBody::default()
        };
        Self { header, body, version: 409 }
    }

    pub fn at(mut self, address: &str) -> Self {
        self.header.broker_addr = address.into();
        self
    }

    pub fn with_id(mut self, id: u64) -> Self {
        self.header.broker_id = id;
        self
    }

    /// Adds a topic, and so advances the data version.
    pub fn and(mut self, topic: &str) -> Self {
        self.body.topics.insert(topic.into(), TopicConfig::default());
        self.body.data_version.counter += 1;
        self.body.data_version.timestamp_ms += 1;
        self
    }

    pub fn registration(&self) -> RemotingCommand {
        self.registration_of(self.body.encode_json(self.version).into())
    }

    /// Like `registration`, but with a body that is already encoded.
    pub fn registration_of(&self, body: Bytes) -> RemotingCommand {
        let mut command = RemotingCommand::request(request::REGISTER_BROKER)
            .with_ext(self.header.to_ext())
            .with_body(body);
        command.version = self.version;
        command
    }

    pub fn unregistration(&self) -> RemotingCommand {
        let RegisterBrokerHeader { broker_name, broker_addr, cluster_name, broker_id, .. } =
            self.header.clone();
        let header = BrokerIdentityHeader { broker_name, broker_addr, cluster_name, broker_id };
        RemotingCommand::request(request::UNREGISTER_BROKER).with_ext(header.to_ext())
    }

    pub fn heartbeat(&self) -> RemotingCommand {
        let header = BrokerHeartbeatHeader {
            cluster_name: self.header.cluster_name.clone(),
            broker_addr: self.header.broker_addr.clone(),
            broker_name: self.header.broker_name.clone(),
            ..BrokerHeartbeatHeader::default()
        };
        RemotingCommand::request(request::BROKER_HEARTBEAT).with_ext(header.to_ext())
    }
}
