//! Latencies, counted in bounded memory: percentiles within 1.6 %, however many are recorded.

use std::collections::BTreeMap;
use std::time::Duration;

/// There are 2^6 buckets between one power of two and the next, and so fewer than 4,000 in all.
const STEP_BITS: u32 = 6;

/// A histogram of latencies.
#[derive(Debug, Default)]
pub(super) struct Latencies {
    /// How many there are in each bucket, by its highest value in microseconds.
    counts: BTreeMap<u64, u64>,
    pub(super) longest: Option<Duration>,
}

impl Latencies {
    pub(super) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        *self.counts.entry(end_of_bucket(micros)).or_default() += 1;
        self.longest = self.longest.max(Some(latency));
    }

    /// The latency that this share (0 to 1) of all did not exceed; None when there is none.
    pub(super) fn percentile(&self, share: f64) -> Option<Duration> {
        let rank = (self.counts.values().sum::<u64>() as f64 * share).ceil() as u64;
        let mut seen = 0;
        let (micros, _) = self.counts.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        })?;
        Some(Duration::from_micros(*micros).min(self.longest?))
    }
}

/// The highest value in the bucket of `micros`. Each value below 128 has its own bucket.
fn end_of_bucket(micros: u64) -> u64 {
    let ignored_bits = micros.max(1).ilog2().saturating_sub(STEP_BITS);
    micros | ((1 << ignored_bits) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_lies_in_a_bucket_that_is_close_above_it() {
        let values = (0..64).flat_map(|bit| [1_u64 << bit, (1 << bit) + (1 << bit) / 3]);
        for value in values.chain([0, 63, 65, 12_345, u64::MAX]) {
            let upper = end_of_bucket(value);
            assert!(upper >= value, "{value}");
            assert!((upper - value) as f64 <= value as f64 / 64.0 + 1.0, "{value} → {upper}");
        }
    }

    #[test]
    fn percentiles_are_those_of_the_values() {
        let mut latencies = Latencies::default();
        assert_eq!((latencies.percentile(0.5), latencies.longest), (None, None));
        for micros in 1..=10_000 {
            latencies.record(Duration::from_micros(micros));
        }
        for (share, exact) in [(0.0, 1.0), (0.5, 5_000.0), (0.99, 9_900.0), (1.0, 10_000.0)] {
            let found = latencies.percentile(share).expect("some").as_micros() as f64;
            assert!(f64::abs(found - exact) <= exact * 0.017, "{share}: {found}");
        }
        assert_eq!(latencies.longest, Some(Duration::from_millis(10)));
    }

    #[test]
    fn no_percentile_is_above_the_longest() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_micros(1_000_001));
        assert_eq!(latencies.percentile(0.99), Some(Duration::from_micros(1_000_001)));
    }
}
