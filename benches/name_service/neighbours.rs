//! What an honest client notices of large neighbours: its slowest calls while a broker with many topics comes and
//! goes, thousands of waiting clients wake, a snapshot is saved, or a follower starts again.
//!
//! An idle control server gets the same kind of calls at the same time. A delay that it shows too is caused by the
//! machine.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use serde_json::json;
use signpost_testkit::report::{self, Rounds};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::http::{Connection, request};
use crate::server::{self, Headers, Job};
use crate::support::patient::until_seen;
use crate::{Result, cluster, fixture};

/// The numbers of the two large brokers: one stays registered with all topics, the other comes and goes.
const STAYS: usize = 0;
const VISITOR: usize = 1;
/// The crowd of brokers begins at this number.
const CROWD: usize = 100;
/// How many brokers of the crowd register at once.
const AT_ONCE: usize = 32;
/// The topic that the waiting clients wait for.
const AWAITED: &str = "awaited";
/// The interval between two calls of each honest client.
const PACE: Duration = Duration::from_millis(5);
/// Each event is measured for at least this time, so that its p99 has enough calls.
const LOOK_MIN: Duration = Duration::from_secs(1);
/// The pause between two events.
const PAUSE: Duration = Duration::from_millis(500);
/// The goal: by how much a lane's p99 may exceed the control's.
const MARGIN_MS: f64 = 50.0;

#[derive(Debug, Args)]
pub(crate) struct NeighboursArgs {
    /// Topics of the broker that comes and goes, and of one that stays
    #[arg(long, default_value = "100000")]
    topics: usize,
    /// Brokers that are registered beside these two
    #[arg(long, default_value = "10000")]
    brokers: usize,
    /// Clients that wait for one topic, all at the leader
    #[arg(long, default_value = "10000")]
    waiting: usize,
    /// Rounds, each with every event
    #[arg(long, default_value = "10")]
    rounds: usize,
}

/// What happens to the neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Nothing,
    Registration,
    Removal,
    Wake,
    Snapshot,
    Restart,
}

const EVENTS: [(Event, &str); 6] = [
    (Event::Nothing, "nothing"),
    (Event::Registration, "a registration"),
    (Event::Removal, "its removal"),
    (Event::Wake, "a change that wakes all who wait"),
    (Event::Snapshot, "a snapshot of the leader"),
    (Event::Restart, "a follower killed and started again"),
];

/// Who calls what, where.
const LANES: [&str; 5] =
    ["read, leader", "read, follower", "heartbeat", "local read, leader", "control"];

pub(crate) async fn run(options: &NeighboursArgs) -> Result<()> {
    let NeighboursArgs { topics, brokers, waiting, rounds } = *options;
    report::title(&format!(
        "neighbours: {topics} topics, {brokers} brokers, {waiting} waiting clients; p99 of honest clients in ms, one \
         call every {} ms each",
        PACE.as_millis()
    ));
    let connections = (waiting + 1_000).to_string();
    let cluster = cluster::start(&[("connections-max", &connections)]).await;
    let (leader, term) = cluster.leader().await;
    let (_, [reader, victim]) = cluster.roles().await;
    let at_leader = cluster.http(leader);

    let epoch = populate(at_leader, topics, brokers).await?;
    cluster.converged().await;
    let crowd =
        Job::Crowd { at: at_leader, topic: AWAITED.into(), clients: waiting }.start().await?;
    let waiters = || cluster.metric(leader, "signpost_waiters");
    let all_wait = || until_seen("all clients wait", waiters, |seen| *seen == waiting as u64);
    all_wait().await;

    // Not topic 0: all brokers share that one, so its route is far larger than those that clients usually read.
    let read = request("GET", &format!("/v1/routes/{}", fixture::topic(1)), &[]);
    let local = request("GET", &fixture::route_path(1, "local"), &[]);
    let beat_path = format!("{}/heartbeat", fixture::path(STAYS));
    let beat = request("POST", &beat_path, json!({ "epoch": epoch }).to_string().as_bytes());
    let control =
        server::bare(&Connection::open(at_leader).await?.ask(&read).await?, Headers::All).await?;
    let lanes = [
        (at_leader, read.clone()),
        (cluster.http(reader), read.clone()),
        (at_leader, beat),
        (at_leader, local),
        (control.address, read),
    ];

    let removal = request("DELETE", &fixture::path(VISITOR), &[]);
    let mut visitor = fixture::registration(VISITOR, topics, 1, fixture::QUEUES);
    let mut shown = EVENTS.map(|_| Vec::new());
    for round in 0..rounds {
        // The visitor needs a new incarnation in each round, because calls of a former one are refused.
        visitor.incarnation = Some(round as u64 + 1);
        for (at, (event, _)) in EVENTS.into_iter().enumerate() {
            let registration = fixture::put(VISITOR, &visitor);
            sleep(PAUSE).await;
            let stop = CancellationToken::new();
            let honest =
                lanes.clone().map(|(at, asked)| tokio::spawn(call(at, asked, stop.clone())));
            let begun = Instant::now();
            match event {
                Event::Nothing => {}
                Event::Registration => ask(at_leader, &registration).await?,
                Event::Removal => ask(at_leader, &removal).await?,
                Event::Wake => {
                    let config = json!({ "readQueueNums": round + 1, "writeQueueNums": round + 1 });
                    let body = json!({ "brokers": { fixture::broker(STAYS): config } }).to_string();
                    let path = format!("/v1/topics/{AWAITED}");
                    ask(at_leader, &request("PUT", &path, body.as_bytes())).await?;
                }
                Event::Snapshot => cluster.snapshot(leader).await?,
                Event::Restart => {
                    cluster.kill(victim);
                    cluster.start_all().await;
                }
            }
            sleep(LOOK_MIN.saturating_sub(begun.elapsed())).await;
            stop.cancel();
            shown[at].push(try_join_all(honest).await?.into_iter().collect::<Result<_>>()?);
            all_wait().await;
        }
    }
    drop(crowd);
    for ((_, what), rows) in EVENTS.into_iter().zip(shown) {
        report::title(what);
        let mut rounds = Rounds::new(&LANES);
        rows.into_iter().for_each(|row| rounds.add(row));
        rounds.show_medians();
        let control = LANES.len() - 1;
        for (lane, name) in LANES[..control].iter().enumerate() {
            let beyond = rounds.difference(lane, control);
            report::at_most(&format!("{name} − control, median"), beyond, MARGIN_MS);
        }
    }
    cluster.still_led_by(leader, term).await
}

/// Registers all brokers that stay. Returns the epoch of the broker with many topics.
async fn populate(at: SocketAddr, topics: usize, brokers: usize) -> Result<u64> {
    let mut connection = Connection::open(at).await?;
    let registration = fixture::registration(STAYS, topics, 1, fixture::QUEUES);
    let answer = connection.ask(&fixture::put(STAYS, &registration)).await?;
    let registered: serde_json::Value = serde_json::from_slice(answer.body)?;
    let epoch = registered["epoch"].as_u64().ok_or("an answer without an epoch")?;
    let config = json!({ "brokers": { fixture::broker(STAYS): {} } }).to_string();
    ask(at, &request("PUT", &format!("/v1/topics/{AWAITED}"), config.as_bytes())).await?;

    // All share one topic, as RocketMQ's brokers do.
    let register = |first| fixture::register(at, (first..CROWD + brokers).step_by(AT_ONCE), 1);
    let running = JoinSet::from_iter((CROWD..CROWD + AT_ONCE).map(register));
    running.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(epoch)
}

async fn ask(at: SocketAddr, request: &[u8]) -> Result<()> {
    Ok(Connection::open(at).await?.ask(request).await.map(drop)?)
}

/// Calls at a fixed pace, and returns the p99 in ms. Each latency counts from when the call was due: one that is slow
/// delays those behind it, as it would a client's. Calls that are overdue at the stop are still made.
async fn call(at: SocketAddr, request: Vec<u8>, stop: CancellationToken) -> Result<f64> {
    let mut connection = Connection::open(at).await?;
    let mut due = interval(PACE);
    due.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let (mut latencies_ms, mut stopped) = (Vec::new(), None);
    loop {
        let due = due.tick().await;
        if stop.is_cancelled() && due >= *stopped.get_or_insert_with(Instant::now) {
            return Ok(report::percentile(latencies_ms, 0.99));
        }
        connection.ask(&request).await?;
        latencies_ms.push(due.elapsed().as_secs_f64() * 1e3);
    }
}
