//! [`ProducerConfig`]: how a producer behaves.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use signpost_client::WatchOptions;
use signpost_remoting::client::ClientOptions;
use signpost_remoting::message::{DEFAULT_TOPIC, has_legal_characters};
use signpost_remoting::response;
use smart_default::SmartDefault;
use tokio::sync::Semaphore;

use crate::compression::{Compression, MAX_LEVEL};
use crate::faults::FaultAvoidance;
use crate::hooks::Hooks;

/// Longest group name that RocketMQ takes (`Validators.GROUP_MAX_LENGTH`).
const MAX_GROUP_BYTES: usize = 120;
/// RocketMQ refuses this group: it is the default name, so unrelated programs would share it.
const RESERVED_GROUP: &str = "DEFAULT_PRODUCER";
/// The broker belongs to another owner (RocketMQ `NO_BUYER_ID`).
pub(crate) const NO_BUYER_ID: i32 = 204;
/// The default retry codes: those of RocketMQ 5, and `FLOW_CONTROL`, which only says that this broker is overloaded.
const RETRY_CODES: [i32; 9] = [
    response::SYSTEM_ERROR,
    response::SYSTEM_BUSY,
    response::SERVICE_NOT_AVAILABLE,
    response::NO_PERMISSION,
    response::TOPIC_NOT_EXIST,
    NO_BUYER_ID,
    response::NOT_IN_CURRENT_UNIT,
    response::FLOW_CONTROL,
    response::GO_AWAY,
];

/// Deadlines, retries and limits of a producer. The defaults are RocketMQ's where it has some.
#[derive(Clone, SmartDefault)]
pub struct ProducerConfig {
    /// The producer group.
    #[default("SIGNPOST_PRODUCER")]
    pub group: String,
    /// How long a send may take, all attempts together (RocketMQ `sendMsgTimeout`).
    #[default(Duration::from_secs(3))]
    pub send_timeout: Duration,
    /// How long one attempt may take if another may follow (RocketMQ `sendMsgMaxTimeoutPerRequest`, which by default
    /// sets no limit). A broker that hangs costs no more than this, but one that is only slower may store the message once
    /// for each attempt. The last attempt has all the time that is left. Without [`Self::retry_unknown`] it limits only
    /// connecting.
    #[default(Duration::from_secs(1))]
    pub attempt_timeout: Duration,
    /// Attempts after the first (RocketMQ `retryTimesWhenSendFailed`). From the third retry on, each waits 10 ms.
    #[default(2)]
    pub retries: u32,
    /// This replaces [`Self::retries`] for async sends. They are not retried after a broker's error answer
    /// (RocketMQ `retryTimesWhenSendAsyncFailed`).
    #[default(2)]
    pub async_retries: u32,
    /// After these response codes another broker is tried (RocketMQ `retryResponseCodes`). After other codes
    /// every broker would answer the same.
    #[default(RETRY_CODES.into())]
    pub retry_codes: BTreeSet<i32>,
    /// Whether a message is sent to another broker, too, if the first one has stored it less safely than it should:
    /// with another status than [`SendStatus::Ok`](crate::SendStatus::Ok) (RocketMQ
    /// `retryAnotherBrokerWhenNotStoreOK`). If the topic has only one broker, that one gets the message again. A message
    /// with an order key or a selector is not sent again.
    pub retry_not_store_ok: bool,
    /// Whether there is a retry after an attempt with an unknown outcome. On: messages are delivered at least once, as
    /// with RocketMQ. Off: such a send ends as unknown, and its message is not stored twice.
    #[default(true)]
    pub retry_unknown: bool,
    /// The topic whose route stands in for topics that do not exist yet.
    #[default(DEFAULT_TOPIC.to_owned())]
    pub default_topic: String,
    /// Queues that a topic gets when it is created by its first message.
    #[default(4)]
    pub default_topic_queue_nums: u32,
    /// The size of the longest body, in bytes.
    #[default(4 << 20)]
    pub max_message_bytes: usize,
    /// Which bodies are compressed, and how. `None` means that no body is compressed. Batches never are.
    #[default(Some(Compression::default()))]
    pub compression: Option<Compression>,
    /// When slow and failing brokers are avoided for a while (RocketMQ `sendLatencyFaultEnable`). `None` means never.
    pub fault_avoidance: Option<FaultAvoidance>,
    /// Functions that are called for each message.
    pub hooks: Hooks,
    /// How many sends may be under way at once. Others wait, at most until their own deadline (RocketMQ
    /// `backPressureForAsyncSendNum`).
    #[default(1024)]
    pub max_in_flight: usize,
    /// How many bytes the bodies of these sends may have together (RocketMQ `backPressureForAsyncSendSize`).
    #[default(100 << 20)]
    pub max_in_flight_bytes: usize,
    /// How often a heartbeat goes to the masters of all topics in use.
    #[default(Duration::from_secs(30))]
    pub heartbeat_interval: Duration,
    /// How routes are kept up to date: by a long poll, with a periodic full read as a fallback.
    pub watch: WatchOptions,
    /// Connections to brokers.
    pub brokers: ClientOptions,
    /// This machine's address, for message ids.
    #[default(Ipv4Addr::LOCALHOST.into())]
    pub client_ip: IpAddr,
    /// The seed for the choice of the first queue, and for the random part of message ids. `None` means a random seed.
    pub seed: Option<u64>,
}

/// Why a producer cannot work with its configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {expected}")]
pub struct ConfigError {
    /// The field.
    pub field: &'static str,
    /// What was expected of it.
    pub expected: String,
}

impl ProducerConfig {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let wrong =
            |field, expected: &str| Err(ConfigError { field, expected: expected.to_owned() });
        if self.group.is_empty() || self.group.len() > MAX_GROUP_BYTES {
            return wrong("group", "expected 1 to 120 bytes");
        }
        if self.group == RESERVED_GROUP {
            return wrong("group", "expected a name of your own, not DEFAULT_PRODUCER");
        }
        if !has_legal_characters(&self.group) {
            return wrong("group", "expected letters, digits, and any of % | - _");
        }
        if self.send_timeout.is_zero() || self.attempt_timeout.is_zero() {
            return wrong("send_timeout, attempt_timeout", "expected a time above 0");
        }
        if self.default_topic.is_empty() || !has_legal_characters(&self.default_topic) {
            return wrong("default_topic", "expected the name of a topic, such as TBW102");
        }
        if !(1..=0xFFFF).contains(&self.default_topic_queue_nums) {
            return wrong("default_topic_queue_nums", "expected 1 to 65535");
        }
        let places = 1..=Semaphore::MAX_PERMITS.min(u32::MAX as usize);
        if !places.contains(&self.max_in_flight) {
            return wrong("max_in_flight", "expected at least 1, and less than 2^32");
        }
        if !places.contains(&self.max_in_flight_bytes) {
            return wrong("max_in_flight_bytes", "expected at least 1, and less than 4 GiB");
        }
        if self.heartbeat_interval.is_zero() {
            return wrong("heartbeat_interval", "expected a time above 0");
        }
        if self.compression.is_some_and(|compression| compression.level > MAX_LEVEL) {
            return wrong("compression", "expected a level from 0 to 9");
        }
        if let Some(problem) = self.fault_avoidance.as_ref().and_then(FaultAvoidance::problem) {
            return wrong("fault_avoidance", problem);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_rocketmq_s() {
        let config = ProducerConfig::default();
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.send_timeout, Duration::from_secs(3));
        assert_eq!((config.retries, config.async_retries), (2, 2));
        let codes = [1, 2, 14, 16, 17, 204, 205, 215, 1500];
        assert_eq!(config.retry_codes, BTreeSet::from(codes));
        assert_eq!((&*config.default_topic, config.default_topic_queue_nums), ("TBW102", 4));
        assert_eq!(config.max_message_bytes, 4 * 1024 * 1024);
        assert_eq!(config.heartbeat_interval, Duration::from_secs(30));
        let compression = config.compression.expect("it is on");
        assert_eq!((compression.level, compression.from_bytes), (5, 4096));
        assert!(config.fault_avoidance.is_none() && !config.retry_not_store_ok);
    }
}
