//! A replica is lost for ever, or removed while it runs, and another one takes its place. Meanwhile
//! other faults go on.

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_raft::disk::simulated::Loss;
use signpost_raft::machine::NodeId;
use tokio::task::JoinHandle;

use super::Targets;
use crate::world::Death;
use crate::{logs, operator};

/// This percentage of runs replace a replica.
const RUNS_PERCENT: u64 = 50;

/// The range of the time at which the replacement begins.
const BEGINS_MS: (u64, u64) = (4_000, 40_000);

/// How long a replica on a torn disk may take to refuse it.
const OPENING: Duration = Duration::from_millis(100);

/// The change of members of a run.
pub(crate) struct Replacement {
    random: Random,
    progress: Progress,
}

/// How far the change is. Only a replica that was started on a torn disk goes through `Opening`.
enum Progress {
    Due(Duration),
    Opening { old: NodeId, until: Duration },
    Working { old: NodeId, lost: bool, operator: JoinHandle<()> },
    Over,
}

impl Replacement {
    pub(super) fn new(mut random: Random) -> Replacement {
        let begins = random.percent(RUNS_PERCENT).then(|| random.millis(BEGINS_MS.0, BEGINS_MS.1));
        Replacement { random, progress: begins.map_or(Progress::Over, Progress::Due) }
    }

    pub(super) fn is_under_way(&self) -> bool {
        matches!(self.progress, Progress::Opening { .. } | Progress::Working { .. })
    }

    /// Goes on with the change that is under way, and begins one if that is due and wanted.
    pub(crate) fn step(&mut self, targets: &mut Targets, may_begin: bool) {
        let now = targets.world.now();
        match self.progress {
            Progress::Due(at) if at <= now && may_begin => self.begin(targets),
            Progress::Opening { old, until } if until <= now => {
                // The torn disk is never used again, whether or not the replica has noticed the damage.
                targets.cluster.kill_forever(&mut targets.world, old, Death::Killed);
                self.work(targets, old, true);
            }
            Progress::Working { old, lost, ref operator } if operator.is_finished() => {
                targets.cluster.kill_forever(&mut targets.world, old, Death::Killed);
                targets.cluster.forget(old);
                self.progress = Progress::Over;
                let done = if lost { "lost members replaced" } else { "live members replaced" };
                targets.counters.add(done, 1);
            }
            _ => {}
        }
    }

    fn begin(&mut self, targets: &mut Targets) {
        let old = targets.victim(&mut self.random, 40);
        let began = match self.random.below(3) {
            0 => {
                targets.cluster.kill_forever(&mut targets.world, old, Death::PowerCut);
                self.work(targets, old, true);
                "member lost"
            }
            1 => {
                logs::excuse(old);
                targets.cluster.crash(&mut targets.world, old, Death::PowerCut, Loss::Torn);
                targets.cluster.restart(&mut targets.world, old);
                let until = targets.world.now() + OPENING;
                self.progress = Progress::Opening { old, until };
                "torn disk"
            }
            _ => {
                self.work(targets, old, false);
                "member sent away"
            }
        };
        tracing::info!(replica = old, what = began, "fault begins");
        targets.counters.add_fault(began);
    }

    fn work(&mut self, targets: &mut Targets, old: NodeId, lost: bool) {
        let new = targets.cluster.join(&mut targets.world);
        let operator = targets.spawn(operator::replace(targets.clients.clone(), old, new));
        self.progress = Progress::Working { old, lost, operator };
    }
}
