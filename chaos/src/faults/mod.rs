//! What goes wrong in a run.
//!
//! | module | holds |
//! | --- | --- |
//! | [`kind`] | the kinds of faults, and their names on the command line |
//! | `schedule` | which fault when, from the seed alone (pure) |
//! | `testbed` | the cluster and everything around it that faults act upon |
//! | this file | injects the faults of each lane, one after the other; the state of an active fault |
//! | `processes`, `links`, `disks`, `members`, `brokers` | the faults, by what they affect: how each begins and ends |
//! | [`record`] | which fault affected which replicas, and when |

mod brokers;
mod disks;
pub mod kind;
mod links;
pub(crate) mod members;
mod processes;
pub mod record;
pub(crate) mod schedule;
pub(crate) mod testbed;

use std::time::Duration;

use signpost_client::types::AccessMode;
use signpost_local::Error;
use signpost_raft::machine::NodeId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::kind::{FaultKind, Group};
use self::record::FaultRecord;
use self::schedule::PlannedFault;
use self::testbed::Testbed;
use crate::random::Random;

/// A fault is given up, and recorded as failed, if it takes this much longer than its planned duration.
const INJECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a change of the access mode may take, other faults included.
const MODE_TIMEOUT: Duration = Duration::from_secs(25);

/// A fault in progress, as the code that injects it sees it.
struct ActiveFault<'a> {
    testbed: &'a Testbed,
    planned: PlannedFault,
    /// The index of its record in the recorder's list of faults.
    record: usize,
    /// Ends the fault early.
    stop: &'a CancellationToken,
}

impl ActiveFault<'_> {
    /// The leader (any voter while nobody leads), a follower, and all voters. The list starts with that leader and that
    /// follower, and the fault's choice orders the rest.
    fn targets(&self) -> Result<(NodeId, NodeId, Vec<NodeId>), Error> {
        let mut voters = self.testbed.voters();
        Random::fork(self.planned.choice, 1).shuffle(&mut voters);
        let leader = self.testbed.watch.leader().map(|(_, leader)| leader);
        voters.sort_by_key(|node| Some(*node) != leader);
        match voters[..] {
            [leader, follower, ..] => Ok((leader, follower, voters)),
            _ => Err(Error::new("there are not two voters")),
        }
    }

    fn change_record(&self, change: impl FnOnce(&mut FaultRecord)) {
        change(&mut self.testbed.clients.recorder.faults.lock()[self.record]);
    }

    /// Records which replicas it affects, and what happens.
    fn begins(&self, nodes: impl Into<Vec<NodeId>>, what: impl Into<String>) {
        self.change_record(|record| (record.nodes, record.note) = (nodes.into(), what.into()));
    }

    /// Records the fault like `begins`, and waits for its planned duration.
    async fn lasts(&self, nodes: impl Into<Vec<NodeId>>, what: impl Into<String>) {
        self.begins(nodes, what);
        self.stop.run_until_cancelled(sleep(self.planned.hold)).await;
    }

    fn add_note(&self, what: &str) {
        self.change_record(|record| {
            let separator = if record.note.is_empty() { "" } else { "; " };
            record.note.extend([separator, what]);
        });
    }
}

/// Injects the planned faults, one after the other, until it is stopped; then ends the last one.
pub(crate) async fn run_lane(
    testbed: &Testbed,
    schedule: impl Iterator<Item = PlannedFault>,
    stop: CancellationToken,
) {
    for planned in schedule {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(planned.gap) => {}
        }
        let begun = FaultRecord::new(planned.kind, testbed.watch.leader(), testbed.now());
        let record = {
            let mut records = testbed.clients.recorder.faults.lock();
            records.push(begun);
            records.len() - 1
        };
        let fault = ActiveFault { testbed, planned, record, stop: &stop };
        let made = timeout(planned.hold + INJECTION_TIMEOUT, make(&fault)).await;
        if let Err(error) = made.unwrap_or_else(|_| Err(Error::new("it took too long"))) {
            fault.change_record(|record| record.failed = true);
            fault.add_note(&error.to_string());
        }
        fault.change_record(|record| record.ended = Some(testbed.now()));
    }
}

/// Makes a fault, from its beginning to its end.
async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    match fault.planned.kind {
        FaultKind::DiskFull => disks::fill(fault).await,
        FaultKind::DiskDamaged => disks::damage(fault).await,
        FaultKind::BrokerChurn => brokers::churn(fault).await,
        FaultKind::StockBrokerCrash => brokers::crash(fault).await,
        FaultKind::BalancerRestart => brokers::restart_balancer(fault).await,
        FaultKind::LargeRegistration => brokers::register_much(fault).await,
        FaultKind::RegisterStorm => brokers::kill_leader_in_storm(fault).await,
        FaultKind::AccessMode => relax_access(fault).await,
        kind if kind.group() == Group::Network => links::make(fault).await,
        kind if kind.group() == Group::Members => members::make(fault).await,
        _ => processes::make(fault).await,
    }
}

/// Access control is not enforced for a while. Meanwhile everybody may write, and the checkers know that from the log.
async fn relax_access(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let cluster = &fault.testbed.cluster;
    let mode = [AccessMode::Open, AccessMode::Observe][(fault.planned.choice % 2) as usize];
    let relaxed = cluster.access_operator().set_mode(mode, MODE_TIMEOUT).await;
    if relaxed.is_ok() {
        fault.lasts([], mode.to_string()).await;
    }
    // Without an answer the mode may have changed all the same.
    let enforced = cluster.access_operator().set_mode(AccessMode::Enforced, MODE_TIMEOUT).await;
    enforced.and(relaxed).map_err(Error::new)
}
