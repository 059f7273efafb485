//! Registrations as tests make them.

use std::time::Duration;

use signpost_client::types::{BrokerEntry, Heartbeat, Registered, Registration, TopicConfig};
use signpost_client::{
    BrokerIdentity, CallError, Client, LeaseKeeper, LeaseOptions, LeaseStatus, ReadMode,
};
use signpost_testkit::wait::PATIENCE;
use tokio::time::{Instant, sleep_until, timeout};

/// The RocketMQ cluster of all test brokers.
pub(crate) const CLUSTER: &str = "C";

/// The master of this name.
pub(crate) fn identity(name: &str) -> BrokerIdentity {
    BrokerIdentity { cluster: CLUSTER.to_owned(), name: name.to_owned(), id: 0 }
}

/// The HTTP path of the registration of the master of this name.
pub(crate) fn path(name: &str) -> String {
    format!("/v1/brokers/{CLUSTER}/{name}/0")
}

/// A registration with these topics; the address follows from the name.
pub(crate) fn registration(name: &str, topics: &[&str]) -> Registration {
    let config = TopicConfig { read_queue_nums: 4, write_queue_nums: 4, ..TopicConfig::default() };
    let topics = topics.iter().map(|topic| ((*topic).to_owned(), config.clone())).collect();
    Registration { address: format!("{name}.test:10911"), topics, ..Registration::default() }
}

/// A [`registration`] that is the `seq`th write of the process with this incarnation.
pub(crate) fn claimed(name: &str, topics: &[&str], incarnation: u64, seq: u64) -> Registration {
    Registration { incarnation: Some(incarnation), seq: Some(seq), ..registration(name, topics) }
}

/// Registers a broker, as the `seq`th write of the process with this incarnation.
pub(crate) async fn register(
    client: &Client,
    name: &str,
    topics: &[&str],
    (incarnation, seq): (u64, u64),
) -> Result<Registered, CallError> {
    let registration = claimed(name, topics, incarnation, seq);
    Ok(client.register(&identity(name), &registration, false).await?.value)
}

/// A heartbeat of the first process of this name.
pub(crate) async fn heartbeat(client: &Client, name: &str, epoch: u64) -> Result<(), CallError> {
    let heartbeat = Heartbeat { incarnation: Some(1), epoch };
    client.heartbeat(&identity(name), heartbeat).await.map(drop)
}

/// A broker that keeps its registration alive, and is registered.
pub(crate) async fn keep(client: Client, name: &str, topics: &[&str]) -> LeaseKeeper {
    keep_as(client, name, registration(name, topics)).await
}

/// Like [`keep`], with any registration.
pub(crate) async fn keep_as(client: Client, name: &str, registration: Registration) -> LeaseKeeper {
    let options = LeaseOptions { incarnation: 1, takeover: false, seed: Some(1) };
    let keeper = LeaseKeeper::start(client, identity(name), registration, options);
    status(&keeper, "it is registered", |status| status.epoch.is_some()).await;
    keeper
}

/// Waits until a keeper's status is as wished.
pub(crate) async fn status(
    keeper: &LeaseKeeper,
    what: &str,
    wished: impl FnMut(&LeaseStatus) -> bool,
) -> LeaseStatus {
    let mut status = keeper.status();
    if let Ok(Ok(reached)) = timeout(PATIENCE, status.wait_for(wished)).await {
        return reached.clone();
    }
    panic!("not within {PATIENCE:?}: {what}; it is {:?}", *status.borrow())
}

/// Waits until a keeper has renewed `more` times from now on.
pub(crate) async fn renewed(keeper: &LeaseKeeper, more: u64) -> LeaseStatus {
    let goal = keeper.status().borrow().renewals + more;
    status(keeper, "it has renewed", |status| status.renewals >= goal).await
}

/// All brokers, by a linearizable read.
pub(crate) async fn listed(client: &Client) -> Vec<BrokerEntry> {
    client.brokers(ReadMode::Linearizable).await.expect("a list").value.brokers
}

/// Asserts that every linearizable list of brokers before `until` shows this registration. `after` names what kept it.
pub(crate) async fn listed_until(
    client: &Client,
    name: &str,
    epoch: u64,
    until: Instant,
    after: &str,
) {
    loop {
        let asked = Instant::now();
        let listed = listed(client).await;
        if Instant::now() >= until {
            // This read ended too late to prove anything. The first read is in time, unless the machine stalls.
            return;
        }
        let mine = listed.iter().find(|entry| entry.name == name);
        let (held, early) = (mine.map(|entry| entry.epoch), until - asked);
        assert_eq!(held, Some(epoch), "{name}: lost after {after}, {early:?} too early");
        // The reads come closer together towards the end, so that a lease that ends only a little early is noticed.
        sleep_until(asked + (early / 4).max(Duration::from_millis(10))).await;
    }
}
