//! A replica whose log cannot be written. It must start, lead, and stop when it is asked to, like any other.

use std::time::Duration;

use signpost_local::Error;
use signpost_local::log::LogOutput;
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::ActiveFault;
use super::kind::FaultKind;
use super::testbed::Testbed;

/// How long such a replica may take to be ready, and then to lead.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const LEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries to make it lead.
const AGAIN: Duration = Duration::from_millis(100);
/// The words of [`signpost_local::process::describe_exit`] for a replica that stopped in order.
const AS_ASKED: &str = "stopped as asked";

/// Starts the leader, or a follower, again with such a log, and hands it the leadership. At the end it is asked to
/// stop, and started again with its usual log.
pub(super) async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (testbed, cluster) = (fault.testbed, &fault.testbed.cluster);
    let (leader, others) = testbed.leader_and_others(fault.planned.choice)?;
    let node = if fault.planned.choice.is_multiple_of(2) { leader } else { others[0] };
    let output = match fault.planned.kind {
        FaultKind::LogFull => LogOutput::FullDevice,
        FaultKind::LogClosed => LogOutput::ClosedPipe,
        _ => LogOutput::StalledPipe,
    };
    cluster.stop_replica(node).await;
    cluster.set_log_output(node, output);
    cluster.start_replica(node, None).await?;
    // From here on it is to be ended whatever happens, or it would keep that log.
    let failure = if let Err(error) = cluster.until_ready(node, READY_TIMEOUT).await {
        Some(format!("did not come up without its log: {error}"))
    } else if leads(testbed, node).await {
        None
    } else {
        Some("did not come to lead without its log".to_owned())
    };
    if let Some(failure) = &failure {
        testbed.judge_log(Err(format!("replica {node} {failure}")));
    }
    fault.lasts([node], failure.as_deref().unwrap_or("it came to lead")).await;

    let ended = cluster.stop_replica(node).await;
    cluster.set_log_output(node, LogOutput::File);
    cluster.start_replica(node, None).await?;
    let Some(ended) = ended else { return Ok(()) };
    fault.add_note(&ended);
    let wrong = format!("replica {node} was asked to stop, without its log: {ended}");
    testbed.judge_log(if ended == AS_ASKED { Ok(()) } else { Err(wrong) });
    Ok(())
}

/// Hands it the leadership until it has it.
async fn leads(testbed: &Testbed, node: NodeId) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < LEAD_TIMEOUT {
        if testbed.watch.leader().is_some_and(|(_, leader)| leader == node) {
            return true;
        }
        if let Ok(client) = testbed.cluster.client() {
            // One that is refused is tried again.
            let _ = client.transfer_leadership(node).await;
        }
        sleep(AGAIN).await;
    }
    false
}
