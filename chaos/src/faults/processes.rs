//! Faults of whole processes: replicas that are killed, paused or starved, and such that start again on other ports
//! or by another clock.

use std::time::Duration;

use signpost_local::{Error, http, retry};
use signpost_raft::machine::NodeId;

use super::ActiveFault;
use super::kind::FaultKind;
use super::testbed::Testbed;

/// How long a replica that was restarted in turn may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the log may take to be cut above what a starved follower has.
const STARVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one replica may take to return its metrics.
const METRICS_TIMEOUT: Duration = Duration::from_millis(500);
/// How many seconds a clock jumps ahead: at least, and at most.
const JUMP_S: (u64, u64) = (60, 1_000_000);

pub(super) async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (cluster, choice) = (&fault.testbed.cluster, fault.planned.choice);
    let (leader, others) = fault.testbed.leader_and_others(choice)?;
    let follower = others[0];
    let all: Vec<NodeId> = std::iter::once(leader).chain(others).collect();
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
        _ => starve(fault, follower).await,
    }
}

async fn kill(fault: &ActiveFault<'_>, nodes: &[NodeId]) -> Result<(), Error> {
    for node in nodes {
        fault.testbed.cluster.kill(*node).await;
    }
    fault.lasts(nodes, "").await;
    start(fault, nodes).await
}

async fn start(fault: &ActiveFault<'_>, nodes: &[NodeId]) -> Result<(), Error> {
    for node in nodes {
        fault.testbed.cluster.start_replica(*node, None).await?;
    }
    Ok(())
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
        cluster.stop_replica(*node).await;
        cluster.start_replica(*node, None).await?;
        // Another fault may keep it from that; the next one is stopped all the same.
        let _ = cluster.until_ready(*node, READY_TIMEOUT).await;
    }
    Ok(())
}

/// Kills replicas, which come back elsewhere: on other ports, with a list of where the others are now.
async fn move_away(fault: &ActiveFault<'_>, nodes: &[NodeId]) -> Result<(), Error> {
    for node in nodes {
        fault.testbed.cluster.move_replica(*node).await?;
    }
    fault.lasts(nodes, "to other ports").await;
    start(fault, nodes).await
}

/// Kills a follower and waits until the leader has cut its log above all that the follower has.
async fn starve(fault: &ActiveFault<'_>, follower: NodeId) -> Result<(), Error> {
    let testbed = fault.testbed;
    let had = testbed.watch.statuses().get(&follower).cloned().flatten().map(|said| said.applied);
    let had = had.ok_or_else(|| Error::new(format!("replica {follower} is not to be seen")))?;
    testbed.cluster.kill(follower).await;
    let look = || async { purged(testbed).await.filter(|purged| *purged > had).ok_or(()) };
    let what = match retry(STARVE_TIMEOUT, Duration::from_millis(100), look).await {
        Ok(purged) => format!("replica {follower} has {had}, the log begins above {purged}"),
        Err(()) => "the log was not cut in time".to_owned(),
    };
    fault.lasts([follower], what).await;
    start(fault, &[follower]).await
}

/// The index up to which the leader's log is gone.
async fn purged(testbed: &Testbed) -> Option<u64> {
    let (_, leader) = testbed.watch.leader()?;
    let address = testbed.cluster.local.plan(leader)?.http;
    let metrics = http::get(address, "/metrics", METRICS_TIMEOUT).await.ok()?;
    metrics.metric("signpost_log_purged_index")
}
