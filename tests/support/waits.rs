//! Waiting for a cluster: until it is ready, has a leader, or its replicas agree.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use signpost_client::ReadMode;
use signpost_client::types::{BrokerEntry, ClusterStatus, GroupEntry};
use signpost_testkit::wait::{throughout, until, until_seen, until_true, until_within};
use tokio::time::Instant;

use super::cluster::Cluster;
use super::http::Answered;
use super::{http, patient};

impl Cluster {
    pub(crate) async fn ready(&self, id: u64) {
        self.answers(id, "/readyz", 200).await;
    }

    /// Waits until this replica answers `path` with this status.
    pub(crate) async fn answers(&self, id: u64, path: &str, status: u16) -> Answered {
        let what = format!("replica {id} answers {path} with {status}");
        until_seen(&what, || http::get(self.http(id), path), |seen| seen.status == status).await
    }

    /// The first answer to a `GET` that is not 503. A linearizable read gets 503 whenever the machine stalls for longer
    /// than an election timeout.
    pub(crate) async fn read(&self, id: u64, path: &str) -> Answered {
        let ask = async || Ok::<_, ()>(self.get(id, path).await);
        until_seen(&format!("replica {id} can answer {path}"), ask, |seen| seen.status != 503).await
    }

    /// Waits until this replica's log has these words. A thread of its own writes the log, so a line may appear later
    /// than the effect that it tells of.
    pub(crate) async fn until_logged(&self, id: u64, words: &str) {
        until_true(&format!("replica {id} logs {words:?}"), || self.log(id).contains(words)).await;
    }

    /// Waits until all replicas that are up have applied the log up to this index.
    pub(crate) async fn until_applied(&self, index: u64) {
        for id in self.up() {
            let what = format!("replica {id} applies entry {index}");
            until_seen(&what, || self.status(id), |status| status.applied >= index).await;
        }
    }

    /// Waits until all replicas that are up route a topic, or none of them does.
    pub(crate) async fn until_routed(&self, topic: &str, is_routed: bool) {
        let path = format!("/v1/routes/{topic}?consistency=local");
        for id in self.up() {
            self.answers(id, &path, if is_routed { 200 } else { 404 }).await;
        }
    }

    /// Waits until no replica that is up routes this broker. That must happen less than `within` after `since`.
    pub(crate) async fn until_gone(&self, name: &str, since: Instant, within: Duration) {
        self.until_routed(name, false).await;
        let lasted = since.elapsed();
        eprintln!("{name}: gone from all replicas after {lasted:?}");
        assert!(lasted < within, "{name}: {lasted:?}");
    }

    /// For this long all replicas that are up route these topics.
    pub(crate) async fn stay_routed(&self, span: Duration, topics: &[&str]) {
        throughout(span, async || {
            for id in self.up() {
                for topic in topics {
                    let path = format!("/v1/routes/{topic}?consistency=local");
                    let status = self.get(id, &path).await.status;
                    assert_eq!(status, 200, "{topic} lives, and was taken away from replica {id}");
                }
            }
        })
        .await;
    }

    /// Waits until a broker is registered at this address.
    pub(crate) async fn registered_at(&self, name: &str, address: SocketAddr) {
        let client = self.client();
        let brokers = || client.brokers(ReadMode::Linearizable);
        let is_it = |one: &BrokerEntry| one.name == name && one.address == address.to_string();
        let what = format!("{name} is registered at {address}");
        until_seen(&what, brokers, |seen| seen.value.brokers.iter().any(is_it)).await;
    }

    /// Waits until one replica leads, and all others that are up follow it. Returns the leader's
    /// number and term.
    pub(crate) async fn leader(&self) -> (u64, u64) {
        let is_led = |all: &Vec<ClusterStatus>| {
            let leader = all.iter().find(|one| one.role == "leader");
            let led = leader.map(|leader| (Some(leader.node_id), leader.term));
            all.iter().all(|one| Some((one.leader, one.term)) == led)
        };
        let all = until_seen("one replica leads all that are up", || self.statuses(), is_led).await;
        (all[0].leader.expect("it has one"), all[0].term)
    }

    async fn statuses(&self) -> Result<Vec<ClusterStatus>, String> {
        try_join_all(self.up().into_iter().map(|id| self.status(id))).await
    }

    /// Waits for a leader of three, and returns it and its followers.
    pub(crate) async fn roles(&self) -> (u64, [u64; 2]) {
        let (leader, _) = self.leader().await;
        (leader, self.others(leader).try_into().expect("two followers"))
    }

    /// Writes a value in the namespace `test`, which may take several attempts while leaders change. Returns an index
    /// that has it.
    pub(crate) async fn put(&self, key: &str, value: &str) -> u64 {
        let client = self.client();
        until("a write", || client.put_kv("test", key, value, None)).await.value.index
    }

    /// Waits for a leader, and returns the first of the others.
    pub(crate) async fn follower(&self) -> u64 {
        self.others(self.leader().await.0)[0]
    }

    /// Finishes the upgrade, which broker groups, drains and credentials need.
    pub(crate) async fn finish_upgrade(&self) {
        patient::until("the upgrade is finished", || self.command(1, "finish-upgrade")).await;
        self.converged().await;
    }

    /// Waits until the first broker group is as wished.
    pub(crate) async fn group(
        &self,
        within: Duration,
        what: &str,
        is_wanted: impl Fn(&GroupEntry) -> bool,
    ) -> GroupEntry {
        let client = self.client();
        until_within(within, what, || async {
            let groups = client.groups().await.map_err(|error| error.to_string())?.value.groups;
            groups.first().filter(|group| is_wanted(group)).cloned().ok_or(format!("{groups:?}"))
        })
        .await
    }

    /// Waits until all replicas that are up have applied the same log and hold the same tables. Returns the applied
    /// index.
    pub(crate) async fn converged(&self) -> u64 {
        let are_equal = |all: &Vec<ClusterStatus>| {
            all.iter().all(|one| one.applied == all[0].applied && one.digest == all[0].digest)
        };
        let what = "equal tables at an equal index on all that are up";
        until_seen(what, || self.statuses(), are_equal).await[0].applied
    }

    /// Makes every replica store that all writes acknowledged so far are committed, so that it knows this after kill -9
    /// without its peers. A replica stores the commit index only with its next write. Without this call it
    /// still has the entries, but needs a quorum to learn that they are committed.
    pub(crate) async fn note_committed(&self) {
        self.converged().await;
        let client = self.client();
        for id in self.up() {
            let syncs = async || self.metric(id, "signpost_log_syncs_total").await.unwrap();
            // A replica can apply entries while its own sync stalls. Syncs are counted when they begin, so the second
            // one shows that the first has ended.
            let wanted = syncs().await + 2;
            until(&format!("replica {id} syncs twice more"), || async {
                let value = format!("{:?}", Instant::now());
                let written = client.put_kv("test", "committed", &value, None).await;
                if syncs().await >= wanted { Ok(()) } else { Err(written.map(drop)) }
            })
            .await;
        }
        self.converged().await;
    }

    /// Waits until every replica that is up answers `path` with the same status, body and `Signpost-Modified`,
    /// and `accept` takes that answer. Returns the first replica's answer.
    pub(crate) async fn same_everywhere(
        &self,
        path: &str,
        accept: impl Fn(&Answered) -> bool,
    ) -> Answered {
        let ask = || try_join_all(self.up().into_iter().map(|id| http::get(self.http(id), path)));
        let are_same = |all: &Vec<Answered>| {
            accept(&all[0]) && all.iter().all(|one| one.content() == all[0].content())
        };
        until_seen(&format!("the same answer to {path} everywhere"), ask, are_same).await.remove(0)
    }
}
