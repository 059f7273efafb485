//! Which brokers are avoided for a while, because they were slow or failed. The functions are pure: the time is an
//! argument.
//!
//! This is off by default, as RocketMQ's `sendLatencyFaultEnable`. The rules and the two arrays are those of 5.1.4 and
//! later: a latency is looked up in `latency_max`, and the broker is avoided for the duration at the same position in
//! `not_available`. A failure counts as a latency of ten seconds. A later attempt may lengthen that time, but never
//! shortens it. (In 4.x it replaces the time, and the durations are longer.) Source: RocketMQ `MQFaultStrategy`,
//! `LatencyFaultToleranceImpl`.

use std::collections::BTreeMap;
use std::time::Duration;

use smart_default::SmartDefault;
use tokio::time::Instant;

/// How slow and failing brokers are avoided.
#[derive(Debug, Clone, SmartDefault, PartialEq, Eq)]
pub struct FaultAvoidance {
    /// Latencies in ascending order (RocketMQ `latencyMax`).
    #[default([50, 100, 550, 1_800, 3_000, 5_000, 15_000].map(Duration::from_millis).into())]
    pub latency_max: Vec<Duration>,
    /// How long a broker is avoided when its latency has reached the entry at the same position in `latency_max` (RocketMQ
    /// `notAvailableDuration`).
    #[default([0, 0, 2_000, 5_000, 6_000, 10_000, 30_000].map(Duration::from_millis).into())]
    pub not_available: Vec<Duration>,
    /// The latency that a failed attempt stands for.
    #[default(Duration::from_secs(10))]
    pub failure_latency: Duration,
    /// Probes brokers that failed. If all brokers are avoided, one that can be reached is then preferred. `None` means that
    /// there are no probes, and that a transport error does not mark a broker as unreachable.
    pub detector: Option<Detector>,
}

/// How brokers that failed are probed (RocketMQ `startDetectorEnable`).
#[derive(Debug, Clone, Copy, SmartDefault, PartialEq, Eq)]
pub struct Detector {
    /// The time between two probes of a broker.
    #[default(Duration::from_secs(2))]
    pub interval: Duration,
    /// How long a probe may take.
    #[default(Duration::from_millis(200))]
    pub timeout: Duration,
}

impl FaultAvoidance {
    /// What is wrong with these settings, if anything.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        if self.latency_max.len() != self.not_available.len() {
            return Some("expected as many latencies as durations");
        }
        if !self.latency_max.is_sorted() {
            return Some("expected latencies in ascending order");
        }
        let zero = |detector: Detector| detector.interval.is_zero() || detector.timeout.is_zero();
        self.detector.is_some_and(zero).then_some("expected an interval and a timeout above zero")
    }

    /// How long a broker with this latency is avoided.
    fn duration(&self, latency: Duration) -> Duration {
        let reached = self.latency_max.iter().rposition(|max| latency >= *max);
        reached.and_then(|at| self.not_available.get(at)).copied().unwrap_or_default()
    }
}

/// The brokers that were slow or failed lately. Brokers without a fault are not in it.
#[derive(Debug)]
pub(crate) struct FaultTable {
    pub(crate) rules: FaultAvoidance,
    brokers: BTreeMap<String, Fault>,
}

#[derive(Debug)]
struct Fault {
    /// When it may be chosen again.
    available_at: Instant,
    reachable: bool,
}

impl FaultTable {
    pub(crate) fn new(rules: FaultAvoidance) -> Self {
        Self { rules, brokers: BTreeMap::new() }
    }

    /// Records how an attempt ended. A broker that is not `reachable` stays so until a probe or an answer shows otherwise.
    pub(crate) fn record(&mut self, broker: &str, took: Duration, reachable: bool, now: Instant) {
        let available_at = now + self.rules.duration(took).min(signpost_client::DURATION_MAX);
        let fault = self.brokers.entry(broker.to_owned());
        let fault = fault.or_insert(Fault { available_at, reachable });
        fault.available_at = fault.available_at.max(available_at);
        fault.reachable = reachable;
        if fault.reachable && fault.available_at <= now {
            self.brokers.remove(broker);
        }
    }

    /// Whether the broker may be chosen.
    pub(crate) fn is_available(&self, broker: &str, now: Instant) -> bool {
        self.brokers.get(broker).is_none_or(|fault| fault.available_at <= now)
    }

    /// Whether the broker can be reached, as far as is known.
    pub(crate) fn is_reachable(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_none_or(|fault| fault.reachable)
    }

    /// The brokers that the detector probes in each round.
    pub(crate) fn faulty_brokers(&self) -> Vec<String> {
        self.brokers.keys().cloned().collect()
    }

    /// A probe has reached the broker.
    pub(crate) fn reached(&mut self, broker: &str) {
        if let Some(fault) = self.brokers.get_mut(broker) {
            fault.reachable = true;
        }
    }

    /// The broker is in no route any more.
    pub(crate) fn forget(&mut self, broker: &str) {
        self.brokers.remove(broker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const REACHABLE: bool = true;
    const UNREACHABLE: bool = false;

    fn table() -> (FaultTable, &'static str, Instant) {
        (FaultTable::new(FaultAvoidance::default()), "broker-a", Instant::now())
    }

    #[test]
    fn the_arrays_are_those_of_rocketmq_5() {
        for (latency, out) in [
            (0, 0),
            (99, 0),
            (549, 0),
            (550, 2_000),
            (1_799, 2_000),
            (1_800, 5_000),
            (3_000, 6_000),
            (5_000, 10_000),
            (14_999, 10_000),
            (15_000, 30_000),
            (99_999, 30_000),
        ] {
            assert_eq!(FaultAvoidance::default().duration(ms(latency)), ms(out), "{latency}");
        }
        let (mut faults, broker, now) = table();
        assert!(faults.is_available(broker, now), "nothing is known against it");
        faults.record(broker, faults.rules.failure_latency, UNREACHABLE, now);
        assert!(!faults.is_available(broker, now));
        assert!(faults.is_available("broker-b", now), "another one is not affected");
        assert!(!faults.is_available(broker, now + ms(9_999)), "a failure counts as ten seconds");
        assert!(faults.is_available(broker, now + ms(10_000)));
    }

    #[test]
    fn a_later_verdict_lengthens_the_time_and_never_shortens_it() {
        let (mut faults, broker, now) = table();
        faults.record(broker, ms(1_800), REACHABLE, now);
        faults.record(broker, ms(1), REACHABLE, now + ms(100));
        assert!(!faults.is_available(broker, now + ms(4_999)));
        faults.record(broker, ms(550), REACHABLE, now + ms(4_000));
        assert!(!faults.is_available(broker, now + ms(5_999)));
        assert!(faults.is_available(broker, now + ms(6_000)));
        faults.record(broker, ms(1), REACHABLE, now + ms(6_000));
        assert!(faults.brokers.is_empty(), "nothing is held against it any more");
    }

    #[test]
    fn a_failed_broker_is_unreachable_until_it_answers_or_is_probed() {
        let (mut faults, broker, now) = table();
        assert!(faults.faulty_brokers().is_empty());
        faults.record(broker, faults.rules.failure_latency, UNREACHABLE, now);
        assert!(!faults.is_reachable(broker));
        assert_eq!(faults.faulty_brokers(), [broker]);
        faults.reached(broker);
        assert!(faults.is_reachable(broker) && !faults.is_available(broker, now));
        faults.record(broker, ms(1), UNREACHABLE, now + ms(10_000));
        assert!(!faults.is_reachable(broker), "also when it is no longer avoided");
        faults.record(broker, ms(1), REACHABLE, now);
        assert!(faults.is_reachable(broker));
        faults.forget(broker);
        assert!(faults.is_available(broker, now));
        faults.record(broker, faults.rules.failure_latency, REACHABLE, now);
        assert!(faults.is_reachable(broker) && !faults.is_available(broker, now));
    }

    #[test]
    fn arrays_that_cannot_work_are_refused() {
        let sound = FaultAvoidance::default;
        assert_eq!(sound().problem(), None);
        let mut short = sound();
        short.not_available.pop();
        assert!(short.problem().is_some());
        let mut unsorted = sound();
        unsorted.latency_max.reverse();
        assert!(unsorted.problem().is_some());
        let never = Detector { interval: Duration::ZERO, ..Detector::default() };
        assert!(FaultAvoidance { detector: Some(never), ..sound() }.problem().is_some());
    }
}
