//! Makes sure that no member of a cluster runs before `force-new-cluster` gives that cluster up. A member that runs may
//! still have a quorum, or a later log. And it would answer clients from the former history.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::peer::hello::Member;
use signpost_raft::recovery::{NewCluster, StoppedReplica};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::failure::Failure;

/// How long a member's port may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What is known of a member.
#[derive(derive_more::Display)]
enum Found {
    /// Its host refuses the connection, or the replica there says that it is no member of that cluster.
    #[display("is down or has lost its data")]
    Gone,
    #[display("runs")]
    Running,
    #[display("is assumed to be down")]
    AssumedDown,
    /// A lost machine is silent, but so is one behind a cut link, and a frozen process once its backlog is full.
    #[display("may still run: {_0}")]
    Silent(String),
}

/// The other members of the cluster that is given up. None of them has answered for that cluster.
pub(super) struct FormerMembers<'f>(Vec<(&'f Member, Found)>);

impl<'f> FormerMembers<'f> {
    /// Asks all members, and fails if one runs. The operator vouches for those in `assumed_down`, unless they answer.
    pub(super) async fn ask(
        cluster: &NewCluster,
        former: &'f StoppedReplica,
        assumed_down: &[u64],
    ) -> Result<Self, Failure> {
        let ask = async |member: &'f Member| match look(cluster, former, member).await {
            Found::Silent(_) if assumed_down.contains(&member.id) => (member, Found::AssumedDown),
            found => (member, found),
        };
        let mut all = join_all(former.members.iter().map(ask)).await;
        let running = all.iter().filter(|(_, found)| matches!(found, Found::Running));
        let running = Vec::from_iter(running.map(|(member, _)| named(member)));
        if !running.is_empty() {
            return Err(Failure::failed(format!(
                "nothing is changed, because members of cluster {} still run: {}. If a majority of the voters has its \
                 disks, start these and nothing is lost. Otherwise stop all members, and force the new cluster where the \
                 log is latest",
                former.cluster,
                running.join(", ")
            )));
        }
        // This replica's own directory is locked, so it does not run.
        all.retain(|(member, _)| member.id != former.node_id);
        Ok(Self(all))
    }

    /// A line for each member.
    pub(super) fn lines(&self) -> String {
        self.0.iter().map(line).collect()
    }

    /// Fails if a silent member's address is not among `others`, the new cluster's peers. If it is among them, an empty
    /// replica must answer there later, which proves that the member is gone.
    pub(super) fn check_left_out(&self, others: &[&String]) -> Result<(), Failure> {
        let is_left_out = |member: &Member| !others.contains(&&member.peer);
        let silent = self.0.iter().filter(|(_, found)| matches!(found, Found::Silent(_)));
        let lines: String = silent.filter(|(member, _)| is_left_out(member)).map(line).collect();
        if lines.is_empty() {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "nothing is changed, because a member does not answer, and no other replica in --peers has its address:\n{lines}\
             Check the TLS options after `--`, and end processes that are frozen. If you know that the member does not \
             run, for example because its machine is lost, name it in --assume-down"
        )))
    }
}

fn named(member: &Member) -> String {
    format!("replica {} at {}", member.id, member.peer.escape_debug())
}

fn line((member, found): &(&Member, Found)) -> String {
    format!("{} {found}\n", named(member))
}

async fn look(cluster: &NewCluster, former: &StoppedReplica, member: &Member) -> Found {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(&*member.peer)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Found::Gone,
        Ok(Err(error)) => return Found::Silent(format!("it cannot be reached: {error}")),
        Err(_) => return Found::Silent("it cannot be reached: connecting took too long".into()),
    }
    match cluster.cluster_at(&member.peer).await {
        Ok(uuid) if uuid == Some(former.cluster) => Found::Running,
        Ok(_) => Found::Gone,
        Err(why) => Found::Silent(format!("it accepts connections, but does not answer: {why}")),
    }
}
