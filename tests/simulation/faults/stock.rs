//! Stock brokers: tasks on the clients' host, each with a port of its own. They die and come back, and their connections
//! close although they live.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_chaos::workload::stock::StockBroker;
use signpost_namesrv::routes::command::BrokerKey;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Targets;
use crate::workload::{CLUSTER, Shared};

const BROKERS: u64 = 3;
const FIRST_PORT: u16 = 10_911;

/// The time between two faults.
const GAP_MS: (u64, u64) = (500, 4_000);

/// How long a broker is away: not long enough to be missed, or longer than its lease.
const AWAY_MS: [(u64, u64); 2] = [(10, 500), (1_500, 9_000)];

/// How long the list of brokers is read after a broker's death, and how often.
const WATCHED: Duration = Duration::from_secs(3);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The first client numbers of stock brokers and of watchers. They do not overlap with those of other clients.
const FIRST_CLIENT: u64 = 1_000;
const WATCHERS: u64 = 2_000;

/// A broker's process, which ends when this is dropped.
struct Handle {
    _kill: DropGuard,
    /// Closes all its connections, as a load balancer or firewall does. The broker lives on.
    close: watch::Sender<()>,
}

pub(super) struct StockBrokers {
    random: Random,
    killed: u64,
    next: Duration,
    running: BTreeMap<u64, Handle>,
    /// Who is away, and until when.
    away: BTreeMap<u64, Duration>,
}

impl StockBrokers {
    /// The brokers start at `first`, when the first fault may begin.
    pub(super) fn new(seed: u64, first: Duration) -> StockBrokers {
        StockBrokers {
            random: Random::fork(seed, 8),
            killed: 0,
            next: first + Duration::from_secs(2),
            running: BTreeMap::new(),
            away: (0..BROKERS).map(|number| (number, first)).collect(),
        }
    }

    /// Does what is due.
    pub(super) fn step(&mut self, targets: &mut Targets) {
        let now = targets.world.now();
        self.start(targets, now);
        if now < self.next || self.running.is_empty() {
            return;
        }
        self.next = now + self.random.millis(GAP_MS.0, GAP_MS.1);
        let numbers: Vec<u64> = self.running.keys().copied().collect();
        let number = *self.random.pick(&numbers);
        if self.random.percent(40) {
            self.running[&number].close.send_replace(());
            return targets.counters.add_fault("broker's connections closed");
        }
        self.running.remove(&number);
        self.killed += 1;
        let watcher = targets.clients.client(WATCHERS + self.killed).session;
        targets.spawn(watcher.watch_brokers(|_| false, LOOK_INTERVAL, now + WATCHED));
        let (from, to) = *self.random.pick(&AWAY_MS);
        self.away.insert(number, now + self.random.millis(from, to));
        targets.counters.add_fault("broker killed");
    }

    /// Starts the brokers that are due to be back at or before `by`.
    pub(super) fn start(&mut self, targets: &mut Targets, by: Duration) {
        for (&number, _) in self.away.iter().filter(|(_, until)| **until <= by) {
            let (kill, (close, closings)) = (CancellationToken::new(), watch::channel(()));
            targets.spawn(run(number, targets.clients.clone(), kill.clone(), closings));
            self.running.insert(number, Handle { _kill: kill.drop_guard(), close });
        }
        self.away.retain(|_, until| *until > by);
    }
}

/// Registers at every replica again and again. When it is killed, its connections close and its port refuses.
async fn run(number: u64, shared: Shared, kill: CancellationToken, closings: watch::Receiver<()>) {
    let key = BrokerKey { cluster: CLUSTER.into(), name: format!("stock-{number}"), id: 0 };
    let listener = shared.nic.bind(FIRST_PORT + number as u16);
    // A replica that joins later gets no connection from this process.
    let (replicas, mut clients) = ((shared.settings.remoting)(), shared.settings);
    clients.remoting = Arc::new(move || replicas.clone());
    let broker = StockBroker::new(FIRST_CLIENT + number, key, listener.address(), clients);
    broker.record_start(true);
    tokio::select! {
        () = broker.clone().keep_registering(closings) => {}
        () = async { while listener.accept().await.is_ok() {} } => {}
        () = kill.cancelled() => {}
    }
    drop(listener);
    broker.record_end(broker.clients.recorder.now());
}
