//! Stock brokers die and come back, and their connections close although they live.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_chaos::random::Random;

use super::Targets;
use crate::stock::{BROKERS, Handle, Lifetimes, process};
use crate::workload::Client;

/// Between two of these.
const GAP_MS: (u64, u64) = (500, 4_000);

/// How long a broker is away: not long enough to be missed, or longer than its lease.
const AWAY_MS: [(u64, u64); 2] = [(10, 500), (1_500, 9_000)];

/// How long the list of brokers is read after a broker's death.
const WATCHED: Duration = Duration::from_secs(3);
/// Clients of other kinds have other numbers.
const WATCHERS: u64 = 2_000;

/// The stock brokers of a run.
pub(super) struct StockBrokers {
    seed: u64,
    random: Random,
    killed: u64,
    next: Duration,
    running: BTreeMap<u64, Handle>,
    /// Who is away, and until when.
    away: BTreeMap<u64, Duration>,
    pub(super) lifetimes: Lifetimes,
}

impl StockBrokers {
    /// They start when the first fault may begin.
    pub(super) fn new(seed: u64, first: Duration) -> StockBrokers {
        StockBrokers {
            seed,
            random: Random::fork(seed, 8),
            killed: 0,
            next: first + Duration::from_secs(2),
            running: BTreeMap::new(),
            away: (0..BROKERS).map(|number| (number, first)).collect(),
            lifetimes: Lifetimes::default(),
        }
    }

    /// Does what is due.
    pub(super) fn step(&mut self, targets: &mut Targets<'_>) {
        let now = targets.world.now();
        self.start(targets, now);
        if now < self.next || self.running.is_empty() {
            return;
        }
        self.next = now + self.random.millis(GAP_MS.0, GAP_MS.1);
        let numbers: Vec<u64> = self.running.keys().copied().collect();
        let number = *self.random.pick(&numbers);
        if self.random.percent(40) {
            self.running[&number].close_connections();
            return targets.counters.add_fault("broker's connections closed");
        }
        if let Some(handle) = self.running.remove(&number) {
            handle.kill();
        }
        self.killed += 1;
        let watcher = Client::new(WATCHERS + self.killed, self.seed, targets.clients.clone());
        targets.spawn(watcher.watch_brokers(now + WATCHED));
        let (from, to) = *self.random.pick(&AWAY_MS);
        self.away.insert(number, now + self.random.millis(from, to));
        targets.counters.add_fault("broker killed");
    }

    /// Starts those whose time away is over by then.
    pub(super) fn start(&mut self, targets: &mut Targets<'_>, by: Duration) {
        let (back, away): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.away).into_iter().partition(|(_, until)| *until <= by);
        self.away = away;
        for number in back.into_keys() {
            let (handle, run) = process(number, targets.clients.clone(), self.lifetimes.clone());
            targets.spawn(run);
            self.running.insert(number, handle);
        }
    }
}
