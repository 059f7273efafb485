//! Hundreds of brokers that register at once, as they all do after a failover.

use std::time::Duration;

use tokio::task::JoinSet;

use super::client::{Client, ClientSettings};

/// Longer than any storm: these brokers send no heartbeats, and unregister.
const LEASE_TTL: Duration = Duration::from_secs(120);
/// Clients of other kinds have lower numbers.
const FIRST_BROKER: u64 = 2_000_000;

/// Registers `count` brokers at once, and unregisters them when all are done, or have given up after `within`. The
/// `number` of the storm distinguishes its brokers from those of others. Returns what came of it, in words.
pub(crate) async fn register_at_once(
    clients: &ClientSettings,
    number: u64,
    count: u64,
    within: Duration,
) -> String {
    let clients = ClientSettings { lease_ttl: LEASE_TTL, ..clients.clone() };
    let topics = [0, 1].map(|topic| format!("{}-storm-{topic}", clients.names.prefix));
    let began = clients.recorder.now();
    let registering = (0..count).map(|broker| {
        let id = FIRST_BROKER + number * 10_000 + broker;
        let mut client = Client::new(id, number, clients.clone());
        let (topics, recorder) = (topics.clone(), clients.recorder.clone());
        async move {
            let registered = client.register(&topics, began + within).await;
            (client, registered.then(|| recorder.now()))
        }
    });
    let brokers = registering.collect::<JoinSet<_>>().join_all().await;
    let registered: Vec<Duration> = brokers.iter().filter_map(|(_, at)| *at).collect();
    let last = registered.iter().max().copied().unwrap_or(began);
    let deadline = clients.recorder.now() + within;
    let leaving = brokers.into_iter().map(|(client, _)| client.unregister(deadline));
    leaving.collect::<JoinSet<_>>().join_all().await;
    let took = (last - began).as_secs_f64();
    format!("{} of {count} brokers registered within {took:.1} s", registered.len())
}
