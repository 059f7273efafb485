//! Faults of the network between the replicas.

use signpost_local::Error;
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::ActiveFault;
use super::kind::FaultKind;
use crate::network::shapes::{between, bridge, from, isolated, ring, to};
use crate::network::{Link, Trouble};
use crate::random::Random;

/// The range of the time for which a flapping link is cut. Between two cuts it works for half of such a time.
const FLAP_MS: (u64, u64) = (200, 600);

pub(super) async fn make(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (testbed, choice) = (fault.testbed, fault.planned.choice);
    let (leader, follower, all) = fault.targets()?;
    let (nodes, links, how): (Vec<NodeId>, Vec<Link>, Trouble) = match fault.planned.kind {
        FaultKind::MinorityLeader => (vec![leader], isolated(leader, &all), Trouble::Cut),
        FaultKind::IsolatedFollower => (vec![follower], isolated(follower, &all), Trouble::Cut),
        FaultKind::Split => {
            // The leader's side is as large as it can be while the other side is a majority.
            let with = (all.len() - 1) / 2;
            let (few, many) = all.split_at(with.max(1));
            (few.to_vec(), between(few, many), Trouble::Cut)
        }
        FaultKind::MuteLeader => (vec![leader], from(leader, &all), Trouble::Cut),
        FaultKind::DeafLeader => (vec![leader], to(leader, &all), Trouble::Cut),
        FaultKind::DeafFollower => (vec![follower], to(follower, &all), Trouble::Cut),
        FaultKind::Bridge => {
            let middle = if choice.is_multiple_of(2) { follower } else { leader };
            (all.clone(), bridge(middle, &all), Trouble::Cut)
        }
        FaultKind::Ring => (all.clone(), ring(&all), Trouble::Cut),
        FaultKind::SlowLinks => (all.clone(), between(&all, &all), Trouble::Slow),
        FaultKind::FarLinks => (all.clone(), between(&all, &all), Trouble::Far),
        FaultKind::LossyLinks => (all.clone(), between(&all, &all), Trouble::Lossy),
        _ => return flap(fault, leader, &all).await,
    };
    testbed.cluster.network.set(&links, how).await?;
    fault.lasts(nodes, "").await;
    testbed.repair_links().await
}

/// Cuts off and reconnects the replica that led when the fault began, again and again, until the fault ends.
async fn flap(fault: &ActiveFault<'_>, leader: NodeId, all: &[NodeId]) -> Result<(), Error> {
    fault.begins([leader], "");
    let mut random = Random::fork(fault.planned.choice, 2);
    let (begun, mut cuts) = (Instant::now(), 0);
    while begun.elapsed() < fault.planned.hold {
        fault.testbed.cluster.network.set(&isolated(leader, all), Trouble::Cut).await?;
        cuts += 1;
        sleep(random.millis(FLAP_MS.0, FLAP_MS.1)).await;
        fault.testbed.repair_links().await?;
        sleep(random.millis(FLAP_MS.0, FLAP_MS.1) / 2).await;
    }
    fault.add_note(&format!("cut off {cuts} times"));
    Ok(())
}
