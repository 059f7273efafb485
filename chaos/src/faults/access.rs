//! Access control is not enforced for a while. Meanwhile everybody may write, and the checkers know that from the log.

use signpost_client::types::AccessMode;
use signpost_local::Error;

use super::active::ActiveFault;

pub(super) async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let cluster = &fault.testbed.cluster;
    let mode = match fault.planned.choice.is_multiple_of(2) {
        true => AccessMode::Open,
        false => AccessMode::Observe,
    };
    let relaxed = cluster.set_access_mode(mode).await;
    if relaxed.is_ok() {
        fault.lasts([], mode.to_string()).await;
    }
    // Without an answer the mode may have changed all the same.
    cluster.set_access_mode(AccessMode::Enforced).await.and(relaxed)
}
