//! Limits a kind of log line that any client can cause to one a second.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

/// Holds the time of the last line.
#[derive(Debug, Default)]
pub(crate) struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    /// Whether a line may be written now. If so, it counts as written.
    pub(crate) fn allows(&self) -> bool {
        let (mut last, now) = (lock(&self.0), Instant::now());
        let is_allowed = last.is_none_or(|last| now >= last + Duration::from_secs(1));
        if is_allowed {
            *last = Some(now);
        }
        is_allowed
    }
}
