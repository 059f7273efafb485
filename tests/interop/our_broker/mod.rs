//! Stock producers, push consumers and `mqadmin` of both versions with the embedded broker, found
//! through 9876 of the name replicas.
//!
//! | file | shows |
//! | --- | --- |
//! | [`sends`] | sync, async, one-way, batch, ordered and delayed sends, and what a consumer is given of them |
//! | [`whole`] | bodies, compressions, properties, keys, ids and places byte for byte, in both directions |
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

use std::path::PathBuf;

use self::ours::Ours;
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::clients::Clients;
use crate::support::stock::{Version, start_cluster};

/// The clients of one version.
struct Side {
    version: Version,
    /// Goes into the names of its topics and groups.
    name: &'static str,
    name_servers: String,
    /// For its tools, and for a test's own files.
    home: PathBuf,
    /// The two members of its group.
    one: Clients,
    two: Option<Clients>,
}

impl Side {
    async fn start(cluster: &Cluster, version: Version, name: &'static str) -> Self {
        let name_servers = cluster.namesrv_addr();
        let home = |of: &str| cluster.directory(&format!("clients-{name}/{of}"));
        let (first, second) = (home("one"), home("two"));
        let (one, two) = tokio::join!(
            Clients::start(version, &name_servers, &first),
            Clients::start(version, &name_servers, &second),
        );
        Self { version, name, name_servers, home: home("tools"), one, two: Some(two) }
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
    let (mut four, mut five) = tokio::join!(
        Side::start(&cluster, Version::Four, "four"),
        Side::start(&cluster, Version::Five, "five"),
    );
    tokio::join!(sends::all_kinds(&mut four), sends::all_kinds(&mut five));
    tokio::join!(groups::quiet_and_takeover(&mut four), groups::quiet_and_takeover(&mut five));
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
