//! What has passed over a connection of the HA port, for operators.

use std::sync::{Mutex, MutexGuard};

use crate::clock;
use crate::mutex::lock;

/// The counts of one connection.
#[derive(Debug, Default)]
pub(super) struct Traffic(Mutex<TrafficCounts>);

/// Times are those of the wall clock, in ms. 0: never.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TrafficCounts {
    pub(super) last_block_ms: i64,
    pub(super) last_report_ms: i64,
    /// The log offset after the last block.
    pub(super) next_offset: u64,
    /// The bytes in the second of the last block, and in the second before it.
    bytes: (u64, u64),
}

impl Traffic {
    pub(super) fn counts(&self) -> MutexGuard<'_, TrafficCounts> {
        lock(&self.0)
    }

    /// So many bytes of the log have passed, up to this offset. A heartbeat has none.
    pub(super) fn note_block(&self, bytes: usize, next_offset: u64) {
        self.counts().add(bytes as u64, next_offset, clock::wall_ms());
    }

    /// The slave has reported its offset.
    pub(super) fn note_report(&self) {
        self.counts().last_report_ms = clock::wall_ms();
    }
}

impl TrafficCounts {
    fn add(&mut self, bytes: u64, next_offset: u64, now_ms: i64) {
        let (this, last) = self.bytes_at(now_ms);
        (self.bytes, self.next_offset) = ((this + bytes, last), next_offset);
        self.last_block_ms = now_ms;
    }

    /// The bytes of the last whole second.
    pub(super) fn bytes_a_second(&self, now_ms: i64) -> u64 {
        self.bytes_at(now_ms).1
    }

    fn bytes_at(&self, now_ms: i64) -> (u64, u64) {
        match now_ms / 1000 - self.last_block_ms / 1000 {
            0 => self.bytes,
            1 => (0, self.bytes.0),
            _ => (0, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_whole_second() {
        let mut counts = TrafficCounts::default();
        counts.add(10, 10, 5_100);
        counts.add(20, 30, 5_900);
        assert_eq!([5_999, 6_000, 7_000].map(|ms| counts.bytes_a_second(ms)), [0, 30, 0]);
        counts.add(5, 35, 6_500);
        assert_eq!([6_600, 7_000, 1_000].map(|ms| counts.bytes_a_second(ms)), [30, 5, 0]);
    }
}
