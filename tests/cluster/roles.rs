//! Random changes of role, judged by a stock name server's rules. `tests/interop/roles.rs` runs such a server beside.

use crate::support::cluster::{Cluster, Settings};
use crate::support::roles::change_at_random;

#[tokio::test]
async fn groups_have_the_addresses_that_a_stock_name_server_would_have() {
    let mut cluster = Cluster::start(Settings::default().option("brake-share", 1.0)).await;
    let servers = cluster.name_servers();
    change_at_random(&mut cluster, &servers).await;
}
