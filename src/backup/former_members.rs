//! Makes sure that no member of a cluster runs before `force-new-cluster` gives that cluster up. A member that runs may
//! still have a quorum, or a later log. And it would answer clients from the former history.

use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::peer::hello::Member;
use signpost_raft::recovery::{NewCluster, StoppedReplica};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::failure::Failure;

/// How long a member's port may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What is found at the address of a member.
enum Found {
    /// Nobody listens, or the replica there says that it is no member of that cluster.
    Gone,
    Running,
    /// Something accepts connections, but fails or refuses the handshake, for this reason.
    Unclear(String),
}

/// Fails if a member of `former` runs, or may run. The operator vouches for the members in `assumed_down`, unless they
/// answer.
pub(super) async fn check_nobody_runs(
    cluster: &NewCluster,
    former: &StoppedReplica,
    assumed_down: &[u64],
) -> Result<(), Failure> {
    let all = join_all(former.members.iter().map(|member| look(cluster, former, member))).await;
    let (mut running, mut unclear) = (Vec::new(), String::new());
    for (Member { id, peer, .. }, found) in former.members.iter().zip(all) {
        let member = format!("replica {id} at {}", peer.escape_debug());
        match found {
            Found::Running => running.push(member),
            // This replica's own directory is locked, so it does not run.
            Found::Unclear(why) if *id != former.node_id && !assumed_down.contains(id) => {
                unclear += &format!("{member} accepts connections, but does not answer: {why}\n");
            }
            Found::Unclear(_) | Found::Gone => {}
        }
    }
    let uuid = former.cluster;
    if !running.is_empty() {
        return Err(Failure::failed(format!(
            "nothing is changed, because members of cluster {uuid} still run: {}. If a majority of the voters has its \
             disks, start these and nothing is lost. Otherwise stop all members, and force the new cluster where the log \
             is latest",
            running.join(", ")
        )));
    }
    if !unclear.is_empty() {
        return Err(Failure::failed(format!(
            "nothing is changed, because members of cluster {uuid} may still run:\n{unclear}\
             Check the TLS options after `--`, and end processes that are frozen. If something else listens there, such \
             as a proxy, make sure that the member is down, and name it in --assume-down"
        )));
    }
    Ok(())
}

async fn look(cluster: &NewCluster, former: &StoppedReplica, member: &Member) -> Found {
    // The port is tried first. Otherwise an empty replica that begins to listen between the two would seem not to answer.
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&*member.peer)).await;
    let is_listening = matches!(connected, Ok(Ok(_)));
    drop(connected);
    match cluster.cluster_at(&member.peer).await {
        Ok(uuid) if uuid == Some(former.cluster) => Found::Running,
        Err(why) if is_listening => Found::Unclear(why),
        _ => Found::Gone,
    }
}
