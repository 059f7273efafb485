//! The clock of one replica at a time runs fast or slow for a while, or jumps ahead.
//!
//! A fast clock may end leases early in proportion to its error (claim 7 depends on the rate), and the check of leases
//! allows for that.
//! A jump changes no rate. It interrupts the leader's series of read-index rounds, so all leases get their full ttl again.

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_raft::machine::NodeId;

use super::Targets;
use crate::world::USUAL_RATE;

/// The fastest clock runs this many percent too fast.
pub(crate) const QUICK_PERCENT: u32 = 10;
const RATES: [u64; 4] = [900, 990, 1_010, 1_100];

const GAP_MS: (u64, u64) = (1_000, 6_000);
const HOLD_MS: (u64, u64) = (1_000, 6_000);
const JUMP_MS: (u64, u64) = (1_000, 30_000);

/// For this long after a jump the clocks count as wrong, so that a caller who polls cannot miss the jump.
const SEEN_WITHIN: Duration = Duration::from_millis(100);

pub(super) struct Clocks {
    random: Random,
    next: Duration,
    wrong: Option<(NodeId, Duration)>,
    /// When a clock last jumped.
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
        // The rate holds until the fault ends, or the replica's process does.
        targets.world.set_rate(victim, *self.random.pick(&RATES));
        self.wrong = Some((victim, now + self.random.millis(HOLD_MS.0, HOLD_MS.1)));
        targets.counters.add_fault("clock rate");
    }

    /// Whether a clock runs fast or slow now, or has just jumped.
    pub(super) fn are_wrong(&self, now: Duration) -> bool {
        self.wrong.is_some() || self.jumped.is_some_and(|at| now < at + SEEN_WITHIN)
    }

    pub(super) fn heal(&mut self, targets: &mut Targets) {
        if let Some((node, _)) = self.wrong.take() {
            targets.world.set_rate(node, USUAL_RATE);
        }
    }
}
