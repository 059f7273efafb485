//! Stock producers, push consumers and `mqadmin` of both versions with the embedded broker, found
//! through 9876 of the name replicas.
//!
//! | file | shows |
//! | --- | --- |
//! | [`sends`] | ordered and delayed sends, and what a consumer is given of them |
//! | [`whole`] | each kind of send: bodies, compressions, properties, keys, ids, places byte for byte, both directions |
//! | [`groups`] | a group of two: exactly once in the quiet case, takeover, tags, retries and dead letters, offsets after a kill -9 |
//! | [`everyday`] | lite pull, traces, resets, dead letters of ordered consumers, and what is refused |
//! | [`tools`] | `mqadmin` |
//! | [`ours`] | the broker's process, and what it is asked directly |

mod everyday;
mod groups;
mod ours;
mod sends;
mod tools;
mod whole;

use self::ours::Ours;
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::clients::Clients;
use crate::support::stock::{Version, start_cluster};

/// The clients of one version.
struct Side {
    version: Version,
    /// Goes into the names of its topics and groups.
    name: &'static str,
    clients: Clients,
}

impl Side {
    /// The sides of 4.9.7 and of 5.5.1.
    async fn start_both(cluster: &Cluster) -> (Self, Self) {
        let start = async |version, name| {
            let (servers, home) = (cluster.namesrv_addr(), cluster.directory(name));
            Self { version, name, clients: Clients::start(version, &servers, &home).await }
        };
        tokio::join!(start(Version::Four, "four"), start(Version::Five, "five"))
    }

    /// A topic or group of this side.
    fn named(&self, what: &str) -> String {
        format!("{what}-{}", self.name)
    }
}

#[tokio::test]
async fn stock_clients_are_served_by_our_broker() {
    let Some(mut cluster) = start_cluster(Settings::default()).await else { return };
    let mut broker = Ours::start(&mut cluster).await;
    let (mut four, mut five) = Side::start_both(&cluster).await;
    tokio::join!(sends::all_kinds(&mut four), sends::all_kinds(&mut five));
    tokio::join!(
        groups::quiet_and_takeover(&mut four, &cluster),
        groups::quiet_and_takeover(&mut five, &cluster)
    );
    tokio::join!(groups::failures(&mut four, &broker), groups::failures(&mut five, &broker));
    // One after the other: both change the permission of the same broker.
    tools::mqadmin(&four, &broker, &cluster).await;
    tools::mqadmin(&five, &broker, &cluster).await;

    tokio::join!(
        groups::leave_with_offsets(&mut four, &broker, &cluster),
        groups::leave_with_offsets(&mut five, &broker, &cluster),
    );
    broker.kill_and_restart(&cluster).await;
    tokio::join!(groups::go_on(&mut four), groups::go_on(&mut five));
    broker.said_nothing_unexpected();
}
