//! Members that have moved to another address.
//!
//! A replica is identified by its number and its disk, never by its address. When it is started with another address
//! than the membership has, its status says so ([`Status::moved_to`]), and the leader is told
//! ([`add_learner`](crate::replica::RunningReplica::add_learner)), which asks who answers there and changes the
//! membership.
//!
//! Until then a member may not answer at the address in the membership. There may even be no leader to tell, because
//! the quorum needs a member that has moved. So a member is also looked for at its address in `--peers`, and where it
//! says that it is ([`look_for`](RunningReplica::look_for)). Only a handshake proves who answers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_tls::address::{host_of, is_every_address, is_loopback};
use tokio::time::sleep;

use crate::config::Config;
use crate::machine::NodeId;
use crate::peer::hello::ReplicaInfo;
use crate::running::RunningReplica;
use crate::shared::Core;
use crate::status::types::{Member, Status, StopReason};
use crate::types::Peer;

/// How often members are looked for while no leader is known.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);

/// How often members are looked for while a leader is known.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Looks for members at the addresses in `--peers`, where these differ from the stored ones. A follower that knows the
/// leader looks for no other member.
pub(crate) async fn find_moved_members(core: Arc<Core>) {
    let this = core.node_id();
    loop {
        let leader = core.status.borrow().leader;
        let is_needed = |id| id != this && leader.is_none_or(|leader| [id, this].contains(&leader));
        let members = core.latest_members();
        let searches = members.iter().filter(|member| is_needed(member.id)).filter_map(|member| {
            let listed = core.config.peers.get(&member.id)?;
            (*listed != member.peer).then(|| find(&core, member, listed))
        });
        join_all(searches).await;
        sleep(if leader.is_some() { CHECK_INTERVAL } else { SEARCH_INTERVAL }).await;
    }
}

/// Stops this replica if another process with its disk answers at its address in the membership. The others cannot tell
/// the two apart, so this one could be elected, and acknowledge writes that are lost with it.
pub(crate) async fn stop_if_copy(core: Arc<Core>) {
    let mut status = core.status.subscribe();
    loop {
        let members = core.latest_members();
        let mut original = find_original(&core, &members).await;
        if original.is_none() {
            // The former directory of a replica that has moved does not know of the move.
            original = find_original(&core, &later_members(&core, &members).await).await;
        }
        if let Some(Member { id, peer, .. }) = original {
            return core.stop_for(StopReason::CannotGoOn(format!(
                "replica {id} already runs at {peer}: two processes have copies of its disk. Keep the \
                 one that has run with the cluster last, and delete the other's data directory. To \
                 move a replica, stop it before its directory is copied"
            )));
        }
        sleep(CHECK_INTERVAL).await;
        // No leader dials a copy. So the check pauses while this replica knows a leader and has not moved.
        drop(status.wait_for(|status| status.leader.is_none() || status.moved_to.is_some()).await);
    }
}

/// This replica's entry among `members`, if another process answers there. A sole member has nobody to mislead.
async fn find_original(core: &Core, members: &[Member]) -> Option<Member> {
    let me = members.iter().find(|member| member.id == core.node_id() && members.len() > 1)?;
    let (info, process) = core.dialer.probe_process(&me.peer, core.probe_timeout()).await.ok()?;
    (core.is_member(me, &info) && process != Some(core.dialer.identity.process)).then(|| me.clone())
}

/// The latest membership that any of `members` knows. It is empty unless it is later than this replica's.
async fn later_members(core: &Core, members: &[Member]) -> Vec<Member> {
    let others = members.iter().filter(|member| member.id != core.node_id());
    let probes = others.map(|member| core.dialer.probe(&member.peer, core.probe_timeout()));
    let answers = join_all(probes).await.into_iter().flatten();
    let (cluster, index) = (core.identity().info().cluster, core.status.borrow().membership_index);
    let later = answers.filter(|info| info.cluster == cluster && info.membership_index > index);
    later.max_by_key(|info| info.membership_index).map(|info| info.members).unwrap_or_default()
}

impl RunningReplica {
    /// Dials a member at this address from now on, if it answers there and not where the membership says. This needs no
    /// quorum, and is forgotten at a restart.
    pub async fn look_for(&self, id: NodeId, address: &str) {
        let members = self.core.latest_members();
        let moved = members.iter().find(|member| member.id == id && member.peer != address);
        if let Some(member) = moved {
            find(&self.core, member, address).await;
        }
    }
}

async fn find(core: &Core, member: &Member, listed: &str) {
    let probes = [&*member.peer, listed].map(|address| async move {
        let answer = core.dialer.probe(address, core.probe_timeout()).await;
        answer.is_ok_and(|info| core.is_member(member, &info)).then_some(address)
    });
    // One process may answer at both addresses. Then the address in the membership counts.
    if let Some(address) = join_all(probes).await.into_iter().flatten().next() {
        core.dialer.addresses.set_found(member.id, address);
    }
}

impl Core {
    /// Whether the replica that answered is this member: it has the member's number and its disk.
    pub(crate) fn is_member(&self, member: &Member, info: &ReplicaInfo) -> bool {
        (info.id, info.disk_id) == (member.id, member.disk_id)
            && info.cluster == self.identity().info().cluster
    }
}

/// The address of this replica, if it was started with addresses that differ from those in the membership. A replica that
/// `--peers` does not list cannot know that its own address has changed.
pub(crate) fn moved_to(status: &Status, config: &Config) -> Option<String> {
    let member = status.members.iter().find(|member| member.id == status.node_id)?;
    let listed = config.peers.get(&status.node_id);
    // For this replica "localhost:7876" may be right, but the others know a better address.
    let listed = listed.filter(|listed| !is_local(listed) || is_local(&member.peer));
    let address = listed.unwrap_or(&member.peer);
    let is_same = |advertised: &str, known: &str| match port_without_host(advertised) {
        Some(port) => known.rsplit_once(':').is_some_and(|(_, known)| known == port),
        None => advertised == known,
    };
    let is_known = *address == member.peer
        && is_same(&config.http_advertise, &member.http)
        && is_same(&config.remoting_advertise, &member.remoting);
    (!is_known && !status.removed).then(|| address.clone())
}

/// Whether the host is localhost, a loopback address or a wildcard address.
fn is_local(address: &str) -> bool {
    is_loopback(host_of(address)) || is_every_address(host_of(address))
}

/// The entry in the membership for a replica that answers at `address`. A replica that does not know its host
/// advertises its other ports with a wildcard address, such as `0.0.0.0`. That is replaced by the host of `address`.
pub(crate) fn peer_at(address: &str, info: &ReplicaInfo) -> Peer {
    let at_host = |advertised: &str| match (port_without_host(advertised), address.rsplit_once(':'))
    {
        (Some(port), Some((host, _))) => format!("{host}:{port}"),
        _ => advertised.to_owned(),
    };
    Peer {
        peer: address.to_owned(),
        http: at_host(&info.http),
        remoting: at_host(&info.remoting),
        disk_id: info.disk_id,
    }
}

/// The port of an advertised address whose host is a wildcard address.
fn port_without_host(advertised: &str) -> Option<&str> {
    let (host, port) = advertised.rsplit_once(':')?;
    is_every_address(host).then_some(port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::hello::samples::{empty, member};

    #[test]
    fn a_replica_has_moved_when_it_was_started_with_another_address() {
        let status = Status { node_id: 1, members: vec![member(1, 1)], ..Status::default() };
        let moved = |listed: Option<&str>, http: &str, remoting: &str| {
            let mut config = Config::for_tests(1, "names");
            config.peers.extend(listed.map(|address| (1, address.to_owned())));
            (config.http_advertise, config.remoting_advertise) = (http.into(), remoting.into());
            moved_to(&status, &config)
        };
        assert_eq!(moved(Some("h1:7876"), "h1:8876", "h1:9876"), None);
        assert_eq!(moved(None, "0.0.0.0:8876", "[::]:9876"), None, "it was told no address");
        assert_eq!(moved(Some("b:1"), "b:8876", "b:9876").as_deref(), Some("b:1"));
        let only_http = moved(Some("h1:7876"), "h1:80", "h1:9876");
        assert_eq!(only_http.as_deref(), Some("h1:7876"));
        assert_eq!(moved(None, "0.0.0.0:8876", "0.0.0.0:1").as_deref(), Some("h1:7876"));
        for own in ["localhost:1", "127.0.0.1:1", "0.0.0.0:1", "[::1]:1"] {
            let moved = moved(Some(own), "h1:8876", "h1:9876");
            assert_eq!(moved, None, "{own} is of no use to others");
        }
    }

    #[test]
    fn ports_without_a_host_are_at_the_host_that_was_dialled() {
        let peer = |http: &str, remoting: &str| {
            let info = ReplicaInfo { http: http.into(), remoting: remoting.into(), ..empty(1) };
            let Peer { http, remoting, .. } = peer_at("[::1]:7876", &info);
            (http, remoting)
        };
        assert_eq!(peer("0.0.0.0:1", "[::]:2"), ("[::1]:1".into(), "[::1]:2".into()));
        assert_eq!(peer("a:1", ""), ("a:1".into(), String::new()));
    }
}
