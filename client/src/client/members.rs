//! How a client finds replicas that replace those that it was given.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Client;
use crate::call::{Floor, Request};
use crate::connection::RawAnswer;
use crate::options::parse_replica;
use crate::types::{ClusterStatus, headers};

/// How often a client that makes no other calls checks whether the members have changed. Replacing all replicas takes
/// longer, because each must catch up before the next one is replaced.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Adds replicas that were known in an earlier run ([`Client::replicas`]). The client asks them when the replicas that
    /// it was given are gone, and only as replicas of the cluster with this uuid. Invalid addresses are ignored.
    pub fn add_known_members(&self, cluster: Option<String>, members: &[String]) {
        self.shared.replicas.lock().former_cluster = cluster;
        let members = members.iter().filter_map(|member| parse_replica(member).ok());
        members.for_each(|member| self.shared.replicas.lock().add(member, true));
    }

    /// Tracks the membership even if only one replica was given. For callers that may outlive the given replicas.
    pub fn follow_members(&self) {
        self.shared.replicas.lock().follows_members = true;
    }

    /// Asks for the members in the background, if this answer names a later membership than the known one.
    pub(crate) fn look_for_members(&self, answer: &RawAnswer) {
        let Some(index) = membership_index(answer) else { return };
        let cluster = answer.freshness.cluster.as_deref();
        if self.shared.replicas.lock().are_members_due(cluster, index, Instant::now()) {
            let client = self.clone();
            tokio::spawn(async move { client.fetch_members().await });
        }
    }

    /// Checks periodically whether the members have changed. Never returns.
    pub(crate) async fn keep_looking_for_members(&self) {
        let request = Request::read("/livez", Floor::NotIndexed);
        loop {
            sleep(LOOK_INTERVAL).await;
            // `call` checks each answer for a newer membership.
            let _ = self.call(&request).await;
        }
    }

    async fn fetch_members(&self) {
        let request = Request::read("/v1/cluster", Floor::NotIndexed);
        // If there is no answer, the next call leads to another try.
        let Ok(raw) = self.shared.call(&request, self.call_timeout).await else { return };
        let Some(index) = membership_index(&raw) else { return };
        let Ok(status) = raw.parse::<ClusterStatus>() else { return };
        let said = status.value.members.iter().map(|member| parse_replica(&member.http));
        let members: Vec<String> = said.filter_map(Result::ok).collect();
        tracing::debug!(index, ?members, "the members of the name cluster");
        self.shared.replicas.lock().set_members(status.freshness.cluster, index, members);
    }
}

fn membership_index(answer: &RawAnswer) -> Option<u64> {
    answer.headers.get(headers::MEMBERS)?.to_str().ok()?.parse().ok()
}
