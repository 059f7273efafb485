//! A rate limit for log lines that any client can cause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Allows one line in this many seconds. It holds the time of the last line.
#[derive(Debug, Default)]
pub struct LogLimit<const SECONDS: u64 = 1>(Mutex<Option<Instant>>);

impl<const SECONDS: u64> LogLimit<SECONDS> {
    /// Whether a line may be written now. If so, it counts as written.
    pub fn allows(&self) -> bool {
        let (mut last, now) = (self.0.lock(), Instant::now());
        let is_allowed = last.is_none_or(|last| now >= last + Duration::from_secs(SECONDS));
        if is_allowed {
            *last = Some(now);
        }
        is_allowed
    }
}
