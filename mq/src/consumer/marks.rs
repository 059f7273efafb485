//! Detects that the messages of a queue were replaced by others with the same offsets: its topic was deleted and created
//! again, or the end of its broker's log was lost in a crash or a change of master.
//!
//! Brokers do not report that. So the consumer remembers a message that it has read (a *mark*), and asks for the first
//! offset that was stored later. If that offset is not greater than the mark's, the new messages begin there.

use std::time::Duration;

use signpost_remoting::message::StoredMessage;
use tokio::time::Instant;

/// Where the order matters, messages are delivered only if the marks were checked within this time. Elsewhere it is
/// enough to check them before the progress is stored.
const TRUSTED: Duration = Duration::from_secs(1);

/// A message that the queue has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) offset: i64,
    pub(super) stored_ms: i64,
}

impl Mark {
    pub(super) fn of(record: &StoredMessage) -> Self {
        Self { offset: record.queue_offset, stored_ms: record.store_timestamp_ms }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Marks {
    /// The mark that was the latest at the last check. Messages that were read since may already belong to a new topic.
    pub(super) checked: Mark,
    pub(super) latest: Mark,
    /// The connection of the last check. A broker's connections close when its log loses its end.
    pub(super) connection: u64,
    pub(super) checked_at: Instant,
}

impl Marks {
    /// The marks after a message was read on this connection.
    pub(super) fn with(before: Option<Self>, latest: Mark, connection: u64) -> Self {
        match before {
            Some(before) => Self { latest, ..before },
            None => Self { checked: latest, latest, connection, checked_at: Instant::now() },
        }
    }

    pub(super) fn are_old(&self) -> bool {
        self.checked_at.elapsed() > TRUSTED
    }
}
