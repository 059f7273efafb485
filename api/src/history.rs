//! The last changes of the tables, and why a topic's route is as it is.

use serde::{Deserialize, Serialize};

/// The values of [`Event::kind`].
pub const EVENT_KINDS: [&str; 5] = ["broker", "topic", "kv", "access", "cluster"];

/// Who has asked for a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Author {
    /// The caller, human-readable: `credential "ops" (token:1f0c9a3e)`, `an anonymous caller`, `the operator of replica 1`.
    pub who: String,
    /// The name of the credential, if the caller has shown one.
    pub credential: Option<String>,
    /// The host that the call came from. `None` means that a replica did it by itself.
    pub host: Option<String>,
    /// For example `DELETE /v1/topics/{topic}` or `REGISTER_BROKER`.
    pub call: String,
}

/// One log entry that has changed something.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    /// Its log index.
    pub index: u64,
    /// Milliseconds since 1970, by a replica's wall clock. `None` means that it is not known.
    pub time_ms: Option<u64>,
    /// One of [`EVENT_KINDS`].
    pub kind: String,
    /// What has happened, for example `registered`, `expired` or `deleted`.
    pub action: String,
    /// A broker name, a topic, `namespace/key` or a credential. Empty: the whole cluster.
    pub subject: String,
    /// Human-readable details.
    pub detail: String,
    /// `None` means that the log does not say who has asked for it, or nobody has.
    pub by: Option<Author>,
    /// The topics whose queues have changed. A long list is truncated.
    pub topics: Vec<String>,
    /// How many topics have changed, including those that are not listed.
    pub topic_count: u64,
}

/// Answer to `GET /v1/history`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Events {
    /// The oldest first.
    pub events: Vec<Event>,
    /// Changes up to this log index are forgotten.
    pub floor: u64,
    /// The value to pass as `after` to get the following events.
    pub next: u64,
    /// Whether new log entries say who has asked for them, and when. They do once an upgrade is finished.
    pub names_callers: bool,
}

/// One reason why a route is missing, or is as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Finding {
    /// The machine-readable cause, for example `deleted`, `broker-expired` or `drained`.
    pub cause: String,
    /// The broker name that it is about.
    pub broker: Option<String>,
    /// A human-readable explanation.
    pub detail: String,
    /// The change that has caused it, if the history still has that.
    pub event: Option<Event>,
}

/// Answer to `GET /v1/explain/{topic}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Explanation {
    /// Whether the topic has a route.
    pub routed: bool,
    /// The broker names that producers send to.
    pub writable: Vec<String>,
    /// The broker names that consumers read from.
    pub readable: Vec<String>,
    /// What is unusual. Empty: nothing.
    pub findings: Vec<Finding>,
}
