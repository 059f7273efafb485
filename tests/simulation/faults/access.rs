//! Access control is not enforced for a while, again and again, in seeds that enforce it.

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_client::types::AccessMode;
use tokio::task::JoinHandle;

use super::Targets;
use crate::access::{is_enforced, relax};

/// Between two of these.
const GAP_MS: (u64, u64) = (3_000, 12_000);

/// How long one lasts.
const HOLD_MS: (u64, u64) = (50, 3_000);

/// The changes of the mode in a run.
pub(super) struct ModeChanges {
    random: Random,
    next: Duration,
    /// The operator who makes the latest one.
    operator: Option<JoinHandle<()>>,
}

impl ModeChanges {
    pub(super) fn new(seed: u64, first: Duration) -> ModeChanges {
        let mut random = Random::fork(seed, 14);
        let next = first + random.millis(GAP_MS.0, GAP_MS.1);
        let next = if is_enforced(seed) { next } else { Duration::MAX };
        ModeChanges { random, next, operator: None }
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.operator.as_ref().is_some_and(|operator| !operator.is_finished())
    }

    /// Begins one if it is due.
    pub(super) fn step(&mut self, targets: &mut Targets<'_>) {
        let now = targets.world.now();
        if now < self.next || self.is_under_way() {
            return;
        }
        let mode = *self.random.pick(&[AccessMode::Open, AccessMode::Observe]);
        let hold = self.random.millis(HOLD_MS.0, HOLD_MS.1);
        self.next = now + hold + self.random.millis(GAP_MS.0, GAP_MS.1);
        self.operator = Some(targets.spawn(relax(targets.clients.clone(), mode, hold)));
        targets.counters.add_fault("access control relaxed");
    }
}
