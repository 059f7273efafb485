//! When the cluster was steady, as claim 8 means it: one leader, in contact with a quorum, that did not reset the leases to
//! their full ttl. Pure, and conservative: a moment that may not have been steady is left out.

use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use signpost_raft::machine::{NodeId, Term};

use crate::faults::kind::FaultKind;
use crate::faults::record::FaultRecord;

/// How long a replica that was away may take to be one of the quorum again.
const RECOVERY: Duration = Duration::from_secs(3);

/// A time through which a replica said that it led one term. In this time every read-index round was confirmed
/// soon enough, by the replica's own count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) node: NodeId,
    pub(crate) term: Term,
    /// How often it had to grant all leases anew, because no quorum confirmed it for a while.
    pub(crate) rounds_missed: u64,
    /// When the first answer that showed this leadership arrived.
    pub(crate) from: Duration,
    /// When the last answer that showed it was requested.
    pub(crate) until: Duration,
}

pub(crate) fn steady(leaderships: &[Leadership], faults: &[FaultRecord]) -> Vec<Range<Duration>> {
    let mut steady = Vec::new();
    for leadership in leaderships.iter().filter(|leadership| leadership.from < leadership.until) {
        let mut left = vec![leadership.from..leadership.until];
        for disturbed in disturbed(leadership.node, faults) {
            left = left.into_iter().flat_map(|whole| without(whole, &disturbed)).collect();
        }
        steady.extend(left);
    }
    steady.sort_by_key(|range| range.start);
    steady
}

/// Times at which this leader may have lacked a quorum.
fn disturbed(leader: NodeId, faults: &[FaultRecord]) -> Vec<Range<Duration>> {
    let span = |record: &FaultRecord| {
        record.began..record.ended.map_or(Duration::MAX, |ended| ended + RECOVERY)
    };
    // One replica that is away leaves a quorum, if it is not the leader.
    let (harmless, others): (Vec<&FaultRecord>, Vec<&FaultRecord>) = faults
        .iter()
        .filter(|record| !record.kind.is_harmless())
        .partition(|record| is_of_one_follower(record) && !record.nodes.contains(&leader));
    let mut disturbed: Vec<Range<Duration>> = others.into_iter().map(span).collect();
    for [one, other] in harmless.into_iter().array_combinations() {
        let (first, second) = (span(one), span(other));
        let both = first.start.max(second.start)..first.end.min(second.end);
        if one.nodes != other.nodes && both.start < both.end {
            disturbed.push(both);
        }
    }
    disturbed
}

fn is_of_one_follower(record: &FaultRecord) -> bool {
    use FaultKind::{
        DeafFollower, IsolatedFollower, KillFollower, LongAway, PauseFollower, Starve,
    };
    let kinds = [KillFollower, PauseFollower, IsolatedFollower, DeafFollower, Starve, LongAway];
    kinds.contains(&record.kind)
        && record.nodes.len() == 1
        && !record.is_on_leader()
        && !record.failed
}

fn without(whole: Range<Duration>, cut: &Range<Duration>) -> Vec<Range<Duration>> {
    let parts = [whole.start..cut.start.min(whole.end), cut.end.max(whole.start)..whole.end];
    parts.into_iter().filter(|part| part.start < part.end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::kind::FaultKind::{BrokerChurn, KillFollower, PauseFollower, Ring, Split};

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn leadership(node: NodeId, from: u64, until: u64) -> Leadership {
        Leadership { node, term: 1, rounds_missed: 0, from: s(from), until: s(until) }
    }

    fn fault(kind: FaultKind, nodes: &[NodeId], began: u64, ended: u64) -> FaultRecord {
        let begun = FaultRecord::new(kind, None, s(began));
        FaultRecord { nodes: nodes.to_vec(), ended: Some(s(ended)), ..begun }
    }

    fn found(faults: &[FaultRecord]) -> Vec<Range<Duration>> {
        steady(&[leadership(1, 0, 30)], faults)
    }

    #[test]
    fn one_follower_may_be_away() {
        assert_eq!(found(&[]), [s(0)..s(30)]);
        assert_eq!(found(&[fault(KillFollower, &[2], 5, 6)]), [s(0)..s(30)]);
        assert_eq!(found(&[fault(BrokerChurn, &[], 5, 6)]), [s(0)..s(30)]);
    }

    #[test]
    fn whatever_may_cost_the_quorum_is_left_out_and_some_time_after_it() {
        assert_eq!(found(&[fault(Split, &[1], 5, 6)]), [s(0)..s(5), s(9)..s(30)]);
        let two = [fault(KillFollower, &[2], 5, 6), fault(KillFollower, &[3], 8, 10)];
        assert_eq!(found(&two), [s(0)..s(8), s(9)..s(30)], "3 dies before 2 is back for sure");
        // The replica that was chosen as a follower may lead by now.
        assert_eq!(found(&[fault(PauseFollower, &[1], 5, 6)]), [s(0)..s(5), s(9)..s(30)]);
        let failed = FaultRecord { failed: true, ..fault(KillFollower, &[2], 5, 6) };
        assert_eq!(found(&[failed]), [s(0)..s(5), s(9)..s(30)]);
        let going_on = FaultRecord { ended: None, ..fault(Ring, &[1, 2, 3], 20, 0) };
        assert_eq!(found(&[going_on]), [s(0)..s(20)]);
    }

    #[test]
    fn each_leader_is_judged_by_itself() {
        let both = [leadership(1, 0, 10), leadership(2, 12, 20), leadership(3, 21, 21)];
        let cut = [fault(KillFollower, &[2], 5, 14)];
        assert_eq!(steady(&both, &cut), [s(0)..s(10), s(17)..s(20)]);
    }
}
