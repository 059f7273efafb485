//! What happens in a run, in this order: clients work while faults are injected; all faults are healed; all
//! replicas are killed and started again. After both of these the replicas must converge, and every one is read.

use std::sync::Arc;
use std::time::Duration;

use signpost_local::Error;
use signpost_local::http::Tcp;
use signpost_producer::{Producer, ProducerConfig};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::checks::convergence::{Convergence, ReplicaState, is_uniform};
use crate::checks::findings::Violation;
use crate::faults::kind::{FaultKind, Lane};
use crate::faults::lanes::run_lane;
use crate::faults::members;
use crate::faults::schedule::Schedule;
use crate::faults::testbed::Testbed;
use crate::resources::used;
use crate::run::Run;
use crate::scenario::Scenario;
use crate::workload::client::{Client, Workers};
use crate::workload::fleet::Fleet;
use crate::workload::names::Names;
use crate::workload::{intruder, sends};

/// No fault begins in the first moment, so that there is something to break.
const GOOD_TIMES: Duration = Duration::from_millis(1_500);
/// How long all replicas may take to be ready once no fault is left.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Claim 10 speaks of election times. This is the product's own default, its longest.
const ELECTION_TIME: Duration = Duration::from_millis(500);
/// Claim 10 allows ten of them.
const CONVERGED_WITHIN: Duration = ELECTION_TIME.saturating_mul(10);
const SEND_INTERVAL: Duration = Duration::from_millis(25);
/// Between two looks at memory and descriptors.
const USED_INTERVAL: Duration = Duration::from_secs(5);
/// Clients of audits have numbers of their own.
const AUDITOR: u64 = 900_000;

/// Lets all of that happen, and adds to `run` what comes of it.
pub(crate) async fn play(
    testbed: &Arc<Testbed>,
    kinds: &[FaultKind],
    stop: &CancellationToken,
    run: &mut Run,
) -> Result<(), Error> {
    let watching = CancellationToken::new();
    let watch = tokio::spawn(testbed.watch.clone().run(watching.clone()));
    let fleet = start_fleet(testbed, &run.scenario).await?;
    testbed.start_stock(run.scenario.stock_brokers).await?;
    let mut workers = Workers::start(run.scenario.clients, run.seed, &testbed.clients);
    for number in 0..run.scenario.producers {
        start_producer(testbed, number, &mut workers)?;
    }
    if run.scenario.enforces_access(run.seed) {
        start_intruders(testbed, run.seed, &mut workers)?;
    }
    sleep(GOOD_TIMES).await;
    run.struck.0 = testbed.now();
    inject_faults(testbed, kinds, stop, run).await;
    run.struck.1 = testbed.now();

    let healed = heal(testbed, "healed", run).await;
    workers.finish().await;
    if let Some(fleet) = fleet {
        run.fleet_lost = fleet.registered_again();
        fleet.stop().await;
    }
    healed?;
    converge(testbed, "healed", run).await;

    // Claim 4: what was acknowledged survives the crash of all.
    let when = "all killed and started again";
    for node in testbed.cluster.nodes() {
        testbed.cluster.kill(node).await;
    }
    heal(testbed, when, run).await?;
    converge(testbed, when, run).await;
    watching.cancel();
    let _ = watch.await;
    run.ended = testbed.now();
    Ok(())
}

async fn start_fleet(testbed: &Testbed, scenario: &Scenario) -> Result<Option<Fleet>, Error> {
    let Scenario { fleet_brokers, fleet_topics, .. } = *scenario;
    if fleet_brokers == 0 {
        return Ok(None);
    }
    let client = testbed.cluster.client()?;
    let (names, ttl) = (&testbed.clients.names, scenario.lease_ttl() * 5);
    Fleet::start(&client, names, fleet_brokers, fleet_topics, ttl).await.map(Some)
}

fn start_producer(testbed: &Testbed, number: u64, workers: &mut Workers) -> Result<(), Error> {
    let config = ProducerConfig { group: format!("chaos-{number}"), ..ProducerConfig::default() };
    let producer = Producer::start(&testbed.cluster.client()?, config).map_err(Error::new)?;
    let (topic, recorder) = (testbed.clients.names.sent_topic(), testbed.clients.recorder.clone());
    let stop = workers.stop.clone();
    workers.tasks.spawn(async move {
        sends::send(number, &producer, &topic, SEND_INTERVAL, &recorder, &stop).await;
        producer.close().await;
    });
    Ok(())
}

/// Starts clients and a stock broker that may not do what they try.
fn start_intruders(testbed: &Testbed, seed: u64, workers: &mut Workers) -> Result<(), Error> {
    let (clients, cluster) = (&testbed.clients, Arc::clone(&testbed.cluster));
    workers.add_intruders(seed, clients);
    let (broker, address) = (clients.names.broker("intruder"), cluster.network.own_address()?);
    let replicas = move || {
        let replicas = cluster.remoting().into_iter();
        replicas.map(|(node, address)| (node, address.to_string())).collect()
    };
    let intruder = intruder::intrude(broker, address, replicas, clients.recorder.clone(), Tcp);
    let stop = workers.stop.clone();
    workers.tasks.spawn(async move {
        stop.run_until_cancelled(intruder).await;
    });
    Ok(())
}

/// Injects faults until time is up, the history is full, or somebody stops the run.
async fn inject_faults(
    testbed: &Arc<Testbed>,
    kinds: &[FaultKind],
    stop: &CancellationToken,
    run: &mut Run,
) {
    let end = CancellationToken::new();
    let mut lanes = JoinSet::new();
    for lane in Lane::ALL {
        let (testbed, end) = (Arc::clone(testbed), end.clone());
        let schedule = Schedule::new(run.seed, lane, kinds, run.scenario.gap_ms);
        lanes.spawn(async move { run_lane(&testbed, schedule, end).await });
    }
    let until = testbed.now() + run.scenario.duration();
    let mut ticks = interval(Duration::from_millis(200));
    let mut next_used = Duration::ZERO;
    while testbed.now() < until && !stop.is_cancelled() && !testbed.clients.recorder.is_full() {
        ticks.tick().await;
        note_unexpected_ends(testbed, run);
        if testbed.now() >= next_used {
            next_used = testbed.now() + USED_INTERVAL;
            let local = &testbed.cluster.local;
            let usage = |node| used(testbed.now(), node, local.pid(node)?);
            run.used.extend(local.ids().into_iter().filter_map(usage));
        }
    }
    end.cancel();
    while lanes.join_next().await.is_some() {}
    note_unexpected_ends(testbed, run);
}

fn note_unexpected_ends(testbed: &Testbed, run: &mut Run) {
    for (node, end) in testbed.cluster.unexpected_ends() {
        let text = format!("replica {node} ended by itself: {end}");
        run.violations.push(Violation::new("process", text));
    }
}

/// Ends all faults; then a new registration must be acknowledged soon (claim 10).
async fn heal(testbed: &Testbed, when: &str, run: &mut Run) -> Result<(), Error> {
    testbed.heal().await?;
    members::finish_changes(testbed).await?;
    for node in testbed.cluster.nodes() {
        testbed.cluster.until_ready(node, READY_TIMEOUT).await?;
    }
    let deadline = testbed.now() + CONVERGED_WITHIN;
    let topics = testbed.clients.topics();
    if !auditor(testbed, run, 0).register(&topics, deadline).await {
        let text =
            format!("{when}: no new registration was acknowledged within {CONVERGED_WITHIN:?}");
        run.violations.push(Violation::new("convergence", text));
    }
    Ok(())
}

/// A client for what is checked at the present moment of rest: there are two of them.
fn auditor(testbed: &Testbed, run: &Run, which: u64) -> Client {
    let number = AUDITOR + run.convergences.len() as u64 * 2 + which;
    Client::new(number, run.seed, testbed.clients.clone())
}

/// Waits until all replicas have the same leader and the same tables (claim 10), and reads everything at each of them.
async fn converge(testbed: &Testbed, when: &str, run: &mut Run) {
    // Brokers that have just fallen silent expire first.
    let deadline = testbed.now() + CONVERGED_WITHIN + 2 * run.scenario.lease_ttl();
    let (replicas, failed) = loop {
        let replicas = replica_states(testbed).await;
        let complete = replicas.len() == testbed.cluster.nodes().len();
        if complete && is_uniform(&replicas) {
            break (replicas, None);
        }
        if testbed.now() >= deadline {
            break (replicas, Some("they did not come to the same state in time".to_owned()));
        }
        sleep(Duration::from_millis(50)).await;
    };
    let (auditor, at) = (auditor(testbed, run, 1), testbed.now());
    run.convergences.push(Convergence { when: when.to_owned(), at, failed, replicas });
    let period = Names::period(run.struck.1);
    if !auditor.audit(period, testbed.now() + READY_TIMEOUT).await {
        let text = format!("{when}: not every replica answered every read in time");
        run.violations.push(Violation::new("convergence", text));
    }
}

/// The state of each member that answers.
async fn replica_states(testbed: &Testbed) -> Vec<ReplicaState> {
    let (statuses, members) = (testbed.cluster.local.statuses().await, testbed.cluster.nodes());
    let states = statuses.into_iter().filter_map(|(node, status)| {
        let status = status.filter(|_| members.contains(&node))?;
        let digest = u128::from_str_radix(&status.digest, 16).ok()?;
        Some(ReplicaState { node, leader: status.leader, applied: status.applied, digest })
    });
    states.collect()
}
