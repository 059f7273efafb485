//! When the cluster was steady, as claim 8 means it: one leader that a quorum hears, with a clock that is right
//! and a mass-expiry brake that does not hold.

use std::ops::Range;
use std::time::Duration;

use signpost_raft::machine::{NodeId, Term};

/// How long after a fault a leader may lack its quorum, or give leases their full ttl again.
const RECOVERY: Duration = Duration::from_millis(1_500);

/// The steady times so far. Looked at so often that no fault passes unseen.
#[derive(Default)]
pub(crate) struct Steady {
    /// The last moment that was not steady.
    disturbed: Duration,
    leader: Option<(Term, NodeId)>,
    pub(crate) times: Vec<Range<Duration>>,
}

impl Steady {
    /// Records the present state. `disturbed`: a fault goes on that may cost the leader its quorum, or nobody is removed.
    pub(crate) fn look(&mut self, now: Duration, leader: Option<(Term, NodeId)>, disturbed: bool) {
        if disturbed || leader.is_none() || leader != self.leader {
            self.disturbed = now;
            self.leader = leader;
        } else if now >= self.disturbed + RECOVERY {
            match self.times.last_mut() {
                Some(present) if present.start > self.disturbed => present.end = now,
                _ => self.times.push(now..now),
            }
        }
    }
}
