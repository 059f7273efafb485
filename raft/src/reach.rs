//! Which members answer this replica, and how long an answer takes ([`ping`] asks them). So the replica can distinguish
//! a lost quorum from a slow network, and report the right cause.

pub(crate) mod ping;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use itertools::Itertools as _;
use parking_lot::Mutex;

use crate::config::answer_timeout;
use crate::machine::NodeId;

/// The quickest of this many answers is used, because a busy machine delays some answers, but a slow network delays all.
const SAMPLES: usize = 5;

/// A reported round trip is rounded up to a multiple of this, because it always varies a little.
const STEP: Duration = Duration::from_millis(10);

/// How long the latest answers of each member took, newest first. `None` stands for an answer that did not come.
#[derive(Default)]
pub(crate) struct Reachability(Mutex<BTreeMap<NodeId, VecDeque<Option<Duration>>>>);

impl Reachability {
    fn note(&self, answers: Vec<(NodeId, Option<Duration>)>) {
        let mut samples = self.0.lock();
        samples.retain(|id, _| answers.iter().any(|(asked, _)| asked == id));
        for (id, answer) in answers {
            let of_member = samples.entry(id).or_default();
            of_member.push_front(answer);
            of_member.truncate(SAMPLES);
        }
    }

    /// Whether a member answered the last ping.
    fn answers(&self, id: NodeId) -> bool {
        self.0.lock().get(&id).is_some_and(|of_member| matches!(of_member.front(), Some(Some(_))))
    }

    /// How long an answer of each member takes, or `None` if it did not answer the last ping. Members that have not been
    /// pinged yet are left out.
    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Option<Duration>> {
        let quickest = |of_member: &VecDeque<Option<Duration>>| {
            of_member.front()?.and_then(|_| of_member.iter().flatten().min().copied())
        };
        self.0.lock().iter().map(|(id, of_member)| (*id, quickest(of_member))).collect()
    }
}

/// Why this replica has no leader with a quorum, or may lose it at any moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// Too many voters do not answer.
    NoQuorum {
        /// The voters that do not answer.
        silent: Vec<NodeId>,
        /// The number of all voters.
        voters: usize,
    },
    /// A quorum answers, but too slowly for the election timeout.
    SlowNetwork {
        /// How long it takes until a quorum has answered.
        round_trip: Duration,
    },
    /// A quorum answers in time, but this replica hears no leader.
    NoLeader,
}

impl Trouble {
    /// Whether this is so similar to `former` that it need not be logged again.
    pub(crate) fn is_like(&self, former: &Trouble) -> bool {
        match (self, former) {
            (Trouble::SlowNetwork { .. }, Trouble::SlowNetwork { .. }) => true,
            _ => self == former,
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::NoQuorum { silent, voters } => write!(
                f,
                "no quorum: of {voters} voting replicas, {} {} not answer this one; until a \
                 majority is connected, only local reads are served",
                silent.iter().join(" and "),
                if silent.len() == 1 { "does" } else { "do" },
            ),
            Trouble::SlowNetwork { round_trip } => {
                let (heartbeat, min, max) = recommended_times(*round_trip);
                write!(
                    f,
                    "the network between the replicas is slow for their settings: an answer takes \
                     {} ms, so reads may fail and leaders may be lost at any time; start all replicas with \
                     --heartbeat-interval {}ms --election-timeout {}ms..{}ms",
                    round_trip.as_millis(),
                    heartbeat.as_millis(),
                    min.as_millis(),
                    max.as_millis(),
                )
            }
            Trouble::NoLeader => f.write_str(
                "no leader speaks to this replica, though a majority of the replicas answers it: either none \
                 is elected, or the leader does not reach this replica. `signpost cluster status` shows whether there is one",
            ),
        }
    }
}

/// The heartbeat interval and the election timeout with which a leader keeps its leadership at this round trip.
fn recommended_times(round_trip: Duration) -> (Duration, Duration, Duration) {
    let steps = u32::try_from(round_trip.as_millis().div_ceil(20)).unwrap_or(u32::MAX);
    let min = Duration::from_millis(100).saturating_mul(steps);
    (min / 5, min, min * 2)
}

/// The longest round trip at which a leader keeps its leadership, with some room for the disk and for other work. After
/// a report of a slow network the limit is lower, so that a round trip near it is not reported repeatedly.
fn round_trip_max(election_timeout_min: Duration, was_slow: bool) -> Duration {
    answer_timeout(election_timeout_min) / 5 * if was_slow { 3 } else { 4 }
}

/// What is wrong, as far as this replica can see. `configs` are the voters of the effective membership.
pub(crate) fn diagnose(
    election_timeout_min: Duration,
    configs: &[BTreeSet<NodeId>],
    round_trips: &BTreeMap<NodeId, Option<Duration>>,
    leaderless: bool,
    former: Option<&Trouble>,
) -> Option<Trouble> {
    // This replica itself has no round trip, nor have members that were not pinged yet: they count as present.
    let answer = |voter: &NodeId| round_trips.get(voter).copied().unwrap_or(Some(Duration::ZERO));
    let was_slow = matches!(former, Some(Trouble::SlowNetwork { .. }));
    // This is how long it takes until a majority has answered.
    let majority =
        |voters: &BTreeSet<NodeId>| voters.iter().filter_map(answer).sorted().nth(voters.len() / 2);
    let quorum: Option<Vec<Duration>> = configs.iter().map(majority).collect();
    // Among more than three voters, a follower's read also waits for the leader's heartbeats (`rounds.rs`).
    let hops = if configs.iter().all(|voters| voters.len() > 3) { 2 } else { 1 };
    match quorum.map(|majorities| majorities.into_iter().max().unwrap_or_default()) {
        Some(round_trip) if round_trip * hops > round_trip_max(election_timeout_min, was_slow) => {
            let steps = u32::try_from(round_trip.as_millis().div_ceil(STEP.as_millis()));
            Some(Trouble::SlowNetwork { round_trip: STEP * steps.unwrap_or(u32::MAX) })
        }
        Some(_) => (leaderless && !configs.is_empty()).then_some(Trouble::NoLeader),
        None if leaderless => {
            let voters: BTreeSet<NodeId> = configs.iter().flatten().copied().collect();
            let silent = voters.iter().filter(|voter| answer(voter).is_none()).copied().collect();
            Some(Trouble::NoQuorum { silent, voters: voters.len() })
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum;

    const TIMEOUT_MIN: Duration = Duration::from_millis(150);

    /// What replica 1 finds. Times are in milliseconds.
    fn found(
        configs: &[&[NodeId]],
        answers: &[(NodeId, Option<u64>)],
        leaderless: bool,
    ) -> Option<Trouble> {
        let time = |(id, ms): &(NodeId, Option<u64>)| (*id, ms.map(Duration::from_millis));
        let answers = answers.iter().map(time).collect();
        diagnose(TIMEOUT_MIN, &quorum::configs(configs), &answers, leaderless, None)
    }

    #[test]
    fn a_quorum_is_lost_when_a_majority_is_silent() {
        let three = [&[1, 2, 3][..]];
        let no_quorum =
            |silent: &[NodeId], voters| Some(Trouble::NoQuorum { silent: silent.to_vec(), voters });
        assert_eq!(found(&three, &[(2, None), (3, None)], true), no_quorum(&[2, 3], 3));
        assert_eq!(found(&three, &[(2, None), (3, None)], false), None, "it has not lasted yet");
        assert_eq!(found(&three, &[(2, Some(1)), (3, None)], false), None);
        assert_eq!(found(&three, &[(2, Some(1)), (3, None)], true), Some(Trouble::NoLeader));
        let joint = [&[1, 2, 3][..], &[1, 4][..]];
        let answers = [(2, Some(1)), (3, Some(1)), (4, None)];
        assert_eq!(found(&joint, &answers, true), no_quorum(&[4], 4));
        assert_eq!(found(&[], &[], true), None, "it belongs to no cluster yet");
        assert_eq!(found(&[&[1]], &[], false), None);
        let learner = [&[2, 3][..]];
        assert_eq!(found(&learner, &[(2, Some(1)), (3, None)], true), no_quorum(&[3], 2));
    }

    #[test]
    fn the_quickest_majority_shows_how_slow_the_network_is() {
        let three = [&[1, 2, 3][..]];
        let slow = |ms| Some(Trouble::SlowNetwork { round_trip: Duration::from_millis(ms) });
        assert_eq!(found(&three, &[(2, Some(60)), (3, Some(60))], false), None);
        assert_eq!(found(&[&[1, 2, 3, 4]], &[2, 3, 4].map(|id| (id, Some(60))), false), slow(60));
        assert_eq!(found(&three, &[(2, Some(1)), (3, Some(400))], false), None);
        assert_eq!(found(&three, &[(2, Some(201)), (3, Some(400))], false), slow(210));
        assert_eq!(found(&three, &[(2, Some(201)), (3, None)], true), slow(210));
        let joint = [&[1, 2, 3][..], &[1, 4][..]];
        let answers = [(2, Some(1)), (3, Some(1)), (4, Some(300))];
        assert_eq!(found(&joint, &answers, false), slow(300));
    }

    #[test]
    fn the_recommended_settings_fit() {
        for ms in [1, 60, 109, 120, 200, 1_000, 3_000] {
            let round_trip = Duration::from_millis(ms);
            let (heartbeat, min, max) = recommended_times(round_trip);
            assert!(heartbeat * 2 <= min && min < max, "{ms} ms: they do not fit together");
            assert!(round_trip * 2 < round_trip_max(min, true), "{ms} ms");
        }
    }

    #[test]
    fn the_latest_answer_shows_who_is_there_and_the_quickest_the_distance() {
        let reach = Reachability::default();
        let ms = Duration::from_millis;
        reach.note(vec![(2, Some(ms(5))), (3, Some(ms(1)))]);
        reach.note(vec![(2, Some(ms(80))), (3, None)]);
        assert_eq!(reach.round_trips(), BTreeMap::from([(2, Some(ms(5))), (3, None)]));
        for _ in 0..SAMPLES {
            reach.note(vec![(2, Some(ms(90)))]);
        }
        assert_eq!(reach.round_trips(), BTreeMap::from([(2, Some(ms(90)))]), "3 was removed");
    }
}
