//! Brokers change their roles, crash, stop and return at random. They know the replicas and a stock name server.

use crate::support::cluster::Settings;
use crate::support::roles::change_at_random;
use crate::support::stock::servers::name_server;
use crate::support::stock::{Version, start_cluster};

#[tokio::test]
async fn replicas_and_a_stock_name_server_list_the_same_addresses() {
    let settings = Settings::default().option("brake-share", 1.0);
    let Some(mut cluster) = start_cluster(settings).await else { return };
    let (address, home) = (cluster.port(), cluster.directory("namesrv"));
    let _stock = name_server(Version::Five, address, &home, &[]).await;
    let servers = [cluster.name_servers(), vec![address]].concat();
    change_at_random(&mut cluster, &servers).await;
}
