//! The phases of a run that judges messages: start, faults under load, recovery, and rest.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use signpost_client::Client;
use signpost_client::types::{GroupEntry, GroupMember};
use signpost_local::{Error, lock, retry};
use signpost_mq::ProducerConfig;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::clients::{connect, pull, send, watch_group};
use super::consumer::HandledFile;
use super::events::{Entry, Event, History};
use super::faults::{Injector, Struck};
use super::processes::Processes;
use super::{GROUP, MessageRun, MessageRunKind, TOPIC};
use crate::checks::messages::handled;
use crate::random::Random;

/// The topic's queues on each broker.
const QUEUES: u32 = 4;
/// Sends of one producer that are under way at once.
const SENDERS: usize = 4;
/// How long anything may take while there is no fault. It is generous, because the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks at something that is awaited.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Plays the run up to the moment when all logs are at rest.
pub(super) async fn play(
    processes: &Processes,
    told: fn(&Struck),
    stop: &CancellationToken,
    run: &mut MessageRun,
) -> Result<(), Error> {
    let names = processes.cluster.client()?;
    let file = HandledFile::create(&processes.handled)?;
    let started = stop.run_until_cancelled(start(processes, &names)).await;
    let client = started.ok_or_else(|| Error::new("it was stopped before it had begun"))??;
    let queues = until(|| client.queues(TOPIC)).await.map_err(Error::new)?;
    let mut producers = Vec::new();
    for addresses in processes.addresses.iter().cycle().take(run.scenario.producers as usize) {
        // Without a retry after an unknown outcome, no message may be stored twice.
        let config = ProducerConfig { retry_unknown: false, ..ProducerConfig::default() };
        let client = until(|| connect(addresses)).await.map_err(Error::new)?;
        producers.push(client.producer_with(config).map_err(Error::new)?);
    }

    let history = History::new();
    let (struck, violations) = (Mutex::default(), Mutex::default());
    let injector =
        Injector { processes, names: &names, history: &history, told, struck, violations };
    let (sends_end, reads_end) = (CancellationToken::new(), CancellationToken::new());
    let senders = producers.iter().flat_map(|producer| [producer; SENDERS]).enumerate();
    let senders = join_all(senders.map(|(n, producer)| send(n, producer, &history, &sends_end)));
    let of_brokers = queues.chunk_by(|a, b| a.broker_name == b.broker_name);
    let pulls = join_all(of_brokers.map(|queues| pull(&client, queues, &history, &reads_end)));
    let not_recovered = |why| lock(&injector.violations).push(why);
    let faults_and_recovery = async {
        let _ends_senders = sends_end.clone().drop_guard();
        inject(&injector, run, stop).await?;
        let healed = history.entries().len();
        let recovered = until(|| async {
            all_acknowledge(processes, &history.entries()[healed..])?;
            in_sync(processes, &names, |_, _| true).await
        });
        recovered.await.map_err(not_recovered).ok();
        Ok::<_, Error>(())
    };
    let load = async {
        let _ends_readers = reads_end.clone().drop_guard();
        tokio::join!(faults_and_recovery, senders).0?;
        let caught_up = until(|| async {
            let missing = handled(&history.entries(), GROUP).violations.len();
            if missing == 0 { Ok(()) } else { Err(missing) }
        });
        // The checker names what is missing.
        caught_up.await.ok();
        Ok::<_, Error>(())
    };
    let (loaded, watched, _) =
        tokio::join!(load, watch_group(&client, file, &history, &reads_end), pulls);
    loaded.and(watched.map_err(Error::from))?;

    for target in &processes.targets {
        let ended = processes.revive(target).await?;
        lock(&injector.violations).extend(ended);
    }
    for consumer in processes.consumers() {
        processes.kill(consumer).await;
    }
    let quiet = Instant::now();
    let is_level = |group: &GroupEntry, member: &GroupMember| {
        let is_news =
            member.heard_ms.is_some_and(|ms| u128::from(ms) < quiet.elapsed().as_millis());
        is_news && member.max_offset == group.members[0].max_offset
    };
    match until(|| in_sync(processes, &names, is_level)).await {
        Ok(elections) => run.elections = elections,
        Err(why) => not_recovered(why),
    }
    run.faults = std::mem::take(&mut lock(&injector.struck));
    run.violations = std::mem::take(&mut lock(&injector.violations));
    run.history = std::mem::take(&mut history.entries());
    Ok(())
}

/// Starts all processes, and creates the topic. Returns a client of the name cluster's HTTP API.
async fn start(processes: &Processes, names: &Client) -> Result<signpost_mq::Client, Error> {
    processes.cluster.start().await?;
    until(|| names.finish_upgrade()).await.map_err(Error::new)?;
    for target in processes.targets.iter().filter(|target| target.broker().is_some()) {
        processes.start(target).await?;
    }
    let client = until(|| connect(&processes.addresses[0])).await.map_err(Error::new)?;
    let brokers: BTreeSet<&str> = processes.brokers().map(|(_, broker)| broker).collect();
    let ready = until(|| async {
        in_sync(processes, names, |_, _| true).await?;
        client.create_topic(TOPIC, QUEUES).await.map_err(|error| error.to_string())?;
        let queues = client.queues(TOPIC).await.map_err(|error| error.to_string())?;
        let is_whole = queues.len() == brokers.len() * QUEUES as usize;
        is_whole.then_some(()).ok_or_else(|| "not all brokers are registered".to_owned())
    });
    ready.await.map_err(|why| Error::new(format!("the brokers do not come up: {why}")))?;
    for consumer in processes.consumers() {
        processes.start(consumer).await?;
    }
    Ok(client)
}

/// Strikes all processes until the time is up or the history is full, and leaves them well.
async fn inject(
    injector: &Injector<'_>,
    run: &MessageRun,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let end = stop.child_token();
    let lanes = (0..).zip(&injector.processes.targets);
    let lanes = lanes.map(|(n, target)| injector.strike(target, Random::fork(run.seed, n), &end));
    let clock = async {
        let history = injector.history;
        while !end.is_cancelled()
            && history.now() < run.scenario.duration()
            && history.entries().len() < run.scenario.operations_max
        {
            sleep(LOOK_INTERVAL).await;
        }
        end.cancel();
        Ok(())
    };
    tokio::try_join!(try_join_all(lanes), clock).map(drop)
}

/// Whether every broker has acknowledged one of these sends.
fn all_acknowledge(processes: &Processes, entries: &[Entry]) -> Result<(), String> {
    let has = |broker: &str, entry: &Entry| matches!(&entry.event, Event::Acknowledged { place, .. } if place.broker == broker);
    match processes.brokers().find(|(_, broker)| !entries.iter().any(|entry| has(broker, entry))) {
        Some((_, broker)) => Err(format!("{broker} acknowledges no send")),
        None => Ok(()),
    }
}

/// Whether all members of all groups are alive, in sync, and as `also` wants them. Returns the number of elections after
/// the first ones.
async fn in_sync(
    processes: &Processes,
    names: &Client,
    also: impl Fn(&GroupEntry, &GroupMember) -> bool,
) -> Result<u64, String> {
    if processes.kind == MessageRunKind::Consumers {
        return Ok(0);
    }
    let groups = names.groups().await.map_err(|error| error.to_string())?.value.groups;
    let well = |group: &GroupEntry| {
        let is_well = |member: &&GroupMember| member.alive && member.in_sync && also(group, member);
        if group.problem.is_some() { 0 } else { group.members.iter().filter(is_well).count() }
    };
    if groups.iter().map(well).sum::<usize>() != processes.brokers().count() {
        let groups = serde_json::to_string(&groups).unwrap_or_default();
        return Err(format!("not all members are in sync: {groups}"));
    }
    Ok(groups.iter().map(|group| u64::try_from(group.master_epoch - 1).unwrap_or(0)).sum())
}

/// Tries until it succeeds, or time is up.
async fn until<T, E, F>(attempt: impl Fn() -> F) -> Result<T, String>
where
    E: std::fmt::Display,
    F: Future<Output = Result<T, E>>,
{
    let ended = retry(PATIENCE, LOOK_INTERVAL, attempt).await;
    ended.map_err(|why| format!("after {} s without a fault: {why}", PATIENCE.as_secs()))
}
