//! A small random generator (SplitMix64). It takes a seed, so that simulations can repeat a run.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The source of randomness for pauses, renewals and the choice of the first replica.
#[derive(Debug)]
pub(crate) struct Jitter(AtomicU64);

impl Jitter {
    /// The same seed gives the same numbers; None takes one from the operating system.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(AtomicU64::new(seed.unwrap_or_else(|| RandomState::new().build_hasher().finish())))
    }

    pub(crate) fn next(&self) -> u64 {
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        let mut z = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A uniformly distributed duration in `low..=high`.
    pub(crate) fn between(&self, low: Duration, high: Duration) -> Duration {
        let span = high.saturating_sub(low).as_nanos();
        let span = u64::try_from(span).unwrap_or(u64::MAX);
        low + Duration::from_nanos(self.next() % span.saturating_add(1))
    }

    /// A random pause between half of a limit and that limit, which doubles with each failure from `base` up to `cap`.
    pub(crate) fn backoff(&self, failures: u32, base: Duration, cap: Duration) -> Duration {
        let full = base.saturating_mul(1 << failures.min(16)).min(cap);
        self.between(full / 2, full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_repeat_and_bounds_hold() {
        let (a, b) = (Jitter::new(Some(7)), Jitter::new(Some(7)));
        let (low, high) = (Duration::from_millis(25), Duration::from_millis(33));
        for failures in 0..100 {
            let pause = a.between(low, high);
            assert_eq!(pause, b.between(low, high));
            assert!(pause >= low && pause <= high);
            let backoff = a.backoff(failures, low, high * 10);
            assert_eq!(backoff, b.backoff(failures, low, high * 10));
            assert!(backoff >= low / 2 && backoff <= high * 10);
        }
        assert_eq!(a.between(high, low), high, "an empty range is its lower end");
    }
}
