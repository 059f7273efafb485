//! The settings of a consumer, their defaults and their check.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_remoting::body::Subscription;
use smart_default::SmartDefault;

use super::Allocation;
use crate::brokers::{Amount, StartFrom};
use crate::error::{Error, check_group};

/// RocketMQ's default for the retries of a message.
const RETRIES: u32 = 16;

#[derive(Debug, SmartDefault)]
pub(super) struct Settings {
    pub(super) group: String,
    pub(super) client_id: String,
    /// By topic. A member that shares queues also has its group's retry topic here.
    pub(super) subscriptions: BTreeMap<String, Subscription>,
    pub(super) start_from: StartFrom,
    pub(super) allocation: Allocation,
    pub(super) is_ordered: bool,
    pub(super) is_broadcast: bool,
    /// The program chooses the queues and stores the progress.
    pub(super) is_pull: bool,
    pub(super) leaves_retries: bool,
    pub(super) max_retries: Option<u32>,
    #[default(Duration::from_secs(1))]
    pub(super) retry_pause: Duration,
    #[default(Amount { messages: 1000, bytes: 16 << 20 })]
    pub(super) buffer: Amount,
    #[default(Duration::from_secs(1))]
    pub(super) commit_interval: Duration,
    #[default(Duration::from_secs(10))]
    pub(super) handover_timeout: Duration,
}

impl Settings {
    /// Refuses settings that cannot work.
    pub(super) fn check(&self) -> Result<(), Error> {
        check_group(&self.group)?;
        let problem = if !(1..=255).contains(&self.client_id.len()) {
            "client_id: expected 1 to 255 bytes"
        } else if self.buffer.messages == 0 || self.buffer.bytes == 0 {
            "buffer: expected at least one message and one byte"
        } else if self.commit_interval.is_zero() {
            "commit_interval: expected more than zero"
        } else if matches!(self.allocation, Allocation::ConsistentHash { virtual_nodes: 0 }) {
            "allocation: without virtual nodes no member would get a queue"
        } else {
            return Ok(());
        };
        Err(Error::Invalid(problem.into()))
    }

    /// Whether a queue is read only while this member has its lock at the broker.
    pub(super) fn needs_locks(&self) -> bool {
        self.is_ordered && !self.is_broadcast
    }

    /// As in Java, an ordered consumer gives no message up unless it is told to.
    pub(super) fn max_retries(&self) -> u32 {
        self.max_retries.unwrap_or(if self.is_ordered { u32::MAX } else { RETRIES })
    }
}
