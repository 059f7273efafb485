//! A large entry may take longer to send and to sync than the election timeout, and a follower of the first release
//! answers no heartbeat while it syncs. For that time a silence of the followers does not mean that the quorum is lost,
//! and a slow sync does not mean that the disk hangs.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::blocking::LARGE_BYTES;

/// The lowest throughput of network and disk that the timeouts allow for.
const BYTES_PER_SECOND: f64 = 4.0 * 1024.0 * 1024.0;

/// The time that any large entry gets in addition.
const MARGIN: Duration = Duration::from_millis(500);

/// The additional time that it may take to send and to sync this many bytes.
pub(crate) fn time_for(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)
}

/// The additional time for an append: eight times [`time_for`] up to 2 s, and never less than that function allows. A
/// backlog is sent in appends of 1 MiB, and if each timed out on a narrow link, the follower would never catch up.
pub(crate) fn time_for_append(bytes: usize) -> Duration {
    (time_for(bytes) * 8).min(Duration::from_secs(2)).max(time_for(bytes))
}

/// The time by which all large entries are expected to be sent and synced.
#[derive(Debug, Default)]
pub(crate) struct LargeEntries(Mutex<Option<Instant>>);

impl LargeEntries {
    /// Records that sending or syncing this many bytes begins now. Sizes below [`LARGE_BYTES`] are ignored.
    pub(crate) fn note(&self, bytes: usize) {
        if bytes >= LARGE_BYTES {
            let mut until = self.0.lock();
            *until = (*until).max(Some(Instant::now() + MARGIN + time_for(bytes)));
        }
    }

    /// Whether the sending or syncing of a large entry may still be in progress.
    pub(crate) fn are_in_flight(&self) -> bool {
        self.0.lock().is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_depends_on_the_size_and_a_smaller_entry_does_not_shorten_it() {
        let large = LargeEntries::default();
        large.note(LARGE_BYTES - 1);
        assert!(!large.are_in_flight());
        large.note(8 << 20);
        large.note(LARGE_BYTES);
        advance(Duration::from_millis(2_499)).await;
        assert!(large.are_in_flight());
        advance(Duration::from_millis(1)).await;
        assert!(!large.are_in_flight());
    }
}
