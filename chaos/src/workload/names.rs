//! The names that a run uses. They begin with a prefix of the run's own, so that a run against a
//! cluster in use touches nothing of anybody else's.
//!
//! Topics and keys come in periods of a few seconds: the search for a linearization judges each
//! topic and key by itself, and takes short histories only.

use std::fmt::Display;
use std::time::Duration;

use signpost_namesrv::routes::command::BrokerKey;

use super::mix::SharedNames;

/// Topics and keys of one period: few, so that the clients conflict.
const TOPICS: usize = 5;
const KEYS: usize = 3;
/// How long the clients use the same ones.
const PERIOD: Duration = Duration::from_secs(3);

/// What the names of a run begin with that has a cluster of its own.
pub(crate) const OWN_PREFIX: &str = "chaos";

/// The names of a run.
#[derive(Debug, Clone)]
pub struct Names {
    /// What those of brokers and topics begin with.
    pub prefix: String,
    /// The RocketMQ cluster of all brokers that exist in the name service alone.
    pub cluster: String,
    /// The namespace of all keys.
    pub namespace: String,
}

impl Names {
    /// Names that all begin with this prefix.
    pub(crate) fn new(prefix: &str) -> Names {
        let (cluster, namespace) = (format!("{prefix}-cluster"), format!("{prefix}-kv"));
        Names { prefix: prefix.to_owned(), cluster, namespace }
    }

    pub(crate) fn broker(&self, name: impl Display) -> BrokerKey {
        BrokerKey { cluster: self.cluster.clone(), name: format!("{}-{name}", self.prefix), id: 0 }
    }

    /// The topics and keys that clients use at this moment of the run.
    pub(crate) fn shared(&self, moment: Duration) -> SharedNames {
        let period = moment.as_secs() / PERIOD.as_secs();
        let topics = (0..TOPICS).map(|topic| format!("{}-topic-{period}-{topic}", self.prefix));
        let keys = (0..KEYS).map(|key| format!("key-{period}-{key}"));
        SharedNames { topics: topics.collect(), keys: keys.collect() }
    }

    /// Where the producers send.
    pub(crate) fn sent_topic(&self) -> String {
        format!("{}-messages", self.prefix)
    }
}
