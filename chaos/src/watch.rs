//! Asks each replica for its status ten times a second: who leads, who answers, and whether equal indices have
//! equal digests. A leader is also asked, twice a second, whether it had to grant leases anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_client::types::ClusterStatus;
use signpost_local::cluster::leader_of;
use signpost_raft::machine::{Index, NodeId, Term};
use tokio::time::interval;
use tokio_util::task::AbortOnDropHandle;

use crate::checks::findings::Violation;
use crate::history::{GONE, RoleChange};
use crate::steady::Leadership;
use crate::workload::settings::ClientSettings;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// A replica that takes longer to answer counts as silent.
const PATIENCE: Duration = Duration::from_millis(400);
/// How often the metrics of a leader are read.
const METRICS_INTERVAL: Duration = Duration::from_millis(500);
/// An older status is out of date.
const FRESH: Duration = Duration::from_millis(600);
/// This many indices are remembered with their digests.
const DIGESTS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// Which role each replica had from when on.
    pub(crate) role_changes: Vec<RoleChange>,
    /// Who led from when until when. A new entry begins whenever a leader has had to grant all leases anew.
    pub(crate) leaderships: Vec<Leadership>,
    /// How often two replicas' digests were compared at one index.
    pub(crate) compared: u64,
    /// Equal indices with different digests.
    pub(crate) violations: Vec<Violation>,
    latest: BTreeMap<NodeId, (Duration, Option<ClusterStatus>)>,
    digests: BTreeMap<Index, (String, NodeId)>,
}

/// Observes the replicas of a run. Clones share what was seen.
#[derive(Clone)]
pub struct Watch {
    /// The watch asks the same replicas as these clients, and uses their clock.
    pub clients: ClientSettings,
    seen: Arc<Mutex<Seen>>,
}

impl Watch {
    /// Starts polling the replicas, until the returned handle is dropped.
    pub(crate) fn start(clients: &ClientSettings) -> (Watch, AbortOnDropHandle<()>) {
        let watch = Watch { clients: clients.clone(), seen: Arc::default() };
        (watch.clone(), AbortOnDropHandle::new(tokio::spawn(watch.run())))
    }

    fn now(&self) -> Duration {
        self.clients.recorder.now()
    }

    async fn run(self) {
        let mut ticks = interval(LOOK_INTERVAL);
        let mut looking: BTreeMap<NodeId, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            ticks.tick().await;
            looking.retain(|_, look| !look.is_finished());
            let replicas = (self.clients.http)();
            self.seen
                .lock()
                .note_gone(self.now(), |node| replicas.iter().all(|(id, _)| *id != node));
            for (node, address) in replicas {
                let look = self.clone().look(node, address);
                looking.entry(node).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(look)));
            }
        }
    }

    async fn look(self, node: NodeId, address: String) {
        let (mut caller, at) = (self.clients.dialer.caller(), self.now());
        let status = caller.status(&address, PATIENCE).await.ok();
        let leads = status.as_ref().is_some_and(|said| said.role == "leader");
        self.seen.lock().note(node, at, status);
        let asked = self.now();
        if leads
            && self.seen.lock().are_metrics_due(node, asked)
            && let Ok(metrics) = caller.get(address, "/metrics", PATIENCE).await
            && metrics.metric("signpost_is_leader") == Some(1)
            && let Some(term) = metrics.metric("signpost_raft_term")
            && let Some(rounds_missed) = metrics.metric("signpost_rounds_missed_total")
        {
            let led = Leadership { node, term, rounds_missed, from: self.now(), until: asked };
            self.seen.lock().note_leader(led);
        }
    }

    /// Term and number of the leader, by its own latest status.
    pub fn leader(&self) -> Option<(Term, NodeId)> {
        leader_of(&self.statuses())
    }

    /// The latest status of each replica, unless it is out of date.
    pub(crate) fn statuses(&self) -> BTreeMap<NodeId, Option<ClusterStatus>> {
        let now = self.now();
        let fresh = |at: Duration| now.saturating_sub(at) < FRESH;
        let seen = self.seen.lock();
        let latest = seen.latest.iter();
        latest.map(|(id, (at, said))| (*id, said.clone().filter(|_| fresh(*at)))).collect()
    }

    /// Takes all that was seen, once polling has ended. Role changes are sorted by time.
    pub(crate) fn take(&self) -> Seen {
        let mut seen = std::mem::take(&mut *self.seen.lock());
        seen.role_changes.sort_by_key(|change| change.at);
        seen
    }
}

impl Seen {
    fn note(&mut self, node: NodeId, at: Duration, status: Option<ClusterStatus>) {
        let (role, term) =
            status.as_ref().map_or(("silent", 0), |said| (said.role.as_str(), said.term));
        self.note_role(node, at, role, term);
        if let Some(said) = &status {
            self.compare(node, said);
        }
        self.latest.insert(node, (at, status));
    }

    fn note_role(&mut self, node: NodeId, at: Duration, role: &str, term: Term) {
        let last = self.role_changes.iter().rev().find(|change| change.node == node);
        if last.is_none_or(|last| (last.role.as_str(), last.term) != (role, term)) {
            self.role_changes.push(RoleChange { at, node, role: role.to_owned(), term });
        }
    }

    /// Records which replicas are gone. They are not asked any more, so their last role would seem to last.
    fn note_gone(&mut self, at: Duration, is_gone: impl Fn(NodeId) -> bool) {
        let gone: Vec<NodeId> = self.latest.keys().copied().filter(|node| is_gone(*node)).collect();
        gone.into_iter().for_each(|node| self.note_role(node, at, GONE, 0));
    }

    fn are_metrics_due(&self, node: NodeId, now: Duration) -> bool {
        let last = self.leaderships.iter().rev().find(|leadership| leadership.node == node);
        last.is_none_or(|last| now >= last.from.max(last.until) + METRICS_INTERVAL)
    }

    /// Extends the latest leadership, or begins another one.
    fn note_leader(&mut self, now: Leadership) {
        let last = self.leaderships.iter_mut().rev().find(|leadership| leadership.node == now.node);
        match last {
            Some(last) if (last.term, last.rounds_missed) == (now.term, now.rounds_missed) => {
                last.until = last.until.max(now.until);
            }
            _ => self.leaderships.push(now),
        }
    }

    /// Claim 9, as it can be seen from outside.
    fn compare(&mut self, node: NodeId, said: &ClusterStatus) {
        if said.applied == 0 {
            return;
        }
        let ClusterStatus { applied, digest: own, .. } = said;
        let (digest, other) = &*self.digests.entry(*applied).or_insert_with(|| (own.clone(), node));
        if digest == own {
            self.compared += u64::from(*other != node);
        } else {
            let text = format!(
                "at index {applied} replica {other} has the digest {digest}, and replica {node} {own}"
            );
            self.violations.push(Violation::new("digests", text));
        }
        if self.digests.len() > DIGESTS_MAX {
            self.digests.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(role: &str, term: Term, applied: Index, digest: &str) -> Option<ClusterStatus> {
        let (role, digest) = (role.to_owned(), digest.to_owned());
        Some(ClusterStatus { role, term, applied, digest, ..ClusterStatus::default() })
    }

    #[test]
    fn only_changes_are_kept_and_different_digests_are_told() {
        let mut seen = Seen::default();
        let at = Duration::from_millis;
        seen.note(1, at(0), said("leader", 1, 5, "a"));
        seen.note(1, at(100), said("leader", 1, 6, "b"));
        seen.note(2, at(100), said("follower", 1, 5, "a"));
        seen.note(1, at(200), None);
        let roles: Vec<&str> =
            seen.role_changes.iter().map(|change| change.role.as_str()).collect();
        assert_eq!(roles, ["leader", "follower", "silent"]);
        assert!(seen.violations.is_empty());
        seen.note(2, at(300), said("follower", 1, 6, "c"));
        assert_eq!(seen.violations.len(), 1);
    }

    #[test]
    fn who_is_gone_stands_so_once_and_may_come_back() {
        let mut seen = Seen::default();
        let at = Duration::from_millis;
        seen.note(1, at(0), said("leader", 1, 5, "a"));
        seen.note(2, at(0), said("follower", 1, 5, "a"));
        for look in 1..4 {
            seen.note_gone(at(look), |node| node == 1);
        }
        seen.note(1, at(9), said("follower", 2, 5, "a"));
        let of_one = seen.role_changes.iter().filter(|change| change.node == 1);
        let of_one: Vec<_> = of_one.map(|change| (change.at, change.role.as_str())).collect();
        assert_eq!(of_one, [(at(0), "leader"), (at(1), GONE), (at(9), "follower")]);
        assert_eq!(seen.role_changes.iter().filter(|change| change.node == 2).count(), 1);
    }

    #[test]
    fn a_leader_leads_on_until_its_term_or_its_count_changes() {
        let mut seen = Seen::default();
        let at = Duration::from_millis;
        let leadership = |node, term, rounds_missed, asked| {
            let (from, until) = (at(asked + 5), at(asked));
            Leadership { node, term, rounds_missed, from, until }
        };
        assert!(seen.are_metrics_due(1, at(0)));
        seen.note_leader(leadership(1, 1, 0, 0));
        assert!(!seen.are_metrics_due(1, at(400)));
        seen.note_leader(leadership(1, 1, 0, 600));
        seen.note_leader(leadership(1, 1, 1, 1_200));
        seen.note_leader(leadership(1, 1, 1, 1_800));
        seen.note_leader(leadership(2, 2, 0, 2_000));
        let spans = seen.leaderships.iter().map(|one| (one.node, one.from..one.until));
        let expected = [(1, at(5)..at(600)), (1, at(1_205)..at(1_800)), (2, at(2_005)..at(2_000))];
        assert_eq!(Vec::from_iter(spans), expected);
    }
}
