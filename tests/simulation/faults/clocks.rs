//! One replica's clock after the other is quick or slow for a while, or jumps ahead.
//!
//! A quick one may end leases early by what its rate is off (claim 7 is bound to it), and leases are
//! judged so.
//! A jump changes no rate. It breaks the leader's run of rounds, and all leases get their full ttl again.

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_raft::machine::NodeId;

use super::Targets;
use crate::world::USUAL_RATE;

/// The quickest is this much too quick.
pub(crate) const QUICK_PERCENT: u32 = 10;
const RATES: [u64; 4] = [900, 990, 1_010, 1_100];

const GAP_MS: (u64, u64) = (1_000, 6_000);
const HOLD_MS: (u64, u64) = (1_000, 6_000);
const JUMP_MS: (u64, u64) = (1_000, 30_000);

/// Whoever looks at the clocks does so within this time.
const SEEN_WITHIN: Duration = Duration::from_millis(100);

pub(super) struct Clocks {
    random: Random,
    next: Duration,
    wrong: Option<(NodeId, Duration)>,
    /// When one has jumped last.
    jumped: Option<Duration>,
}

impl Clocks {
    pub(super) fn new(random: Random, first: Duration) -> Clocks {
        Clocks { random, next: first, wrong: None, jumped: None }
    }

    pub(super) fn step(&mut self, targets: &mut Targets) {
        let now = targets.world.now();
        if self.wrong.is_some_and(|(_, until)| until <= now) {
            self.heal(targets);
            self.next = now + self.random.millis(GAP_MS.0, GAP_MS.1);
        }
        if self.wrong.is_some() || now < self.next {
            return;
        }
        let victim = targets.victim(&mut self.random, 50);
        if self.random.percent(30) {
            targets.world.jump(victim, self.random.millis(JUMP_MS.0, JUMP_MS.1));
            self.next = now + self.random.millis(GAP_MS.0, GAP_MS.1);
            self.jumped = Some(now);
            return targets.counters.add_fault("clock jump");
        }
        // Until it ends, or its process does.
        targets.world.set_rate(victim, *self.random.pick(&RATES));
        self.wrong = Some((victim, now + self.random.millis(HOLD_MS.0, HOLD_MS.1)));
        targets.counters.add_fault("clock rate");
    }

    /// One is quick or slow now, or has just jumped.
    pub(super) fn are_wrong(&self, now: Duration) -> bool {
        self.wrong.is_some() || self.jumped.is_some_and(|at| now < at + SEEN_WITHIN)
    }

    pub(super) fn heal(&mut self, targets: &mut Targets) {
        if let Some((node, _)) = self.wrong.take() {
            targets.world.set_rate(node, USUAL_RATE);
        }
    }
}
