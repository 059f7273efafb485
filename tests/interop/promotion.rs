//! A master hangs; its slave is stopped and comes back as the master, under the same name with id
//! 0. It takes the master's place at one index: no replica ever shows a name without a master, and
//! the old master's end changes nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use signpost_testkit::wait::until_true;
use tokio::task::JoinSet;

use crate::routes::{Watch, of};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;
use crate::support::stock::broker::Broker;
use crate::support::stock::{Version, start_cluster};

const NAME: &str = "broker-a";

#[tokio::test]
async fn a_promoted_slave_takes_the_masters_place_at_one_index() {
    let Some(mut cluster) = start_cluster(Settings::default()).await else { return };
    let mut master = Broker::prepare(&mut cluster, Version::Five, NAME, 0);
    let mut slave = Broker::prepare(&mut cluster, Version::Five, NAME, 1);
    tokio::join!(master.run(), slave.run());
    shown(&cluster, &[&master, &slave]).await;

    let states = Arc::<Mutex<States>>::default();
    let readers = cluster.http_servers().into_iter().map(|at| read(at, Arc::clone(&states)));
    let mut readers = JoinSet::from_iter(readers);
    master.process().pause().await;
    slave.stop().await;
    slave.id = 0;
    slave.run().await;
    shown(&cluster, &[&slave]).await;

    // Killing the old master must not remove the new master's registration.
    let watch = Watch::start(&cluster.name_servers(), NAME, &of([&slave]));
    master.kill();
    // Each poll takes at least 20 ms, so 150 polls last well beyond the grace period for closed connections.
    let is_enough = || cluster.name_servers().iter().all(|at| watch.answers_of(*at) >= 150);
    until_true("routes are looked at for a while", is_enough).await;
    watch.stop().await;
    shown(&cluster, &[&slave]).await;

    assert!(readers.try_join_next().is_none(), "a reader has failed");
    readers.shutdown().await;
    let states = states.lock();
    eprintln!("what the replicas showed, by index: {states:?}");
    let mut masters = Vec::from_iter(states.values().map(|ids| ids.get(&0).cloned()));
    masters.dedup();
    assert_eq!(masters, [&master, &slave].map(|one| Some(one.address.to_string())));
}

/// Waits until every replica shows exactly these brokers.
async fn shown(cluster: &Cluster, brokers: &[&Broker]) {
    let ids = BTreeMap::from_iter(brokers.iter().map(|one| (one.id, one.address.to_string())));
    let path = format!("/v1/routes/{NAME}?consistency=local");
    cluster.same_everywhere(&path, |seen| addresses(&seen.json()) == ids).await;
}

fn addresses(route: &Value) -> BTreeMap<i64, String> {
    serde_json::from_value(route["brokerDatas"][0]["brokerAddrs"].clone()).unwrap_or_default()
}

/// By index: what the replicas showed since the change at that index. Equal indices, equal answers.
type States = BTreeMap<u64, BTreeMap<i64, String>>;

/// Records every change that a replica shows, by long polling.
async fn read(replica: SocketAddr, states: Arc<Mutex<States>>) {
    let local = format!("/v1/routes/{NAME}?consistency=local");
    let mut path = local.clone();
    loop {
        let seen = http::get(replica, &path).await.expect("a replica that nobody harms");
        let (modified, index) = seen.modified().zip(seen.index()).expect("it says so");
        let shown = if seen.status == 200 { addresses(&seen.json()) } else { BTreeMap::new() };
        let known = states.lock().entry(modified).or_insert_with(|| shown.clone()).clone();
        assert_eq!(known, shown, "{replica} at index {modified}");
        path = format!("{local}&index={}&wait=5s", index.max(modified));
    }
}
