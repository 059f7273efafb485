//! The broker's process, and what it is asked directly.

use std::net::SocketAddr;

use signpost_remoting::message::StoredMessage;
use signpost_remoting::{Client, RemotingCommand, request};
use signpost_testkit::requests::command;
use signpost_testkit::wait::{until, until_seen};

use crate::support::calls::{self, client};
use crate::support::cluster::Cluster;
use crate::support::process::Process;

pub(super) const NAME: &str = "ours";
/// Level 2 is what delayed messages use; retries begin at level 3.
const DELAY_LEVELS: (&str, &str) = ("delay-levels", "1s,2s,500ms,500ms,500ms,500ms");

/// The embedded broker beside a name cluster.
pub(super) struct Ours {
    pub(super) address: SocketAddr,
    process: Process,
    client: Client,
}

impl Ours {
    /// Starts the broker, and waits until every replica routes to it.
    pub(super) async fn start(cluster: &mut Cluster) -> Self {
        let (process, address) = cluster.broker_with(NAME, &[DELAY_LEVELS]).await;
        cluster.same_everywhere("/v1/routes/TBW102", |seen| seen.status == 200).await;
        Self { address, process, client: client() }
    }

    /// Kills the broker with -9, starts it again, and waits for its first answer.
    pub(super) async fn kill_and_restart(&mut self, cluster: &Cluster) {
        self.process.kill();
        self.process = cluster.start_broker(NAME, self.address, &[DELAY_LEVELS]);
        let asked = || RemotingCommand::request(request::GET_BROKER_RUNTIME_INFO);
        until("our broker answers", || calls::ask(&self.client, self.address, asked())).await;
    }

    /// Asserts that the broker's log has no unexpected warning.
    pub(super) fn said_nothing_unexpected(&self) {
        self.process.assert_clean_log(&["cut the commit log's torn tail"]);
    }

    /// The offset in the answer to `QUERY_CONSUMER_OFFSET`, `GET_MAX_OFFSET` or `GET_MIN_OFFSET`.
    pub(super) async fn offset(&self, code: i32, fields: &[(&str, &str)]) -> Result<i64, String> {
        let answer = calls::done(&self.client, self.address, command(code, fields)).await?;
        Ok(answer.ext.get("offset").and_then(|offset| offset.parse().ok()).expect("an offset"))
    }

    /// All messages of a queue, as they are stored.
    pub(super) async fn queue(&self, topic: &str, queue_id: i32) -> Vec<StoredMessage> {
        calls::messages(&self.client, self.address, topic, queue_id).await.expect("records")
    }

    /// The first message of a topic of one queue, once it is there.
    pub(super) async fn first(&self, topic: &str) -> StoredMessage {
        // The topic may be created with its first message.
        let read = || calls::messages(&self.client, self.address, topic, 0);
        until_seen(&format!("{topic} has a message"), read, |all| !all.is_empty()).await.remove(0)
    }
}
