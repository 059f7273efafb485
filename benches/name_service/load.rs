//! Callers in a closed loop: each sends its next request when it has its answer. A lane is one group of callers with
//! its servers. Lanes are compared in turn, round by round.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use signpost_local::random::Random;
use signpost_local::usage::cpu_time;
use signpost_testkit::report::{self, Rounds, percentile};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Result;

pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) trait ClientConnection: Send + 'static {
    /// Sends the bytes of a request and waits for its answer, which must be a success.
    fn call(&mut self, request: Bytes) -> impl Future<Output = Result<()>> + Send;
}

pub(crate) struct TimedCalls {
    /// The time from the first call's start to the last answer.
    pub(crate) elapsed: Duration,
    /// The latency of each call, in microseconds.
    pub(crate) latencies_us: Vec<u32>,
}

impl TimedCalls {
    pub(crate) fn calls(&self) -> usize {
        self.latencies_us.len()
    }

    /// Calls a second.
    pub(crate) fn rate(&self) -> f64 {
        self.calls() as f64 / self.elapsed.as_secs_f64()
    }

    /// The latency in ms that this share of all calls did not exceed; 0 without calls.
    pub(crate) fn percentile_ms(&self, share: f64) -> f64 {
        percentile(self.latencies_us.iter().map(|micros| f64::from(*micros) / 1e3), share)
    }
}

/// One caller. `turn` counts its calls, and `request` builds the request for each turn.
struct Caller<C> {
    connection: C,
    turn: u64,
    request: Box<dyn FnMut(u64) -> Bytes + Send>,
}

impl<C: ClientConnection> Caller<C> {
    /// Calls until `end`. Returns the caller, and how long each call took in microseconds.
    async fn call_until(mut self, end: Instant) -> Result<(Self, Vec<u32>)> {
        let mut latencies_us = Vec::with_capacity(64 * 1024);
        let mut now = Instant::now();
        while now < end {
            let sent = now;
            let request = (self.request)(self.turn);
            self.connection.call(request).await?;
            self.turn += 1;
            now = Instant::now();
            latencies_us.push(u32::try_from((now - sent).as_micros()).unwrap_or(u32::MAX));
        }
        Ok((self, latencies_us))
    }
}

/// Callers of any protocol that are kept between rounds.
pub(crate) trait Callers {
    /// Lets all of them call for as long as `span`. A call without success is an error.
    fn run(&mut self, span: Duration) -> LocalBoxFuture<'_, Result<TimedCalls>>;
}

impl<C: ClientConnection> Callers for Vec<Caller<C>> {
    fn run(&mut self, span: Duration) -> LocalBoxFuture<'_, Result<TimedCalls>> {
        Box::pin(async move {
            let begun = Instant::now();
            let callers = self.drain(..).map(|caller| caller.call_until(begun + span));
            let (mut running, mut latencies_us) = (JoinSet::from_iter(callers), Vec::new());
            while let Some(done) = running.join_next().await {
                let (caller, own_us) = done??;
                self.push(caller);
                latencies_us.extend(own_us);
            }
            Ok(TimedCalls { elapsed: begun.elapsed(), latencies_us })
        })
    }
}

/// Opens `count` callers. `open` gets a caller's number; `request` gets its number and its turn.
pub(crate) async fn open_callers<C: ClientConnection>(
    count: usize,
    open: impl AsyncFn(usize) -> Result<C>,
    request: impl Fn(usize, u64) -> Bytes + Clone + Send + 'static,
) -> Result<Box<dyn Callers>> {
    let mut callers = Vec::new();
    for number in 0..count {
        let request = request.clone();
        let request = Box::new(move |turn| request(number, turn));
        callers.push(Caller { connection: open(number).await?, turn: 0, request });
    }
    Ok(Box::new(callers))
}

/// Each lane warms up for this long, so that a JVM can compile its hot code.
const WARM_UP: Duration = Duration::from_secs(2);
/// The seed for shuffling the lanes in each round.
const ORDER_SEED: u64 = 105;

pub(crate) struct Lane {
    name: String,
    callers: Box<dyn Callers>,
    /// The processes of the servers.
    pids: Vec<u32>,
    /// How many requests each call sends.
    pub(crate) requests: usize,
}

impl Lane {
    pub(crate) fn new(name: &str, callers: Box<dyn Callers>, pids: &[u32]) -> Self {
        Self { name: name.into(), callers, pids: pids.to_vec(), requests: 1 }
    }
}

/// The results of the lanes: requests per second, and the servers' CPU time for each request in µs.
pub(crate) struct Compared {
    pub(crate) rates: Rounds,
    pub(crate) cpu_us: Rounds,
    /// For each lane, the median of its rounds' p99.
    pub(crate) p99_ms: Vec<f64>,
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RoundsArgs {
    /// Seconds of each lane in each round: short, for a machine can be quicker for some seconds
    #[arg(long, default_value = "0.25")]
    seconds: f64,
    /// Interleaved rounds
    #[arg(long, default_value = "60")]
    rounds: usize,
}

/// Lets the lanes call in turn, round by round, and reports what they show.
pub(crate) async fn compare(options: RoundsArgs, mut lanes: Vec<Lane>) -> Result<Compared> {
    for lane in &mut lanes {
        lane.callers.run(WARM_UP).await?;
    }
    let names: Vec<String> = lanes.iter().map(|lane| lane.name.clone()).collect();
    let (mut rates, mut cpu_us) = (Rounds::new(&names), Rounds::default());
    let mut latencies_ms = vec![(Vec::new(), Vec::new()); lanes.len()];
    let mut order: Vec<usize> = (0..lanes.len()).collect();
    let mut random = Random(ORDER_SEED);
    for _ in 0..options.rounds {
        // A server, such as a JVM, may keep working after its callers have stopped. So no lane
        // may always follow the same lane.
        random.shuffle(&mut order);
        let (mut rate, mut cpu) = (vec![0.0; lanes.len()], vec![0.0; lanes.len()]);
        for at in order.iter().copied() {
            let lane = &mut lanes[at];
            let before = cpu_time(&lane.pids)?;
            let load = lane.callers.run(Duration::from_secs_f64(options.seconds)).await?;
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
    let mut p99_ms = Vec::new();
    for (at, (name, (p50, p99))) in names.iter().zip(latencies_ms).enumerate() {
        let (p50, p99, cpu) = (report::median(p50), report::median(p99), cpu_us.median(at));
        let figures = format!("{p50:.2} ms, {p99:.2} ms, {cpu:.1} µs");
        report::figure(&format!("{name}: p50, p99, CPU of the servers for each"), figures);
        p99_ms.push(p99);
    }
    Ok(Compared { rates, cpu_us, p99_ms })
}
