//! Stock producers, push consumers and `mqadmin` of both versions with the embedded broker, found
//! through 9876 of the name replicas.
//!
//! | file | shows |
//! | --- | --- |
//! | [`whole`] | bodies, compressions, properties, keys, ids and places byte for byte, in both directions |
//! | [`groups`] | ordered and delayed messages; a group of two: exactly once in the quiet case, takeover, tags, retries and dead letters, offsets after a kill -9 |
//! | [`everyday`] | lite pull, traces, resets, dead letters of ordered consumers, and what is refused |
//! | [`tools`] | `mqadmin` |

mod everyday;
mod groups;
mod tools;
mod whole;

use std::net::SocketAddr;

use signpost_remoting::message::StoredMessage;
use signpost_remoting::{Client, RemotingCommand, request};
use signpost_testkit::requests::command;
use signpost_testkit::wait::{until, until_seen};

use crate::support::calls::{self, client};
use crate::support::cluster::{Cluster, Settings};
use crate::support::logs;
use crate::support::process::Process;
use crate::support::stock::clients::Clients;
use crate::support::stock::{Version, start_cluster};

const NAME: &str = "ours";
/// Level 2 is what delayed messages use; retries begin at level 3.
const DELAY_LEVELS: (&str, &str) = ("delay-levels", "1s,2s,500ms,500ms,500ms,500ms");

/// The embedded broker beside a name cluster.
struct Ours {
    address: SocketAddr,
    process: Process,
    client: Client,
}

impl Ours {
    /// Runs, and is registered.
    async fn start(cluster: &mut Cluster) -> Self {
        let address = cluster.port();
        let process = cluster.start_broker(NAME, address, &[DELAY_LEVELS]);
        cluster.same_everywhere("/v1/routes/TBW102", |seen| seen.status == 200).await;
        Self { address, process, client: client() }
    }

    /// kill -9, another start, and its first answer.
    async fn kill_and_restart(&mut self, cluster: &Cluster) {
        self.process.kill();
        self.process = cluster.start_broker(NAME, self.address, &[DELAY_LEVELS]);
        let asked = || RemotingCommand::request(request::GET_BROKER_RUNTIME_INFO);
        until("our broker answers", || calls::ask(&self.client, self.address, asked())).await;
    }

    /// Its log has no warning that does not belong to what happens here.
    fn said_nothing_unexpected(&self) {
        let allowed = ["cut the commit log's torn tail, never acknowledged"];
        assert_eq!(logs::unexpected(&self.process.log(), &allowed), Vec::<String>::new());
    }

    /// An offset that one of 14, 30 and 31 answers.
    async fn offset(&self, code: i32, fields: &[(&str, &str)]) -> Result<i64, String> {
        let answer = calls::done(&self.client, self.address, command(code, fields)).await?;
        Ok(answer.ext.get("offset").and_then(|offset| offset.parse().ok()).expect("an offset"))
    }

    /// All messages of a queue, as they are stored.
    async fn queue(&self, topic: &str, queue_id: i32) -> Vec<StoredMessage> {
        calls::messages(&self.client, self.address, topic, queue_id).await.expect("records")
    }

    /// The first message of a topic of one queue, once it is there.
    async fn first(&self, topic: &str) -> StoredMessage {
        // The topic may be created with its first message.
        let read = || calls::messages(&self.client, self.address, topic, 0);
        until_seen(&format!("{topic} has a message"), read, |all| !all.is_empty()).await.remove(0)
    }
}

/// The clients of one version.
struct Side {
    version: Version,
    /// Goes into the names of its topics and groups.
    name: &'static str,
    clients: Clients,
}

impl Side {
    /// The sides of 4.9.7 and of 5.5.0.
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
    tokio::join!(groups::all_kinds(&mut four), groups::all_kinds(&mut five));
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
