//! Faults of whole processes: replicas that are killed, paused or left behind, and replicas that restart on other ports,
//! with a clock that has jumped, or with a log that cannot be written.

use std::time::Duration;

use signpost_local::log::LogOutput;
use signpost_local::{Error, http, retry};
use signpost_raft::machine::NodeId;

use super::ActiveFault;
use super::kind::FaultKind;
use super::testbed::Testbed;

/// How long a replica that was restarted may take to be ready, and then to lead.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const LEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const AGAIN: Duration = Duration::from_millis(100);
/// What [`signpost_local::process::describe_exit`] returns for a replica that stopped gracefully.
const AS_ASKED: &str = "stopped as asked";
/// How long the leader may take to purge its log beyond what the killed follower has applied.
const STARVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one replica may take to return its metrics.
const METRICS_TIMEOUT: Duration = Duration::from_millis(500);
/// How many seconds a clock jumps ahead: at least, and at most.
const JUMP_S: (u64, u64) = (60, 1_000_000);

pub(super) async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (cluster, choice) = (&fault.testbed.cluster, fault.planned.choice);
    let (leader, follower, all) = fault.targets()?;
    let majority = &all[..all.len() / 2 + 1];
    let is_even = choice.is_multiple_of(2);
    let either = if is_even { leader } else { follower };
    match fault.planned.kind {
        FaultKind::KillLeader => kill(fault, &[leader]).await,
        FaultKind::KillFollower => kill(fault, &[follower]).await,
        FaultKind::KillMajority => kill(fault, majority).await,
        FaultKind::KillAll => kill(fault, &all).await,
        FaultKind::RollingRestart => rolling_restart(fault, &all).await,
        FaultKind::Transfer => {
            let client = cluster.client()?;
            client.transfer_leadership(follower).await.map_err(Error::new)?;
            fault.lasts([leader, follower], format!("{leader} → {follower}")).await;
            Ok(())
        }
        FaultKind::PauseLeader | FaultKind::PauseLeaderShort => pause(fault, leader).await,
        FaultKind::PauseFollower => pause(fault, follower).await,
        FaultKind::ClockJump => {
            cluster.kill(either).await;
            let ahead = JUMP_S.0 + choice % (JUMP_S.1 - JUMP_S.0);
            let what = format!("{either}'s clock jumps ahead by {ahead} s across a restart");
            fault.lasts([either], what).await;
            cluster.start_replica(either, Some(ahead)).await
        }
        FaultKind::NewAddress => move_away(fault, &[either]).await,
        FaultKind::NewAddresses if is_even => move_away(fault, &all).await,
        FaultKind::NewAddresses => move_away(fault, majority).await,
        FaultKind::LogFull => break_log(fault, either, LogOutput::FullDevice).await,
        FaultKind::LogClosed => break_log(fault, either, LogOutput::ClosedPipe).await,
        FaultKind::LogStalled => break_log(fault, either, LogOutput::StalledPipe).await,
        _ => starve(fault, follower).await,
    }
}

async fn kill(fault: &ActiveFault<'_>, nodes: &[NodeId]) -> Result<(), Error> {
    for node in nodes {
        fault.testbed.cluster.kill(*node).await;
    }
    fault.lasts(nodes, "").await;
    fault.testbed.cluster.start_replicas(nodes).await
}

async fn pause(fault: &ActiveFault<'_>, node: NodeId) -> Result<(), Error> {
    let local = &fault.testbed.cluster.local;
    if !local.pause(node).await? {
        return Err(Error::new(format!("replica {node} does not run")));
    }
    fault.lasts([node], "").await;
    Ok(local.resume(node)?)
}

async fn rolling_restart(fault: &ActiveFault<'_>, all: &[NodeId]) -> Result<(), Error> {
    fault.begins(all, "one after the other, the leader at last");
    let cluster = &fault.testbed.cluster;
    for node in all.iter().rev() {
        cluster.restart(*node).await?;
        // Another fault may keep it from becoming ready. The next replica is stopped anyway.
        let _ = cluster.local.until_ready(*node, READY_TIMEOUT).await;
    }
    Ok(())
}

/// Kills replicas, which come back elsewhere: on other ports, with a list of where the others are now.
async fn move_away(fault: &ActiveFault<'_>, nodes: &[NodeId]) -> Result<(), Error> {
    for node in nodes {
        fault.testbed.cluster.move_replica(*node).await?;
    }
    fault.lasts(nodes, "to other ports").await;
    fault.testbed.cluster.start_replicas(nodes).await
}

/// Kills a follower and waits until the leader has purged its log beyond all that the follower has applied.
async fn starve(fault: &ActiveFault<'_>, follower: NodeId) -> Result<(), Error> {
    let testbed = fault.testbed;
    let had = testbed.watch.statuses().get(&follower).cloned().flatten().map(|said| said.applied);
    let had = had.ok_or_else(|| Error::new(format!("replica {follower} is not to be seen")))?;
    testbed.cluster.kill(follower).await;
    let look = || async { purged(testbed).await.filter(|purged| *purged > had).ok_or(()) };
    let purged = retry(STARVE_TIMEOUT, AGAIN, look).await;
    let what = |purged| format!("replica {follower} has {had}, the log begins above {purged}");
    fault.lasts([follower], purged.map_or_default(what)).await;
    testbed.cluster.start_replica(follower, None).await?;
    purged.map(drop).map_err(|()| Error::new("the log was not cut in time"))
}

/// The index up to which the leader's log is gone.
async fn purged(testbed: &Testbed) -> Option<u64> {
    let (_, leader) = testbed.watch.leader()?;
    let address = testbed.cluster.local.plan(leader)?.http;
    let metrics = http::get(address, "/metrics", METRICS_TIMEOUT).await.ok()?;
    metrics.metric("signpost_log_purged_index")
}

/// Starts a replica again with a log that cannot be written. It must start, lead, and stop when it is asked to, like any
/// other. Then it is started again with its usual log.
async fn break_log(fault: &ActiveFault<'_>, node: NodeId, output: LogOutput) -> Result<(), Error> {
    let (testbed, cluster) = (fault.testbed, &fault.testbed.cluster);
    cluster.set_log_output(node, output);
    cluster.restart(node).await?;
    // From here on the replica must be restarted whatever happens, or it would keep the broken log.
    let failure = if let Err(error) = cluster.local.until_ready(node, READY_TIMEOUT).await {
        Some(format!("did not come up without its log: {error}"))
    } else {
        (!leads(testbed, node).await).then(|| "did not come to lead without its log".to_owned())
    };
    if let Some(failure) = &failure {
        testbed.judge_log(Err(format!("replica {node} {failure}")));
    }
    fault.lasts([node], failure.as_deref().unwrap_or("it came to lead")).await;

    cluster.set_log_output(node, LogOutput::File);
    let Some(ended) = cluster.restart(node).await? else { return Ok(()) };
    fault.add_note(&ended);
    let wrong = format!("replica {node} was asked to stop, without its log: {ended}");
    testbed.judge_log(if ended == AS_ASKED { Ok(()) } else { Err(wrong) });
    Ok(())
}

/// Transfers leadership to this replica until it leads. Returns false if time is up first.
async fn leads(testbed: &Testbed, node: NodeId) -> bool {
    let attempt = || async {
        if testbed.watch.leader().is_some_and(|(_, leader)| leader == node) {
            return Ok(());
        }
        if let Ok(client) = testbed.cluster.client() {
            // A refused transfer is tried again.
            let _ = client.transfer_leadership(node).await;
        }
        Err(())
    };
    retry(LEAD_TIMEOUT, AGAIN, attempt).await.is_ok()
}
