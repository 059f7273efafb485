//! How long messages stay. Whole segments are removed, the oldest first, when they are old enough or the disk is full.
//! Source: RocketMQ `DefaultMessageStore.CleanCommitLogService`. Unlike there, this does not happen at a certain hour
//! of the day, and does not depend on the wall clock.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The most segments that are removed in one pass because the disk is full. Source: RocketMQ `deleteFilesBatchMax`.
pub(super) const FORCED_MAX: usize = 10;

/// When messages are removed, and when new ones are refused.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Retention {
    /// They stay for this long at least, unless the disk is full. RocketMQ: 72 h.
    pub age: Duration,
    /// If more than this share of the disk is used, the oldest messages are removed whatever their age. RocketMQ
    /// `diskSpaceCleanForciblyRatio`: 0.85.
    pub clean_above: f64,
    /// If more than this share of the disk is used, new messages are refused. RocketMQ `diskSpaceWarningLevelRatio`:
    /// 0.90.
    pub refuse_above: f64,
}

/// What a pass has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cleaned {
    /// Segments removed because all their messages were old.
    pub(crate) expired: usize,
    /// Segments removed because the disk was full.
    pub(crate) forced: usize,
    /// Whether messages are refused from now on, because the disk is full.
    pub(crate) refusing: bool,
}

/// Name of the file in the data directory that holds [`Ages`].
pub(super) const AGES_FILE: &str = "ages";

/// When each segment was first found full. None of its messages came later. The key of a segment is the log offset at
/// its end. The times come from the broker's own count of time, not from the wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ages {
    full_ms: BTreeMap<u64, i64>,
}

impl Ages {
    /// Notes all segments that are full now. Returns whether anything has changed.
    pub(super) fn note(&mut self, full: &[u64], now_ms: i64) -> bool {
        let before = self.clone();
        // If a segment was noted at a later time than now, the count of time has lost something since.
        let noted = |end: &u64| before.full_ms.get(end).map_or(now_ms, |then| now_ms.min(*then));
        self.full_ms = full.iter().map(|end| (*end, noted(end))).collect();
        *self != before
    }

    /// How many of these segments, counted from the first, were all full before that time.
    pub(super) fn expired(&self, full: &[u64], before_ms: i64) -> usize {
        let is_old = |end: &&u64| self.full_ms.get(end).is_some_and(|then| *then < before_ms);
        full.iter().take_while(is_old).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segments_from_the_front_expire_once_they_were_seen_full_for_long_enough() {
        let mut ages = Ages::default();
        assert!(ages.note(&[10, 20], 100) && !ages.note(&[10, 20], 150));
        assert!(ages.note(&[10, 20, 30], 200));
        assert_eq!(ages.expired(&[10, 20, 30], 100), 0);
        assert_eq!(ages.expired(&[10, 20, 30], 101), 2);
        assert_eq!(ages.expired(&[30, 10], 101), 0, "the first is too young");
        assert!(ages.note(&[20, 30], 250), "one has gone");
        assert_eq!(ages, Ages { full_ms: [(20, 100), (30, 200)].into() });
        // The count of time has lost some. No segment may have been noted later than now.
        assert!(ages.note(&[20, 30], 50));
        assert_eq!(ages.expired(&[20, 30], 51), 2);
        assert_eq!(ages.expired(&[20, 30], 50), 0);
    }
}
