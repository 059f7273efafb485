//! Which replica to ask. Pure: the time is an argument.
//!
//! The last replica that answered comes first. One that failed is asked only after the others for some time, which gets
//! longer with each failure. One that says it was removed from the cluster (421) is asked only when all given ones
//! are gone, because its address may be a load balancer's.
//!
//! A client may also follow the cluster's members, because replicas are replaced and change their addresses while it runs.
//! It prefers the replicas that it was given: they may be a load balancer, and the members' own addresses may not be
//! reachable. It asks other members only when the given replicas are gone, or have lost their quorum.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::connection::Endpoint;

/// How long a replica is asked last after its first failure. The time doubles with each failure up to [`MAX_ASIDE`].
const MIN_ASIDE: Duration = Duration::from_millis(200);
const MAX_ASIDE: Duration = Duration::from_secs(5);
/// The maximum number of replicas that a client knows.
const MAX_REPLICAS: usize = 64;
/// A given replica counts as gone after this many failures in a row. After a single one it may be a load balancer that has
/// just closed its connections.
const FAILURES_OF_ONE_GONE: u32 = 2;
/// The client asks for the members at most once in this time.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    list: Vec<Replica>,
    next_number: usize,
    /// How many replicas the user has given. They have the first numbers.
    given: usize,
    preferred: usize,
    pub(crate) follows_members: bool,
    /// The uuid of the cluster whose members were added before this client had an answer.
    pub(crate) former_cluster: Option<String>,
    /// The membership that the client knows: the cluster's uuid, and the log index.
    membership: (Option<String>, u64),
    /// The client must not ask for the members again before this time.
    next_question: Option<Instant>,
}

#[derive(Debug)]
struct Replica {
    endpoint: Arc<Endpoint>,
    /// The client knows it only as a member: neither the user nor a removed replica has named it.
    is_member_only: bool,
    failures: u32,
    aside_until: Option<Instant>,
    removed: bool,
}

impl Replicas {
    /// `authorities` must not be empty. `start` chooses which replica is asked first.
    pub(crate) fn new(authorities: Vec<String>, start: u64) -> Self {
        let preferred = (start % authorities.len() as u64) as usize;
        let mut replicas = Self { preferred, ..Self::default() };
        authorities.into_iter().for_each(|authority| replicas.add(authority, false));
        Self { given: replicas.next_number, ..replicas }
    }

    pub(crate) fn add(&mut self, authority: String, is_member_only: bool) {
        let known = self.list.iter().any(|replica| replica.endpoint.authority == authority);
        if known || self.list.len() >= MAX_REPLICAS {
            return;
        }
        let endpoint = Arc::new(Endpoint::new(self.next_number, authority));
        self.next_number += 1;
        let replica =
            Replica { endpoint, is_member_only, failures: 0, aside_until: None, removed: false };
        self.list.push(replica);
    }

    /// All addresses, removed replicas included.
    pub(crate) fn authorities(&self) -> Vec<String> {
        self.list.iter().map(|replica| replica.endpoint.authority.clone()).collect()
    }

    /// Whether the user has given the replica with this number.
    pub(crate) fn is_given(&self, number: usize) -> bool {
        number < self.given
    }

    /// The best replica that is not in `tried`. `None` means that all have been tried.
    pub(crate) fn next(&self, now: Instant, tried: &[usize]) -> Option<Arc<Endpoint>> {
        let is_preferred = |replica: &Replica| replica.endpoint.number == self.preferred;
        let first = self.list.iter().position(is_preferred).unwrap_or(0);
        let given_are_gone = self.list.iter().all(Replica::is_gone);
        let may_be_asked = |replica: &Replica| {
            (given_are_gone || !replica.removed)
                && (!replica.is_member_only || given_are_gone || is_preferred(replica))
        };
        let in_turn = self.list[first..].iter().chain(&self.list[..first]);
        in_turn
            .filter(|replica| !tried.contains(&replica.endpoint.number) && may_be_asked(replica))
            .min_by_key(|replica| replica.aside_until.filter(|until| *until > now))
            .map(|replica| Arc::clone(&replica.endpoint))
    }

    /// Makes the next call begin at the replica that this call would have tried next, if it could be repeated.
    pub(crate) fn prefer_untried(&mut self, now: Instant, tried: &[usize]) {
        self.preferred = self.next(now, tried).map_or(self.preferred, |next| next.number);
    }

    /// Records that the replica has answered. It is asked first from now on.
    pub(crate) fn succeeded(&mut self, number: usize) {
        if let Some(replica) = self.find(number) {
            (replica.failures, replica.aside_until, replica.removed) = (0, None, false);
            self.preferred = number;
        }
    }

    /// Records that the replica did not answer, or that a watch has given up on it.
    pub(crate) fn failed(&mut self, number: usize, now: Instant) {
        if let Some(replica) = self.find(number) {
            let aside = MIN_ASIDE.saturating_mul(1 << replica.failures.min(16)).min(MAX_ASIDE);
            replica.failures = replica.failures.saturating_add(1);
            replica.aside_until = Some(now + aside);
        }
    }

    /// Records that the replica has had no quorum for a long time. It is still asked first, but now counts as gone, so
    /// that other members may be asked too.
    pub(crate) fn lacks_quorum(&mut self, number: usize) {
        if let Some(replica) = self.find(number) {
            replica.failures = replica.failures.max(FAILURES_OF_ONE_GONE);
        }
    }

    /// Records that the replica is no longer a member, and adds the `others` that it has named instead.
    pub(crate) fn removed(&mut self, number: usize, others: Vec<String>) {
        if let Some(replica) = self.find(number) {
            replica.removed = true;
        }
        others.into_iter().for_each(|authority| self.add(authority, false));
    }

    /// Notes the membership that an answer names, and returns whether to ask for the members now.
    pub(crate) fn are_members_due(
        &mut self,
        cluster: Option<&str>,
        membership_index: u64,
        now: Instant,
    ) -> bool {
        let (known_cluster, known_index) = &self.membership;
        // Replicas learn of a change one after the other, so an older membership means nothing.
        let is_news = known_cluster.as_deref() != cluster || *known_index < membership_index;
        let is_due =
            self.follows_members && is_news && self.next_question.is_none_or(|at| now >= at);
        if is_due {
            self.next_question = Some(now + MEMBERS_INTERVAL);
        }
        is_due
    }

    /// Replaces the known members by those of this membership.
    pub(crate) fn set_members(
        &mut self,
        cluster: Option<String>,
        membership_index: u64,
        members: Vec<String>,
    ) {
        self.membership = (cluster, membership_index);
        let is_member = |replica: &Replica| members.contains(&replica.endpoint.authority);
        self.list.retain(|replica| !replica.is_member_only || is_member(replica));
        // A removed replica's address may have been given to a new one.
        self.list.iter_mut().filter(|it| is_member(it)).for_each(|it| it.removed = false);
        members.into_iter().for_each(|authority| self.add(authority, true));
    }

    fn find(&mut self, number: usize) -> Option<&mut Replica> {
        self.list.iter_mut().find(|replica| replica.endpoint.number == number)
    }
}

impl Replica {
    /// Whether this replica was not given, was removed, or keeps failing. Only if all replicas are gone are removed
    /// ones and other members asked.
    fn is_gone(&self) -> bool {
        self.is_member_only || self.removed || self.failures >= FAILURES_OF_ONE_GONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Replicas {
        Replicas::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], 4)
    }

    fn order(replicas: &Replicas, now: Instant) -> Vec<usize> {
        let mut tried = Vec::new();
        while let Some(endpoint) = replicas.next(now, &tried) {
            tried.push(endpoint.number);
        }
        tried
    }

    #[test]
    fn the_last_good_one_comes_first_and_the_failed_last() {
        let (mut replicas, now) = (three(), Instant::now());
        assert_eq!(order(&replicas, now), [1, 2, 0], "started at 4 % 3");
        replicas.succeeded(2);
        assert_eq!(order(&replicas, now), [2, 0, 1]);
        replicas.failed(2, now);
        assert_eq!(order(&replicas, now), [0, 1, 2], "set aside, still there");
        assert_eq!(order(&replicas, now + MIN_ASIDE), [2, 0, 1], "its time is over");
        replicas.failed(2, now);
        assert_eq!(order(&replicas, now + MIN_ASIDE), [0, 1, 2], "longer the second time");
        for _ in 0..100 {
            replicas.failed(2, now);
        }
        assert_eq!(order(&replicas, now + MAX_ASIDE), [2, 0, 1], "bounded");
    }

    #[test]
    fn removed_ones_are_left_out_until_no_other_is_left() {
        let (mut replicas, now) = (three(), Instant::now());
        replicas.removed(1, vec!["a:1".into(), "d:1".into()]);
        assert_eq!(order(&replicas, now), [2, 3, 0], "without 1, with the one it named");
        for at in [0, 2, 3] {
            replicas.removed(at, Vec::new());
        }
        assert_eq!(order(&replicas, now).len(), 4, "all removed: ask them all again");
        replicas.removed(0, (0..1000).map(|n| format!("x{n}:1")).collect());
        assert_eq!(replicas.list.len(), MAX_REPLICAS);
    }

    fn members(replicas: &mut Replicas, index: u64, members: &[&str]) {
        let members = members.iter().map(ToString::to_string).collect();
        replicas.set_members(Some("c".into()), index, members);
    }

    #[test]
    fn members_are_asked_once_the_given_replicas_are_gone() {
        let (mut replicas, now) = (three(), Instant::now());
        members(&mut replicas, 7, &["b:1", "d:1", "e:1"]);
        assert_eq!(replicas.authorities(), ["a:1", "b:1", "c:1", "d:1", "e:1"]);
        assert_eq!(order(&replicas, now), [1, 2, 0], "the given ones alone");
        (0..3).for_each(|number| replicas.failed(number, now));
        assert_eq!(order(&replicas, now).len(), 3, "a load balancer may close a connection");
        (0..3).for_each(|number| replicas.failed(number, now));
        assert_eq!(order(&replicas, now)[..2], [3, 4], "they seem to be gone");
        replicas.succeeded(4);
        replicas.succeeded(0);
        assert_eq!(order(&replicas, now), [0, 1, 2], "one is back");
        replicas.succeeded(4);
        assert_eq!(order(&replicas, now)[0], 4, "the last good one, whoever named it");
        members(&mut replicas, 9, &["f:1"]);
        assert_eq!(replicas.authorities(), ["a:1", "b:1", "c:1", "f:1"], "4 is none any more");
        replicas.succeeded(4);
        replicas.failed(4, now);
        assert_eq!(order(&replicas, now)[0], 0, "and a late answer of it changes nothing");
    }

    #[test]
    fn a_removed_replicas_address_may_be_a_members_again() {
        let (mut replicas, now) = (three(), Instant::now());
        replicas.removed(0, Vec::new());
        assert_eq!(order(&replicas, now), [1, 2]);
        members(&mut replicas, 7, &["a:1"]);
        assert_eq!(order(&replicas, now), [1, 2, 0]);
    }

    #[test]
    fn members_are_asked_for_when_an_answer_names_a_later_membership() {
        let (mut replicas, mut now) = (three(), Instant::now());
        let mut is_due = |replicas: &mut Replicas, cluster: &str, index| {
            now += MEMBERS_INTERVAL;
            replicas.are_members_due(Some(cluster), index, now)
        };
        assert!(!is_due(&mut replicas, "c", 7), "they are not followed");
        replicas.follows_members = true;
        assert!(is_due(&mut replicas, "c", 7));
        assert!(is_due(&mut replicas, "c", 7), "the first question had no answer");
        members(&mut replicas, 7, &[]);
        assert!(!is_due(&mut replicas, "c", 7));
        assert!(!is_due(&mut replicas, "c", 6), "a replica that lags");
        assert!(is_due(&mut replicas, "other", 1), "another cluster counts anew");
        assert!(is_due(&mut replicas, "c", 8));
        assert!(!replicas.are_members_due(Some("c"), 8, now), "not twice within the interval");
    }
}
