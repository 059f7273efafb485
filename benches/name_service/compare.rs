//! Several kinds of callers, which call in turn, round by round.

use std::pin::Pin;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use signpost_testkit::report::{self, Rounds, StolenTime};

use crate::Result;
use crate::cluster::cpu_time;
use crate::load::{Callers, ClientConnection, Load};

/// The lanes warm up for this long: a JVM compiles in it what is hot.
const WARM_UP: Duration = Duration::from_secs(2);
/// Of the order of the lanes in each round.
const ORDER_SEED: u64 = 105;

trait AnyCallers {
    fn run(&mut self, span: Duration) -> Pin<Box<dyn Future<Output = Result<Load>> + '_>>;
}

impl<C: ClientConnection> AnyCallers for Callers<C> {
    fn run(&mut self, span: Duration) -> Pin<Box<dyn Future<Output = Result<Load>> + '_>> {
        Box::pin(Callers::run(self, span))
    }
}

pub(crate) struct Lane {
    name: String,
    callers: Box<dyn AnyCallers>,
    /// The processes of the servers.
    pids: Vec<u32>,
    /// Requests of each call.
    requests: usize,
}

impl Lane {
    pub(crate) fn new(name: &str, callers: Callers<impl ClientConnection>, pids: &[u32]) -> Self {
        Self { name: name.into(), callers: Box::new(callers), pids: pids.to_vec(), requests: 1 }
    }

    /// The same with more requests in each call.
    pub(crate) fn with_requests(self, requests: usize) -> Self {
        Self { requests, ..self }
    }
}

/// What lanes have shown: requests a second, and the CPU time of the servers for each in µs.
pub(crate) struct Compared {
    pub(crate) rates: Rounds,
    pub(crate) cpu_us: Rounds,
}

/// Lets the lanes call in turn, each for so many seconds in each round, and reports what they show.
pub(crate) async fn compare(rounds: usize, seconds: f64, mut lanes: Vec<Lane>) -> Result<Compared> {
    for lane in &mut lanes {
        lane.callers.run(WARM_UP).await?;
    }
    let names: Vec<String> = lanes.iter().map(|lane| lane.name.clone()).collect();
    let (mut rates, mut cpu_us) = (Rounds::new(&names), Rounds::default());
    let mut latencies_ms = vec![(Vec::new(), Vec::new()); lanes.len()];
    let mut order: Vec<usize> = (0..lanes.len()).collect();
    let mut rng = SmallRng::seed_from_u64(ORDER_SEED);
    let stolen = StolenTime::from_now();
    for _ in 0..rounds {
        // A server may go on with something when its callers have stopped, a JVM for one: no lane
        // shall always come after the same other.
        order.shuffle(&mut rng);
        let (mut rate, mut cpu) = (vec![0.0; lanes.len()], vec![0.0; lanes.len()]);
        for at in order.iter().copied() {
            let lane = &mut lanes[at];
            let before = cpu_time(&lane.pids)?;
            let load = lane.callers.run(Duration::from_secs_f64(seconds)).await?;
            let used = cpu_time(&lane.pids)?.saturating_sub(before);
            rate[at] = load.rate() * lane.requests as f64;
            cpu[at] = used.as_secs_f64() * 1e6 / (load.calls() * lane.requests).max(1) as f64;
            latencies_ms[at].0.push(load.percentile_ms(0.5));
            latencies_ms[at].1.push(load.percentile_ms(0.99));
        }
        rates.add(rate);
        cpu_us.keep(cpu);
    }
    rates.show_medians();
    stolen.show();
    for (at, (name, (p50, p99))) in names.iter().zip(latencies_ms).enumerate() {
        let (p50, p99, cpu) = (report::median(p50), report::median(p99), cpu_us.median(at));
        let figures = format!("{p50:.2} ms, {p99:.2} ms, {cpu:.1} µs");
        report::figure(&format!("{name}: p50, p99, CPU of the servers for each"), figures);
    }
    Ok(Compared { rates, cpu_us })
}
