//! Memory and descriptors of the replicas' processes, as the system counts them: a long run shows
//! whether they stay flat.

use std::time::Duration;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use signpost_local::usage::resident_memory;
use signpost_raft::machine::NodeId;

/// What one process had at a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResourceUsage {
    /// When it was measured, since the run began.
    pub(crate) at: Duration,
    pub(crate) node: NodeId,
    /// Its process id: a replica that was restarted is another process.
    pub(crate) pid: u32,
    pub(crate) resident_bytes: u64,
    pub(crate) descriptors: u64,
}

/// Measures a process; `None` when it has ended.
pub(crate) fn used(at: Duration, node: NodeId, pid: u32) -> Option<ResourceUsage> {
    let (resident_bytes, _) = resident_memory(pid).ok()?;
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64;
    Some(ResourceUsage { at, node, pid, resident_bytes, descriptors })
}

/// Memory may grow by this much between the two windows of [`growth`], plus this percentage of what it was: allocators keep
/// some of what a process has freed.
const RESIDENT_SLACK_BYTES: u64 = 24 << 20;
const RESIDENT_SLACK_PERCENT: u64 = 15;
/// By how much the number of open descriptors may grow: connections come and go.
const DESCRIPTORS_SLACK: u64 = 40;
/// The early window begins at this percentage of the run; the late one is at its end. Each spans [`LOOK_PERCENT`] of it.
const EARLY_PERCENT: u32 = 20;
const LOOK_PERCENT: u32 = 10;

/// Memory and descriptors of one process in two windows: early (after a fifth of the run) and late (at its end). Each value
/// is the median of the samples in a window, which lasts a tenth of the run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Growth {
    pub(crate) node: NodeId,
    /// Resident memory, early and late.
    pub(crate) resident_bytes: (u64, u64),
    /// Open descriptors, early and late.
    pub(crate) descriptors: (u64, u64),
    /// The most resident memory that any replica had.
    pub(crate) peak_bytes: u64,
    /// The slope of a straight line fitted through all samples from the early window on.
    pub(crate) mebibytes_per_minute: f64,
    /// The time from the first sample of the early window to the last sample.
    pub(crate) judged_s: f64,
}

impl Growth {
    /// What grew by more than it may.
    pub(crate) fn grown(&self) -> Vec<String> {
        let mut grown = Vec::new();
        let (early, late) = self.resident_bytes;
        let most = early + RESIDENT_SLACK_BYTES + early * RESIDENT_SLACK_PERCENT / 100;
        if late > most {
            let (node, [early, late, most]) = (self.node, [early, late, most].map(|all| all >> 20));
            grown.push(format!(
                "replica {node}'s memory grew from {early} to {late} MiB; up to {most} would do"
            ));
        }
        let (early, late) = self.descriptors;
        if late > early + DESCRIPTORS_SLACK {
            grown.push(format!("replica {} went from {early} to {late} descriptors", self.node));
        }
        grown
    }
}

/// The growth of each process that lived from the early window to the end. The one whose memory grew most is the last.
pub(crate) fn growth(used: &[ResourceUsage], struck: (Duration, Duration)) -> Vec<Growth> {
    let span = struck.1.saturating_sub(struck.0);
    let early = struck.0 + span * EARLY_PERCENT / 100;
    let (early_to, late) =
        (early + span * LOOK_PERCENT / 100, struck.1 - span * LOOK_PERCENT / 100);
    let peak_bytes = used.iter().map(|one| one.resident_bytes).max().unwrap_or(0);
    let of_processes = used.iter().filter(|one| one.at >= early).into_group_map_by(|one| one.pid);
    let grown = of_processes.into_iter().sorted_by_key(|(pid, _)| *pid).filter_map(|(_, of)| {
        let first: Vec<_> = of.iter().copied().filter(|one| one.at < early_to).collect();
        let last: Vec<_> = of.iter().copied().filter(|one| one.at >= late).collect();
        let (begin, end) = (first.first()?, last.last()?);
        let medians = |of: fn(&ResourceUsage) -> u64| (median(&first, of), median(&last, of));
        Some(Growth {
            node: begin.node,
            resident_bytes: medians(|one| one.resident_bytes),
            descriptors: medians(|one| one.descriptors),
            peak_bytes,
            mebibytes_per_minute: slope(&of),
            judged_s: (end.at - begin.at).as_secs_f64(),
        })
    });
    grown.sorted_by_key(|one| one.resident_bytes.1 as i64 - one.resident_bytes.0 as i64).collect()
}

fn median(used: &[&ResourceUsage], of: impl Fn(&ResourceUsage) -> u64) -> u64 {
    at_most(used.iter().map(|one| of(one)).collect(), 50).unwrap_or(0)
}

/// A percentile: `percent` of the values are at most the returned one. `None` if there are no values.
pub(crate) fn at_most<T: Ord + Copy>(mut values: Vec<T>, percent: usize) -> Option<T> {
    values.sort_unstable();
    let place = (values.len() * percent).div_ceil(100).saturating_sub(1);
    values.get(place).copied()
}

/// Least squares, in MiB a minute.
fn slope(used: &[&ResourceUsage]) -> f64 {
    let x = used.iter().map(|one| one.at.as_secs_f64() / 60.0);
    let y = used.iter().map(|one| one.resident_bytes as f64 / f64::from(1 << 20));
    let mean_x = x.clone().sum::<f64>() / used.len() as f64;
    let mean_y = y.clone().sum::<f64>() / used.len() as f64;
    let over: f64 = x.clone().zip(y).map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
    let under: f64 = x.map(|x| (x - mean_x).powi(2)).sum();
    if under == 0.0 { 0.0 } else { over / under }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hundred seconds of a process, sampled each second.
    fn seen(resident: impl Fn(u64) -> u64, descriptors: impl Fn(u64) -> u64) -> Vec<ResourceUsage> {
        let used = |second| ResourceUsage {
            at: Duration::from_secs(second),
            node: 1,
            pid: 7,
            resident_bytes: resident(second),
            descriptors: descriptors(second),
        };
        (0..100).map(used).collect()
    }

    fn judged(used: &[ResourceUsage]) -> Option<Growth> {
        growth(used, (Duration::ZERO, Duration::from_secs(100))).pop()
    }

    #[test]
    fn what_warms_up_and_stays_is_flat() {
        let warm = seen(|second| second.min(19) << 24, |second| 40 + second % 7);
        let growth = judged(&warm).expect("long enough");
        assert_eq!(growth.grown(), Vec::<String>::new(), "{growth:?}");
        assert!(growth.mebibytes_per_minute.abs() < 0.1, "{growth:?}");
    }

    #[test]
    fn what_grows_on_is_told() {
        let leak = judged(&seen(|second| (100 + second) << 20, |_| 40)).expect("long enough");
        assert!((leak.mebibytes_per_minute - 60.0).abs() < 0.5, "{leak:?}");
        assert_eq!(leak.grown().len(), 1, "{leak:?}");
        let files = judged(&seen(|_| 1 << 20, |second| 40 + second)).expect("long enough");
        assert_eq!(files.grown().len(), 1, "{files:?}");
    }

    #[test]
    fn every_replica_is_judged_unless_it_was_restarted() {
        let mut used = seen(|_| 1 << 20, |second| 40 + second);
        let leak = seen(|second| (100 + second) << 20, |_| 40);
        used.extend(leak.into_iter().map(|one| ResourceUsage { node: 2, pid: 8, ..one }));
        let struck = (Duration::ZERO, Duration::from_secs(100));
        let mut run = crate::run::Run { used: used.clone(), struck, ..Default::default() };
        run.scenario.soak = true;
        let found = crate::judge::judge(&run);
        assert_eq!((found.violations.len(), found.growth.map(|most| most.node)), (2, Some(2)));
        used.retain(|one| one.at < Duration::from_secs(50));
        assert_eq!(judged(&used), None);
        assert_eq!(judged(&[]), None);
    }

    #[test]
    fn this_process_is_there() {
        let used = used(Duration::ZERO, 1, std::process::id()).expect("Linux");
        assert!(used.resident_bytes > 0 && used.descriptors > 0);
    }
}
