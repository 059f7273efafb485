//! The traffic of the last minute, hour and day, by topic and by group, which dashboards and the exporter fetch
//! with VIEW_BROKER_STATS_DATA (315). Pure: time is an argument, in ms by a monotonic clock.
//! Source: RocketMQ `StatsItem`, `BrokerStatsManager`.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use signpost_remoting::body::stats::{RecentThroughput, Throughput};

/// The shortest interval between two samples of the totals.
const NOTE_EVERY_MS: u64 = 10_000;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// For the last minute, hour and day: the time between two samples, and how far the window reaches back.
const WINDOWS: [(u64, u64); 3] = [(NOTE_EVERY_MS, 60_000), (600_000, HOUR_MS), (HOUR_MS, DAY_MS)];
/// The maximum number of topics, or of pairs of topic and group, that have counters of their own.
const KEYS_MAX: usize = 10_000;
/// A longer name is not counted. It can only come from a message's property, not from a topic and a group.
const KEY_BYTES_MAX: usize = 1024;
/// The histogram's buckets: the upper bound in ms, and RocketMQ's name.
const STEPS: [(u64, &str); 13] = [
    (0, "[<=0ms]"),
    (10, "[0~10ms]"),
    (50, "[10~50ms]"),
    (100, "[50~100ms]"),
    (200, "[100~200ms]"),
    (500, "[200~500ms]"),
    (1_000, "[500ms~1s]"),
    (2_000, "[1~2s]"),
    (3_000, "[2~3s]"),
    (4_000, "[3~4s]"),
    (5_000, "[4~5s]"),
    (10_000, "[5~10s]"),
    (u64::MAX, "[10s~]"),
];

/// A sample of the counters since the start, taken at `at_ms`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    at_ms: u64,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// The number of requests. One request may carry several messages.
    pub(crate) times: u64,
}

/// The traffic counters of one topic, of one group in a topic, or of the whole broker.
#[derive(Debug)]
pub(crate) struct Counted {
    messages: AtomicU64,
    bytes: AtomicU64,
    times: AtomicU64,
    /// For each of [`WINDOWS`], past samples of the totals; never empty. The first is the newest sample that is at least
    /// as old as the window is long, or the oldest sample if none is that old.
    notes: Mutex<[VecDeque<Totals>; 3]>,
}

/// Which of the numbers is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Messages,
    Bytes,
}

impl Counted {
    pub(crate) fn new(now_ms: u64) -> Self {
        let notes = WINDOWS.map(|_| [Totals { at_ms: now_ms, ..Totals::default() }].into());
        Self { messages: 0.into(), bytes: 0.into(), times: 0.into(), notes: Mutex::new(notes) }
    }

    /// Counts one request with this many messages and bytes.
    pub(crate) fn add(&self, messages: usize, bytes: usize) {
        self.messages.fetch_add(messages as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.times.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn totals(&self) -> Totals {
        let [messages, bytes, times] =
            [&self.messages, &self.bytes, &self.times].map(|count| count.load(Ordering::Relaxed));
        Totals { at_ms: 0, messages, bytes, times }
    }

    /// Samples the totals. Returns false if there has been no traffic for a whole day.
    pub(crate) fn note(&self, now_ms: u64) -> bool {
        let now = Totals { at_ms: now_ms, ..self.totals() };
        let mut windows = self.notes.lock();
        for (notes, (every_ms, length_ms)) in windows.iter_mut().zip(WINDOWS) {
            if notes.back().is_none_or(|last| last.at_ms + every_ms <= now_ms) {
                notes.push_back(now);
            }
            while notes.get(1).is_some_and(|next| next.at_ms + length_ms <= now_ms) {
                notes.pop_front();
            }
        }
        let [.., day] = &*windows;
        day[0].times != now.times || day[0].at_ms + DAY_MS > now_ms
    }

    /// The traffic of the last minute, hour and day.
    pub(crate) fn passed(&self, unit: Unit, now_ms: u64) -> RecentThroughput {
        let now = self.totals();
        let of = |totals: Totals| match unit {
            Unit::Messages => totals.messages,
            Unit::Bytes => totals.bytes,
        };
        let [minute, hour, day] = self.notes.lock().each_ref().map(|notes| {
            let first = notes[0];
            let sum = of(now).saturating_sub(of(first));
            // A rate over a very short time would be meaningless.
            let elapsed_ms = now_ms.saturating_sub(first.at_ms).max(NOTE_EVERY_MS);
            let times = now.times.saturating_sub(first.times).max(1);
            let tps = sum as f64 * 1000.0 / elapsed_ms as f64;
            Throughput { avgpt: sum as f64 / times as f64, sum, tps }
        });
        RecentThroughput { stats_day: day, stats_hour: hour, stats_minute: minute }
    }
}

/// Counts by name. What nobody has used for a day is forgotten.
#[derive(Debug, Default)]
pub(crate) struct Statistics(RwLock<HashMap<String, Counted>>);

impl Statistics {
    /// Counts one request with this many messages and bytes under this name.
    pub(crate) fn add(&self, name: &str, messages: usize, bytes: usize, now_ms: impl Fn() -> u64) {
        let table = self.0.read();
        match table.get(name) {
            Some(counted) => return counted.add(messages, bytes),
            None if table.len() >= KEYS_MAX || name.len() > KEY_BYTES_MAX => return,
            None => drop(table),
        }
        let mut table = self.0.write();
        let counted = table.entry(name.to_owned()).or_insert_with(|| Counted::new(now_ms()));
        counted.add(messages, bytes);
    }

    /// The traffic under this name, if the name is known.
    pub(crate) fn passed(&self, name: &str, unit: Unit, now_ms: u64) -> Option<RecentThroughput> {
        self.0.read().get(name).map(|counted| counted.passed(unit, now_ms))
    }

    /// To be called every ten seconds.
    pub(crate) fn note(&self, now_ms: u64) {
        // This uses `count`, not `any`, because every entry must be sampled.
        let idle = self.0.read().values().filter(|counted| !counted.note(now_ms)).count();
        if idle > 0 {
            self.0.write().retain(|_, counted| counted.note(now_ms));
        }
    }
}

/// RocketMQ shows a broker's rates over these times.
const RATE_WINDOWS_MS: [u64; 3] = [10_000, 60_000, 600_000];

/// Past samples of `N` counters, each with its time, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Rates<const N: usize>(VecDeque<(u64, [u64; N])>);

impl<const N: usize> Rates<N> {
    /// To be called every ten seconds.
    pub(crate) fn note(&mut self, counts: [u64; N], now_ms: u64) {
        self.0.push_back((now_ms, counts));
        while self.0.get(1).is_some_and(|(at_ms, _)| at_ms + RATE_WINDOWS_MS[2] <= now_ms) {
            self.0.pop_front();
        }
    }

    /// The rates per second of each counter, for each of [`RATE_WINDOWS_MS`]. A window begins at the newest sample that is
    /// old enough, or else at time 0.
    pub(crate) fn a_second(&self, counts: [u64; N], now_ms: u64) -> [[f64; 3]; N] {
        let starts = RATE_WINDOWS_MS.map(|length_ms| {
            let start = self.0.iter().rfind(|(at_ms, _)| at_ms + length_ms <= now_ms);
            start.copied().unwrap_or((0, [0; N]))
        });
        std::array::from_fn(|counter| {
            starts.map(|(at_ms, before)| {
                let elapsed_ms = (now_ms - at_ms).max(NOTE_EVERY_MS);
                counts[counter].saturating_sub(before[counter]) as f64 * 1000.0 / elapsed_ms as f64
            })
        })
    }
}

/// A histogram of the durations since the start, and the longest one. The buckets are
/// RocketMQ's (`StoreStatsService`), which the exporter reads.
#[derive(Debug, Default)]
pub(crate) struct Times {
    counts: [AtomicU64; STEPS.len()],
    longest_ms: AtomicU64,
}

impl Times {
    pub(crate) fn add(&self, time: Duration) {
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let step = STEPS.partition_point(|(end_ms, _)| *end_ms < time_ms);
        self.counts[step].fetch_add(1, Ordering::Relaxed);
        self.longest_ms.fetch_max(time_ms, Ordering::Relaxed);
    }

    pub(crate) fn longest_ms(&self) -> u64 {
        self.longest_ms.load(Ordering::Relaxed)
    }
}

/// The histogram in RocketMQ's format.
impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut steps = STEPS.iter().zip(&self.counts);
        steps.try_for_each(|((_, name), n)| write!(f, "{name}:{} ", n.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_an_hour_and_a_day_forget_what_is_older() {
        let statistics = Statistics::default();
        let sums = |now_ms| {
            let passed = statistics.passed("T", Unit::Messages, now_ms).unwrap();
            [passed.stats_minute, passed.stats_hour, passed.stats_day].map(|passed| passed.sum)
        };
        assert_eq!(statistics.passed("T", Unit::Messages, 0), None);
        statistics.add("T", 4, 100, || 5);
        assert_eq!(sums(10), [4, 4, 4], "seen at once");
        let minute = statistics.passed("T", Unit::Messages, 10).unwrap().stats_minute;
        assert_eq!((minute.tps, minute.avgpt), (0.4, 4.0));
        let bytes = statistics.passed("T", Unit::Bytes, 10).unwrap().stats_minute;
        assert_eq!(bytes.sum, 100);
        let mut now_ms = 0;
        let mut until = |end_ms: u64| {
            while now_ms < end_ms {
                now_ms += NOTE_EVERY_MS;
                statistics.note(now_ms);
            }
            now_ms
        };
        assert_eq!(sums(until(100_000)), [0, 4, 4]);
        statistics.add("T", 1, 1, || 0);
        assert_eq!(sums(until(120_000)), [1, 5, 5]);
        assert_eq!(sums(until(2 * HOUR_MS)), [0, 0, 5]);
        until(2 * DAY_MS);
        assert_eq!(statistics.passed("T", Unit::Messages, 2 * DAY_MS), None, "idle for a day");
    }

    #[test]
    fn each_rate_has_its_own_window() {
        let mut rates = Rates::default();
        assert_eq!(rates.a_second([5], 1), [[0.5; 3]]);
        // Six a second for twenty minutes, and then none for twenty seconds.
        for second in (10..=1220).step_by(10) {
            rates.note([6 * second.min(1200)], 1000 * second);
        }
        assert_eq!(rates.a_second([7200], 1_220_000), [[0.0, 4.0, 5.8]]);
        assert_eq!(rates.0.len(), 61);
    }

    #[test]
    fn only_so_many_are_counted_apart() {
        let statistics = Statistics::default();
        statistics.add(&"x".repeat(KEY_BYTES_MAX + 1), 1, 1, || 0);
        assert!(statistics.0.read().is_empty());
        for number in 0..=KEYS_MAX {
            statistics.add(&number.to_string(), 1, 1, || 0);
        }
        assert!(statistics.passed("0", Unit::Messages, 1).is_some());
        assert!(statistics.passed(&KEYS_MAX.to_string(), Unit::Messages, 1).is_none());
    }

    #[test]
    fn each_time_is_in_its_step() {
        let times = Times::default();
        for time_ms in [0, 1, 10, 11, 10_000, 10_001, 99_999] {
            times.add(Duration::from_millis(time_ms));
        }
        let text = times.to_string();
        assert!(text.starts_with("[<=0ms]:1 [0~10ms]:2 [10~50ms]:1 [50~100ms]:0 "), "{text}");
        assert!(text.ends_with("[5~10s]:1 [10s~]:2 "), "{text}");
        assert_eq!(times.longest_ms(), 99_999);
    }
}
