//! A broker on 9876 that closes its connection to one replica and keeps the others stays; once the
//! last is closed it is gone everywhere, long before its lease has ended. When a load balancer closes
//! every connection, the brokers that are still alive stay in the routes.

use std::time::Duration;

use crate::support::cluster::{Cluster, Settings};
use crate::support::proxy::Proxy;
use crate::support::scripted::ScriptedBroker;

/// So long a broker has for coming back, and once more.
const TWO_GRACES: Duration = Duration::from_millis(2_500);

#[tokio::test]
async fn who_closes_one_connection_stays_and_who_closes_all_goes() {
    let mut cluster = Cluster::start(Settings::default()).await;
    let (leader, followers) = cluster.roles().await;
    let (at, to_leader) = (cluster.port(), [cluster.remoting(leader)]);
    // No replica knows the name: they dial the host that its connections come from.
    let broker = ScriptedBroker::start_at("stock", at, "stock.test", &to_leader).await;
    let to_others = followers.map(|id| broker.connection_to(cluster.remoting(id)));
    // Each replica has seen it renew the same epoch.
    for _ in 0..2 {
        for connection in to_others.iter().chain([&broker]) {
            connection.register(0).await;
        }
    }
    cluster.until_routed("stock", true).await;
    for connection in to_others {
        connection.kill();
        cluster.stay_routed(TWO_GRACES, &["stock"]).await;
    }
    broker.kill();
    cluster.until_routed("stock", false).await;
}

/// Several times the grace for those who come back.
const SPAN: Duration = Duration::from_secs(5);

/// A load balancer that restarts closes every connection of every broker. They live, and come back with
/// their next registration, 30 s later: nobody is taken away meanwhile.
#[tokio::test]
async fn a_load_balancer_that_closes_every_connection_takes_nobody_away() {
    let cluster = Cluster::start(Settings::default()).await;
    let mut proxies = Vec::new();
    for name_server in cluster.name_servers() {
        proxies.push(Proxy::start(&[name_server]).await);
    }
    let name_servers: Vec<_> = proxies.iter().map(|proxy| proxy.address).collect();
    let names = ["one", "two", "three"];
    let mut brokers = Vec::new();
    for name in names {
        brokers.push(ScriptedBroker::routed(&cluster, name, &name_servers).await);
    }
    for proxy in &proxies {
        proxy.close_all().await;
    }
    cluster.stay_routed(SPAN, &names).await;
    // One ends before it has come back: nobody has a connection that could tell.
    brokers.pop().expect("there are three").kill_until_gone(&cluster).await;
    cluster.until_routed("one", true).await;
}
