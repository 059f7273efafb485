//! Drains: brokers to which producers send nothing for a while.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{Author, null_is_default};

/// How long a drain may last, in milliseconds: a second to thirty days.
pub const DRAIN_MS: RangeInclusive<u64> = 1_000..=30 * 24 * 3_600_000;

/// Body of `PUT /v1/drains/{broker}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PutDrain {
    /// How long it lasts from now on, in milliseconds.
    pub for_ms: u64,
    /// The reason for the drain, for other operators to read.
    pub reason: String,
    /// Drains the broker even if it has the last writable queues of a topic, or queues of an ordered or static topic.
    #[serde(default, deserialize_with = "null_is_default")]
    pub force: bool,
}

/// Answer to `PUT` and `DELETE /v1/drains/{broker}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainChanged {
    /// Log index of the change.
    pub index: u64,
    /// `false` means that there was no drain to end.
    pub changed: bool,
}

/// One drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainEntry {
    /// The broker name.
    pub broker: String,
    /// Log index at which it was asked for.
    pub index: u64,
    /// How long it will still last, in milliseconds.
    pub left_ms: u64,
    /// The reason that was given for the drain.
    pub reason: String,
    /// Who has asked for it.
    pub by: Author,
}

/// Answer to `GET /v1/drains`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainList {
    /// Sorted by broker name.
    pub drains: Vec<DrainEntry>,
}
