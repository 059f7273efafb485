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

#[derive(Debug, Clone)]
pub(crate) struct Names {
    pub(crate) prefix: String,
}

impl Names {
    /// The RocketMQ cluster of all brokers that exist in the name service alone.
    pub(crate) fn cluster(&self) -> String {
        format!("{}-cluster", self.prefix)
    }

    /// One of these brokers.
    pub(crate) fn broker(&self, name: impl Display) -> BrokerKey {
        BrokerKey { cluster: self.cluster(), name: format!("{}-{name}", self.prefix), id: 0 }
    }

    /// The namespace of all keys.
    pub(crate) fn namespace(&self) -> String {
        format!("{}-kv", self.prefix)
    }

    /// The period at a moment of the run.
    pub(crate) fn period(moment: Duration) -> u64 {
        moment.as_secs() / PERIOD.as_secs()
    }

    pub(crate) fn topics(&self, period: u64) -> Vec<String> {
        (0..TOPICS).map(|topic| format!("{}-topic-{period}-{topic}", self.prefix)).collect()
    }

    /// The topics and keys of a period.
    pub(crate) fn shared(&self, period: u64) -> SharedNames {
        let keys = (0..KEYS).map(|key| format!("key-{period}-{key}")).collect();
        SharedNames { topics: self.topics(period), keys }
    }

    /// Where the producers send.
    pub(crate) fn sent_topic(&self) -> String {
        format!("{}-messages", self.prefix)
    }
}
