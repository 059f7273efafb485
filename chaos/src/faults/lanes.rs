//! Injects the faults of each lane, one after the other.

use std::time::Duration;

use signpost_local::Error;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::active::ActiveFault;
use super::kind::Group;
use super::schedule::Schedule;
use super::testbed::Testbed;
use super::{access, brokers, disks, links, logs, members, processes};

/// A fault whose beginning and end take longer together is given up, and recorded as failed.
const INJECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Injects the planned faults, one after the other, until it is stopped; then ends the last one.
pub(crate) async fn run_lane(testbed: &Testbed, schedule: Schedule, stop: CancellationToken) {
    for planned in schedule {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(planned.gap) => {}
        }
        let record = testbed.open_record(planned.kind);
        let fault = ActiveFault { testbed, planned, record, stop: &stop };
        let made = timeout(planned.hold + INJECTION_TIMEOUT, make(&fault)).await;
        let made = made.unwrap_or_else(|_| Err(Error::new("it took too long")));
        testbed.close_record(record, made);
    }
}

/// Makes a fault, from its beginning to its end.
async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    match fault.planned.kind.group() {
        Group::Network => links::make(fault).await,
        Group::Disk => disks::make(fault).await,
        Group::Members => members::make(fault).await,
        Group::Brokers => brokers::make(fault).await,
        Group::Logs => logs::make(fault).await,
        Group::Access => access::make(fault).await,
        Group::Kill
        | Group::Restart
        | Group::Transfer
        | Group::Pause
        | Group::Snapshot
        | Group::Clock
        | Group::Addresses => processes::make(fault).await,
    }
}
