//! [`Settings`]: what a consumer was told, the defaults, and their check.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use signpost_remoting::body::Subscription;

use super::Allocation;
use crate::brokers::Amount;
use crate::error::{Error, check_group};

/// RocketMQ's default for the retries of a message.
const RETRIES: u32 = 16;

/// A place in a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StartFrom {
    /// The oldest message that the broker has.
    #[default]
    First,
    /// The next message to arrive.
    Last,
    /// The first message that was stored at this time or later.
    Time(SystemTime),
}

/// What a consumer was told.
#[derive(Debug)]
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
    pub(super) retry_pause: Duration,
    pub(super) buffer: Amount,
    pub(super) commit_interval: Duration,
    pub(super) handover_timeout: Duration,
}

impl Settings {
    /// The defaults for a member of this group.
    pub(super) fn new(group: String) -> Self {
        let random = RandomState::new().build_hasher().finish();
        Self {
            group,
            client_id: format!("signpost@{}#{random:016x}", std::process::id()),
            subscriptions: BTreeMap::new(),
            start_from: StartFrom::default(),
            allocation: Allocation::default(),
            is_ordered: false,
            is_broadcast: false,
            is_pull: false,
            leaves_retries: false,
            max_retries: None,
            retry_pause: Duration::from_secs(1),
            buffer: Amount { messages: 1000, bytes: 16 << 20 },
            commit_interval: Duration::from_secs(1),
            handover_timeout: Duration::from_secs(10),
        }
    }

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

/// A time in ms since 1970.
pub(super) fn unix_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
