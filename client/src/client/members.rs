//! How a client finds replicas that replace those that it was given.

use std::time::Duration;

use hyper::HeaderMap;
use tokio::time::{Instant, sleep};

use super::{Client, parse};
use crate::call::{Floor, Request};
use crate::options::parse_replica;
use crate::outcome::Freshness;
use crate::types::{ClusterStatus, headers};

/// How often a client that makes no other calls looks whether the members have changed. Replacing all replicas takes
/// longer, because each must catch up before the next one is replaced.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Adds replicas that were known in an earlier run ([`Client::replicas`]). The client asks them when those that it was
    /// given are gone. What cannot be an address is ignored.
    pub fn add_known_members<I>(&self, members: I)
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        let members = members.into_iter().filter_map(|member| parse_replica(member.as_ref()).ok());
        self.shared.replicas().add_members(members);
    }

    /// Follows the members, also if only one replica was given. For calls that may run longer than the given replicas.
    pub(crate) fn follow_members(&self) {
        self.shared.replicas().follow_members();
    }

    /// Asks for the members in the background, if this answer names a later membership than the known one.
    pub(crate) fn look_for_members(&self, answer: &HeaderMap, freshness: &Freshness) {
        let Some(index) = membership_index(answer) else { return };
        let cluster = freshness.cluster.as_deref();
        if self.shared.replicas().are_members_due(cluster, index, Instant::now()) {
            let client = self.clone();
            tokio::spawn(async move { client.fetch_members().await });
        }
    }

    /// Looks from time to time whether the members have changed. Never returns.
    pub(crate) async fn keep_looking_for_members(&self) {
        let request = Request::read("/livez", Floor::NotIndexed);
        loop {
            sleep(LOOK_INTERVAL).await;
            if let Ok((raw, freshness)) = self.shared.call(&request, self.call_timeout).await {
                self.look_for_members(&raw.headers, &freshness);
            }
        }
    }

    async fn fetch_members(&self) {
        let request = Request::read("/v1/cluster", Floor::NotIndexed);
        // If there is no answer, the next call leads to another try.
        let Ok((raw, freshness)) = self.shared.call(&request, self.call_timeout).await else {
            return;
        };
        let status = parse::<ClusterStatus>(&raw, &freshness.replica);
        let (Ok(status), Some(index)) = (status, membership_index(&raw.headers)) else { return };
        let said = status.members.iter().map(|member| parse_replica(&member.http));
        let members: Vec<String> = said.filter_map(Result::ok).collect();
        tracing::debug!(index, ?members, "the members of the name cluster");
        self.shared.replicas().set_members(freshness.cluster, index, members);
    }
}

fn membership_index(answer: &HeaderMap) -> Option<u64> {
    answer.get(headers::MEMBERS)?.to_str().ok()?.parse().ok()
}
