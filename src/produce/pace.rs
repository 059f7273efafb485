//! [`Pace`]: when `--rate` allows each message to be sent.

use std::time::Duration;

use tokio::time::Instant;

/// A sender that has fallen behind, for example while its input was silent, catches up by at most this time.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

pub(super) struct Pace {
    /// The time between two messages.
    spacing: Duration,
    /// When the next message is due.
    next: Instant,
}

impl Pace {
    pub(super) fn new(messages_a_second: u32) -> Self {
        Self { spacing: Duration::from_secs(1) / messages_a_second, next: Instant::now() }
    }

    /// How many messages are due now. It is at least 1.
    pub(super) fn due(&self) -> u64 {
        let behind = self.next.elapsed().min(CATCH_UP_MAX);
        u64::try_from(behind.as_nanos() / self.spacing.as_nanos().max(1) + 1).unwrap_or(u64::MAX)
    }

    /// Counts messages that go together, and returns when they may be sent.
    pub(super) fn take(&mut self, messages: usize) -> Instant {
        let due = self.next + self.next.elapsed().saturating_sub(CATCH_UP_MAX);
        self.next = due + self.spacing.mul_f64(messages as f64);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_pause_allows_only_a_short_burst() {
        let (mut pace, start) = (Pace::new(10), Instant::now());
        assert_eq!((pace.due(), pace.take(2)), (1, start));
        assert_eq!(pace.take(1), start + Duration::from_millis(200));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(pace.due(), 6);
        assert_eq!((0..40).filter(|_| pace.take(1) <= Instant::now()).count(), 6);
    }
}
