//! Many brokers with the same topics send `REGISTER_BROKER` at once, as stock brokers do: first
//! registrations, then unchanged repeats.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use signpost_local::usage::cpu_time;
use signpost_remoting::{Client, RemotingCommand};
use signpost_testkit::report::{self, Rounds};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep_until};

use crate::support::calls;
use crate::{Result, cluster, fixture, server};

/// One registration's deadline.
const TIMEOUT: Duration = Duration::from_secs(24);

#[derive(Debug, Args)]
pub(crate) struct RegistrationsArgs {
    /// Brokers
    #[arg(long, default_value = "100")]
    brokers: usize,
    /// Topics, the same of each broker
    #[arg(long, default_value = "1000")]
    topics: usize,
    /// Rounds, each with a new cluster and a name server just started
    #[arg(long, default_value = "3")]
    rounds: usize,
    /// How often each broker repeats its registration
    #[arg(long, default_value = "10")]
    repeats: usize,
}

pub(crate) async fn run(options: &RegistrationsArgs) -> Result<()> {
    report::title(&format!(
        "registrations: {} brokers × the same {} topics, all at once",
        options.brokers, options.topics
    ));
    let mut first = Rounds::new(&["signpost, s", "stock, s"]);
    let (mut ours, mut stock) = (Rounds::default(), Rounds::default());
    for _ in 0..options.rounds {
        // The registrations are spread over all three replicas, and acknowledged when a quorum has them on disk.
        let cluster = cluster::start(&[]).await;
        cluster.leader().await;
        let converged = async || cluster.converged().await;
        let (our_s, cpu_ms) =
            measure(&cluster.name_servers(), options, &cluster.pids(), converged).await?;
        ours.keep(cpu_ms.into());
        drop(cluster);
        // A stock name server that has just started, and keeps them in memory.
        let server = server::stock().await?;
        let (stock_s, cpu_ms) =
            measure(&[server.address], options, &[server.pid], async || 0).await?;
        stock.keep(cpu_ms.into());
        first.add(vec![our_s, stock_s]);
    }
    first.show_medians();
    for (name, cpu_ms) in [("signpost, three replicas together", &ours), ("stock", &stock)] {
        let (first, repeat) = (cpu_ms.median(0), cpu_ms.median(1));
        let what = format!("CPU for each registration, {name}: first, unchanged");
        report::figure(&what, format!("{first:.2} ms, {repeat:.2} ms"));
    }
    report::at_most("CPU for each unchanged, ms", ours.median(1), 0.3);
    report::at_most("first registrations, time ÷ stock's", first.ratio(0, 1), 1.0);
    Ok(())
}

/// Returns the seconds that all first registrations took, and the CPU time in ms for each of them and for each repeat.
/// `converged` waits until the servers have nothing left to do, and returns the index of their log.
async fn measure(
    addresses: &[SocketAddr],
    options: &RegistrationsArgs,
    pids: &[u32],
    converged: impl AsyncFn() -> u64,
) -> Result<(f64, [f64; 2])> {
    // Spread over the addresses.
    let places = (0..options.brokers).zip(addresses.chunks(1).cycle());
    let brokers = Registrant::connect(places, options.topics).await?;
    let (begun, before) = (Instant::now(), cpu_time(pids)?);
    all_at_once(&brokers).await?;
    let first_s = begun.elapsed().as_secs_f64();
    // Followers may still apply what is acknowledged; their work counts too.
    converged().await;
    let first = cpu_time(pids)? - before;

    // The first repeat is still read and compared; from then on its bytes are known.
    all_at_once(&brokers).await?;
    let (index, before) = (converged().await, cpu_time(pids)?);
    for _ in 0..options.repeats {
        all_at_once(&brokers).await?;
    }
    let repeats = cpu_time(pids)? - before;
    let written = converged().await - index;
    if written > 0 {
        return Err(format!("repeats wrote {written} log entries").into());
    }
    let each_ms = |cpu: Duration, count: usize| cpu.as_secs_f64() * 1e3 / count.max(1) as f64;
    let cpu_ms =
        [each_ms(first, options.brokers), each_ms(repeats, options.brokers * options.repeats)];
    Ok((first_s, cpu_ms))
}

/// A broker with a connection of its own, and its `REGISTER_BROKER` request.
#[derive(Clone)]
pub(crate) struct Registrant {
    client: Client,
    address: String,
    registration: RemotingCommand,
}

impl Registrant {
    /// Connects the broker of each number to each of its addresses.
    pub(crate) async fn connect(
        places: impl Iterator<Item = (usize, &[SocketAddr])>,
        topics: usize,
    ) -> Result<Vec<Self>> {
        let mut connected = Vec::new();
        for (n, addresses) in places {
            let (client, registration) = (calls::client(), fixture::remoting_request(n, topics, 1));
            for address in addresses.iter().map(SocketAddr::to_string) {
                client.connection(&address, Instant::now() + TIMEOUT).await?;
                let (client, registration) = (client.clone(), registration.clone());
                connected.push(Self { client, address, registration });
            }
        }
        Ok(connected)
    }

    /// Registers, and expects success.
    async fn register(&self) -> Result<()> {
        let answer = self.client.invoke(&self.address, self.registration.clone(), TIMEOUT).await?;
        Ok(calls::success(answer).map(drop)?)
    }
}

pub(crate) async fn all_at_once(brokers: &[Registrant]) -> Result<()> {
    let running = brokers.iter().cloned().map(|broker| async move { broker.register().await });
    JoinSet::from_iter(running).join_all().await.into_iter().collect()
}

/// The goal for the size of the log entry that changes one topic.
const CHANGE_BYTES_MAX: f64 = 1024.0;

#[derive(Debug, Args)]
pub(crate) struct RepeatsArgs {
    /// Brokers, each connected to all three replicas
    #[arg(long, default_value = "200")]
    brokers: usize,
    /// Topics, the same of each broker
    #[arg(long, default_value = "5000")]
    topics: usize,
    /// For how long, in seconds
    #[arg(long, default_value = "60")]
    seconds: u64,
    /// After this many seconds each broker repeats itself to each replica, as RocketMQ's do after 30
    #[arg(long, default_value = "30")]
    every_seconds: u64,
}

/// The cost of stock brokers without changes: each repeats its whole registration to every replica, again and again, and
/// the log does not grow. Then one of them changes one topic.
pub(crate) async fn repeats(options: &RepeatsArgs) -> Result<()> {
    report::title(&format!(
        "repeats: {} brokers × {} topics, to each of three replicas every {} s, for {} s",
        options.brokers, options.topics, options.every_seconds, options.seconds
    ));
    let cluster = cluster::start(&[]).await;
    let addresses = cluster.name_servers();
    let places = (0..options.brokers).map(|n| (n, &*addresses));
    let mut brokers = Registrant::connect(places, options.topics).await?;
    // A few at a time: first registrations are large. The second time each replica still reads and
    // compares what it gets; from then on it knows the bytes.
    for some in (0..2).flat_map(|_| brokers.chunks(addresses.len())) {
        all_at_once(some).await?;
    }
    cluster.converged().await;

    let (leader, term) = cluster.leader().await;
    let (before, cpu) = (cluster.log_counters(leader).await?, cpu_time(&cluster.pids())?);
    let answered = repeat(&brokers, options).await?;
    let cpu = cpu_time(&cluster.pids())? - cpu;
    let after = cluster.log_counters(leader).await?;
    let grown = after.entries - before.entries;
    report::figure("repeats answered", answered);
    report::figure("log entries written by them", grown);
    let each_ms = cpu.as_secs_f64() * 1e3 / answered.max(1) as f64;
    report::figure("CPU for each, all replicas together", format!("{each_ms:.2} ms"));

    let changed = fixture::remoting_request(0, options.topics, 2);
    let of_one = &mut brokers[..addresses.len()];
    of_one.iter_mut().for_each(|broker| broker.registration = changed.clone());
    all_at_once(of_one).await?;
    let last = cluster.log_counters(leader).await?;
    let (entries, bytes) = (last.entries - after.entries, last.bytes - after.bytes);
    report::figure("log entries for one changed topic, told to all replicas", entries);
    report::at_most("bytes of that entry", bytes, CHANGE_BYTES_MAX);

    // The counters are those of one leader.
    cluster.still_led_by(leader, term).await?;
    if grown > 0.0 || entries != 1.0 {
        return Err(format!("repeats wrote {grown} entries, one change {entries}").into());
    }
    Ok(())
}

/// Lets all brokers repeat their registrations, spread evenly over the interval. Returns the number of answered repeats.
async fn repeat(brokers: &[Registrant], options: &RepeatsArgs) -> Result<usize> {
    let every = Duration::from_secs(options.every_seconds.max(1));
    let begun = Instant::now();
    let end = begun + Duration::from_secs(options.seconds);
    let mut running: JoinSet<Result<usize>> = JoinSet::new();
    for (at, broker) in brokers.iter().cloned().enumerate() {
        let first = begun + every * u32::try_from(at)? / u32::try_from(brokers.len())?;
        running.spawn(async move {
            let mut ticks = interval_at(first, every);
            let mut answered = 0;
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(end) => return Ok(answered),
                    _ = ticks.tick() => {}
                }
                broker.register().await?;
                answered += 1;
            }
        });
    }
    running.join_all().await.into_iter().sum()
}
