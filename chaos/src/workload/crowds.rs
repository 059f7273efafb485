//! Load beside the clients: a fleet of brokers that only keep their leases, hundreds of brokers that register at once
//! as they do after a failover, and a stock broker whose registration takes megabytes.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_client::types::{Registration, TopicConfig};
use signpost_client::{BrokerIdentity, Client, LeaseKeeper, LeaseOptions};
use signpost_local::{Error, retry};
use signpost_namesrv::routes::command::RouteCommand;
use signpost_remoting::namesrv::BrokerIdentityHeader;
use signpost_remoting::{RemotingCommand, request};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::remoting::RemotingConnection;
use super::session::{ClientSession, PATIENCE};
use super::settings::{ClientSettings, Names, SharedNames};
use super::stock::registration;
use super::workers::{Workers, backoff};
use crate::checks::harmless::READS_JUDGED_FROM_BYTES;
use crate::history::{Call, Read, ReadTarget};
use crate::scenario::Scenario;

/// How long the brokers of the fleet together may take to register, and to unregister.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause between the starts of two brokers, so that their heartbeats are not synchronized.
const SPREAD: Duration = Duration::from_millis(3);

/// How long the brokers of a storm try to register, and then to unregister.
const STORM_TIMEOUT: Duration = Duration::from_secs(12);
/// Longer than any storm: these brokers send no heartbeats, and unregister.
const STORM_LEASE_TTL: Duration = Duration::from_secs(120);

/// How long a large registration may take, and how long its unregistration may.
const LARGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of each topic's name, and how many bytes it takes in a registration.
const TOPIC_CHARS: usize = 100;
const TOPIC_BYTES: u64 = 350;
/// The numbers of readers lie between those of producers and of stock brokers.
const FIRST_READER: u64 = 1_900_000;
const READERS: u64 = 3;
const READ_INTERVAL: Duration = Duration::from_millis(25);

/// Brokers that only keep their leases.
pub(crate) struct Fleet(Vec<LeaseKeeper>);

impl Fleet {
    /// Registers the fleet of a scenario, which may be empty, and waits until all are registered.
    pub(crate) async fn start(
        client: &Client,
        names: &Names,
        scenario: &Scenario,
    ) -> Result<Fleet, Error> {
        let (brokers, topics) = (scenario.fleet_brokers, scenario.fleet_topics);
        let mut keepers = Vec::new();
        for broker in 0..brokers {
            let name = format!("{}-fleet-{broker}", names.prefix);
            let config =
                TopicConfig { read_queue_nums: 4, write_queue_nums: 4, ..TopicConfig::default() };
            let own = (0..topics).filter(|topic| topic % brokers == broker);
            let topic = |topic| (format!("{}-fleet-topic-{topic}", names.prefix), config.clone());
            let registration = Registration {
                address: format!("{name}.chaos:10911"),
                topics: own.map(topic).collect(),
                lease_ttl_ms: Some(5 * scenario.lease_ttl_ms),
                ..Registration::default()
            };
            let identity = BrokerIdentity { cluster: names.cluster.clone(), name, id: 0 };
            let options = LeaseOptions { incarnation: 1, takeover: false, seed: Some(broker) };
            keepers.push(LeaseKeeper::start(client.clone(), identity, registration, options));
            sleep(SPREAD).await;
        }
        let is_live = |keeper: &&LeaseKeeper| keeper.status().borrow().epoch.is_some();
        let all_registered = || async {
            match keepers.iter().filter(is_live).count() as u64 {
                done if done == brokers => Ok(()),
                done => Err(Error::new(format!("{done} of {brokers} brokers registered in time"))),
            }
        };
        retry(REGISTER_TIMEOUT, Duration::from_millis(50), all_registered).await?;
        Ok(Fleet(keepers))
    }

    /// How often brokers had to register again because their lease had ended: never, if none was
    /// ended early.
    pub(crate) fn registered_again(&self) -> u64 {
        let again = |keeper: &LeaseKeeper| keeper.status().borrow().registrations.saturating_sub(1);
        self.0.iter().map(again).sum()
    }

    /// Unregisters all.
    pub(crate) async fn stop(self) {
        let stopping = self.0.into_iter().map(|keeper| keeper.stop(STOP_TIMEOUT));
        futures_util::future::join_all(stopping).await;
    }
}

/// Registers `count` brokers at once, and unregisters them when all are done, or have given up. The `number` of the storm
/// distinguishes its brokers from those of others. Returns the result, in words.
pub(crate) async fn register_at_once(clients: &ClientSettings, number: u64, count: u64) -> String {
    let clients = ClientSettings { lease_ttl: STORM_LEASE_TTL, ..clients.clone() };
    let topics = [0, 1].map(|topic| format!("{}-storm-{topic}", clients.names.prefix));
    let began = clients.recorder.now();
    let registering = (0..count).map(|broker| {
        let id = crate::history::FIRST_OF_STORMS + number * 10_000 + broker;
        let mut client = ClientSession::new(id, number, &clients);
        let register = RouteCommand::Register(client.register(&topics, false));
        async move {
            let registered = client.insist(register, backoff, began + STORM_TIMEOUT).await;
            (registered.then(|| client.settings.recorder.now()), client)
        }
    });
    let brokers = registering.collect::<JoinSet<_>>().join_all().await;
    let registered: Vec<Duration> = brokers.iter().filter_map(|(at, _)| *at).collect();
    let last = registered.iter().max().copied().unwrap_or(began);
    let deadline = clients.recorder.now() + STORM_TIMEOUT;
    let leaving = brokers.into_iter().filter_map(|(_, mut client)| {
        let unregister = client.unregister(client.epoch?);
        Some(async move { client.insist(unregister, backoff, deadline).await })
    });
    leaving.collect::<JoinSet<_>>().join_all().await;
    let took = (last - began).as_secs_f64();
    format!("{} of {count} brokers registered within {took:.1} s", registered.len())
}

/// Starts clients that only read. They show whether reads go on while a broker with this many bytes comes and goes.
pub(crate) fn start_readers(clients: &ClientSettings, number: u64, bytes: u64) -> Workers {
    let mut readers = Workers::default();
    let count = if bytes >= READS_JUDGED_FROM_BYTES { READERS } else { 0 };
    for id in (0..count).map(|reader| FIRST_READER + number * READERS + reader) {
        readers.spawn(|stop| keep_reading(ClientSession::new(id, number, clients), stop));
    }
    readers
}

/// Reads a route and a key again and again, and writes nothing: a write would wait for a large registration.
async fn keep_reading(mut client: ClientSession, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let ClientSession { settings, random, .. } = &mut client;
        let SharedNames { topics, keys } = settings.shared_names();
        let what = match random.percent(75) {
            true => ReadTarget::Route(random.pick(&topics).clone()),
            false => ReadTarget::Kv(settings.names.namespace.clone(), random.pick(&keys).clone()),
        };
        client.call_any(Call::Read(Read::linearizable(what)), 2 * PATIENCE).await;
        sleep(READ_INTERVAL).await;
    }
}

/// Registers one broker, which serves at this address, with about `bytes` of topics at one of the replicas, and unregisters
/// it again. The `number` distinguishes it from others. Returns the result, in words.
pub(crate) async fn register_large(
    clients: &ClientSettings,
    number: u64,
    serves_at: SocketAddr,
    bytes: u64,
) -> Result<String, Error> {
    let replicas = (clients.remoting)();
    let at = usize::try_from(number).unwrap_or(0) % replicas.len().max(1);
    let (_, replica) = replicas.get(at).ok_or_else(|| Error::new("there are no replicas"))?;
    let key = clients.names.broker(format!("large-{number}"));
    // A replica that dials the broker to see whether it is alive must find an open port.
    let _listener = TcpListener::bind(serves_at).await?;
    let names = (0..(bytes / TOPIC_BYTES).max(1)).map(|topic| format!("{}-{topic}-", key.name));
    let topics: Vec<String> = names.map(|name| format!("{name:x<TOPIC_CHARS$}")).collect();
    let register = registration(&key, serves_at, &topics);
    let mebibytes = register.body.len() as f64 / f64::from(1 << 20);
    let mut wire = RemotingConnection::new(clients, replica.clone());
    wire.ask(register, LARGE_TIMEOUT).await.map_err(Error::new)?;
    let took = wire.sent_at.elapsed().as_secs_f64();
    let leave = BrokerIdentityHeader {
        broker_name: key.name,
        broker_addr: serves_at.to_string(),
        cluster_name: key.cluster,
        broker_id: key.id,
    };
    let leave = RemotingCommand::request(request::UNREGISTER_BROKER).with_ext(leave.to_ext());
    wire.ask(leave, LARGE_TIMEOUT).await.map_err(Error::new)?;
    let count = topics.len();
    Ok(format!("{count} topics in {mebibytes:.1} MiB, registered after {took:.1} s"))
}
