//! What an operator asks of a replica: changes of the membership, one at a time, transfers of leadership, snapshots.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::PreconditionFailed::LastMembershipLogIdMismatch;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{ClientWriteResponse, Precondition};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout_at};

use crate::compaction::make_snapshot;
use crate::leadership;
use crate::machine::{Index, NodeId};
use crate::peer::dial::DialError;
use crate::peer::hello::ReplicaInfo;
use crate::reach::ping::{answering, answers};
use crate::relocation::peer_at;
use crate::rounds::types::ReadError;
use crate::running::RunningReplica;
use crate::status::types::{Member, MemberRole, members_of, peer_of};
use crate::types::{LogId, Peer, StoredMembership};

/// A replica that lags more entries behind is not promoted, and is not given the leadership.
const LAG_MAX: u64 = 1_000;

/// All members must fit into one record of the disk, or no snapshot can be saved. Each has about 64 bytes beside its addresses.
const MEMBERS_BYTES_MAX: usize = 12 * 1024;

/// How long a replica may take to say who it is, or to answer a ping.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a change that is not possible yet is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How often a replica looks for an interrupted change of the voters.
const FINISH_INTERVAL: Duration = Duration::from_secs(1);

/// Why an operator's request was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// Only the leader can carry it out.
    #[error("this replica does not lead")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// It does not make sense in the present state. Nothing was changed. Clients retry unless they recognise the text
    /// (`FINAL_REFUSALS` in `signpost-client`).
    #[error("{0}")]
    Refused(String),
    /// No quorum has confirmed this leader, or an earlier change, in time. Nothing was changed.
    #[error("no quorum confirmed it in time")]
    NoQuorum,
    /// It may still happen.
    #[error("it is not known whether the change was or will be made: {0}")]
    Unknown(String),
    /// This replica is stopping.
    #[error("this replica is stopping")]
    Stopped,
}

fn refused<T>(why: impl Into<String>) -> Result<T, MemberError> {
    Err(MemberError::Refused(why.into()))
}

impl RunningReplica {
    /// Adds an empty replica, which was started with `--join`, as a learner. Its number is then bound to its disk.
    ///
    /// The same call tells the cluster that a member has moved. If the member answers at this address, with its number
    /// and its disk, the membership gets its present addresses.
    pub async fn add_learner(
        &self,
        id: NodeId,
        address: String,
        deadline: Instant,
    ) -> Result<Index, MemberError> {
        let guard @ MembershipGuard { members, .. } = &self.begin_change(deadline).await?;
        let highest = self.core.store.identity.get().highest_node_id;
        let highest = members.iter().map(|member| member.id).fold(highest, NodeId::max);
        let member = members.iter().find(|member| member.id == id);
        let number_used = || {
            refused(format!(
                "number {id} is, or may have been, in use: expected one above {highest}, because a \
                 number is never given again"
            ))
        };
        if member.is_none() && id <= highest {
            return number_used();
        }
        let info = self.core.dialer.probe(&address, PROBE_TIMEOUT).await.or_else(|error| {
            refused(match error {
                DialError::Refused { .. } => error.to_string(),
                DialError::Io(_) => format!(
                    "replica {id} does not answer at {address}: {error}; it must be running, and \
                     this must be its port for peers (7876 by default). With TLS, it must trust this cluster: see its log"
                ),
            })
        })?;
        if info.id != id {
            return refused(format!("replica {} answers at {address}, not {id}", info.id));
        }
        let peer = peer_at(&address, &info);
        let bytes = |of: &Peer| of.peer.len() + of.http.len() + of.remoting.len() + 64;
        let others =
            members.iter().filter(|other| other.id != id).map(|other| bytes(&peer_of(other)));
        if others.sum::<usize>() + bytes(&peer) > MEMBERS_BYTES_MAX {
            return refused(
                "the members would be too many, or their addresses too long: remove some first",
            );
        }
        if let Some(member) = member {
            if !self.core.is_member(member, &info) {
                return number_used();
            }
            self.check_moved(member, &peer, &info).await?;
            self.core.dialer.addresses.set_found(id, &address);
            // The peer address may be unchanged, so all three addresses are logged.
            let all =
                |at: &Peer| format!("peer {}, http {}, remoting {}", at.peer, at.http, at.remoting);
            let (former, now) = (all(&peer_of(member)), all(&peer));
            tracing::info!(replica = id, former, now, "a member has moved");
            let change = ChangeMembers::SetNodes([(id, peer)].into());
            return self.change(guard.log_id, change, deadline).await;
        }
        // A non-member may know this cluster, if a deposed leader has added it without committing the change.
        let ours = self.core.identity().info().cluster;
        if info.cluster.is_some() && (info.was_member || info.cluster != ours) {
            return refused(format!(
                "replica {id} at {address} already belongs to a cluster: a new replica must be empty"
            ));
        }
        self.change(guard.log_id, ChangeMembers::AddNodes([(id, peer)].into()), deadline).await
    }

    /// Checks that a member, which answers as `info`, has moved to the addresses in `peer`.
    async fn check_moved(
        &self,
        member: &Member,
        peer: &Peer,
        info: &ReplicaInfo,
    ) -> Result<(), MemberError> {
        let Member { id, peer: former, .. } = member;
        let now = &peer.peer;
        if *peer == peer_of(member) {
            return refused(format!("replica {id} is a member, at {former}"));
        }
        // One process with two addresses gives the same answer at both. Two processes with copies of one disk must not
        // replace each other: the first stays.
        if former != now
            && let Ok(other) = self.core.dialer.probe(former, PROBE_TIMEOUT).await
            && self.core.is_member(member, &other)
            && (&other.http, &other.remoting) != (&info.http, &info.remoting)
        {
            return refused(format!(
                "replica {id} answers at {former} and at {now}: two processes have copies of its \
                 disk, and one of them must be stopped"
            ));
        }
        Ok(())
    }

    /// Makes a learner a voter, after it has caught up.
    pub async fn promote(&self, id: NodeId, deadline: Instant) -> Result<Index, MemberError> {
        let guard = self.begin_change(deadline).await?;
        if guard.role_of(id)? == MemberRole::Voter {
            return refused(format!("replica {id} votes already"));
        }
        self.wait_until_caught_up(id, deadline).await?;
        self.check_quorum(guard.voters().chain([id]).collect(), deadline).await?;
        if !answers(&self.core, id, ping_deadline(deadline)).await {
            return refused(format!("replica {id} does not answer: start it first"));
        }
        self.change(guard.log_id, ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await
    }

    /// Removes a replica for ever. Its number must not be used again.
    pub async fn remove(&self, id: NodeId, deadline: Instant) -> Result<Index, MemberError> {
        let guard = self.begin_change(deadline).await?;
        let ids = BTreeSet::from([id]);
        if guard.role_of(id)? == MemberRole::Learner {
            return self.change(guard.log_id, ChangeMembers::RemoveNodes(ids), deadline).await;
        }
        if guard.voters().eq([id]) {
            return refused(format!("replica {id} is the last one that votes"));
        }
        self.check_quorum(guard.voters().filter(|voter| *voter != id).collect(), deadline).await?;
        self.change(guard.log_id, ChangeMembers::RemoveVoters(ids), deadline).await
    }

    /// Checks that a majority of the voters after a change answers and has caught up. A change takes effect when it is
    /// appended, so without that majority nothing could be committed any more, not even a change that undoes it.
    async fn check_quorum(
        &self,
        voters: Vec<NodeId>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let majority = voters.len() / 2 + 1;
        let applied = self.core.raft.watch_apply_progress().get().map_or(0, |last| last.index());
        let deadline = ping_deadline(deadline);
        // A replica whose disk is stuck still answers pings.
        let caught_up = |id| async move {
            while self.progress_of(id).is_none_or(|(matched, _)| matched < applied) {
                pause(deadline).await.ok()?;
            }
            Some(id)
        };
        let alive = answering(&self.core, &voters, deadline).map(caught_up);
        let alive = alive.buffer_unordered(voters.len()).filter_map(std::future::ready);
        let alive: Vec<NodeId> = alive.take(majority).collect().await;
        if alive.len() == majority {
            return Ok(());
        }
        self.check_leads()?;
        let silent =
            itertools::join(voters.iter().filter(|id| !alive.contains(id)), " and replica ");
        refused(format!(
            "after this change there would be no quorum: {} replicas would vote, and these are down \
             or lag behind: replica {silent}. Start them, let them catch up, or remove them first",
            voters.len(),
        ))
    }

    /// Hands the leadership to another voter and waits until that voter leads.
    pub async fn transfer(&self, to: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.check_leads()?;
        let status = self.status();
        if to == status.node_id {
            return Ok(());
        }
        // The status may not show a recent promotion yet, so only the committed membership justifies a refusal.
        if !status.ids_with(MemberRole::Voter).any(|id| id == to)
            && self.begin_change(deadline).await?.role_of(to)? == MemberRole::Learner
        {
            return refused(format!("replica {to} does not vote: promote it first"));
        }
        if !answers(&self.core, to, ping_deadline(deadline)).await {
            return refused(format!("replica {to} does not answer: start it, or choose another"));
        }
        // Once the transfer begins, this leader accepts no writes, even if the other replica cannot take over.
        self.wait_until_caught_up(to, deadline).await?;
        match leadership::transfer(&self.core, to, deadline).await? {
            leader if leader == to => Ok(()),
            other => Err(MemberError::Unknown(format!("replica {other} was elected instead"))),
        }
    }

    /// Makes a snapshot of everything that is applied now. Any replica can do it.
    pub async fn snapshot(&self, deadline: Instant) -> Result<Index, MemberError> {
        make_snapshot(&self.core, deadline).await
    }

    /// Finishes a joint membership that the first release has left behind. That release changes the voters with two entries,
    /// and proposes the second only while the caller waits. Until then a quorum needs majorities of both old and new voters.
    /// This release needs one entry, because it adds or removes one voter at a time (Raft thesis, 4.1).
    pub(crate) async fn finish_interrupted_changes(self) {
        let metrics = self.core.raft.metrics();
        loop {
            sleep(FINISH_INTERVAL).await;
            if metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
            {
                // This fails on a follower, and without a quorum.
                let _ = self.begin_change(Instant::now() + PROBE_TIMEOUT).await;
            }
        }
    }

    /// Waits until no other change is in progress, and until this leader has committed an entry of its own term.
    /// Before that it may know an older membership than its predecessor.
    async fn begin_change(&self, deadline: Instant) -> Result<MembershipGuard<'_>, MemberError> {
        self.check_leads()?;
        let lock = timeout_at(deadline, self.core.membership_lock.lock()).await;
        let lock = lock.or_else(|_| refused("another change of the members is in progress"))?;
        loop {
            self.check_leads()?;
            match self.read_index(deadline, None).await {
                Ok(round) if round.leader == self.core.node_id() => break,
                Err(ReadError::Stopped | ReadError::Removed) => return Err(MemberError::Stopped),
                Ok(_) | Err(_) => pause(deadline).await?,
            }
        }
        loop {
            let (latest, is_committed) = self.latest_membership().await?;
            let log_id = *latest.log_id();
            if !is_committed {
                // The caller of an earlier change has given up at its deadline.
                self.check_leads()?;
                pause(deadline).await?;
            } else if latest.membership().get_joint_config().len() > 1 {
                // An earlier change of the voters was interrupted. It is finished first, by a change of the voters that adds none.
                self.change(log_id, ChangeMembers::AddVoterIds(BTreeSet::new()), deadline).await?;
            } else {
                return Ok(MembershipGuard { members: members_of(&latest), log_id, _lock: lock });
            }
        }
    }

    /// The last membership in the log, and whether it is committed.
    async fn latest_membership(&self) -> Result<(Arc<StoredMembership>, bool), MemberError> {
        let latest = self.core.read_state(|state| {
            let latest = state.membership_state.effective();
            (Arc::clone(latest), latest.log_id() == state.membership_state.committed().log_id())
        });
        latest.await.ok_or(MemberError::Stopped)
    }

    /// Fails unless this replica leads and is still a member. A leader that has removed itself leads for a moment longer,
    /// but would never learn what has become of a request.
    fn check_leads(&self) -> Result<(), MemberError> {
        let (this, leader) = (self.core.node_id(), self.core.status.borrow().leader);
        if leader == Some(this) && self.core.latest_members().iter().any(|one| one.id == this) {
            return Ok(());
        }
        Err(MemberError::NotLeader { leader: leader.filter(|leader| *leader != this) })
    }

    /// Waits until a replica lags at most `LAG_MAX` entries. A new leader must first learn that replica's progress.
    async fn wait_until_caught_up(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        loop {
            let lag = self.progress_of(id).map(|(_, lag)| lag);
            if lag.is_some_and(|lag| lag <= LAG_MAX) {
                return Ok(());
            }
            self.check_leads()?;
            if pause(deadline).await.is_err() {
                return refused(match lag {
                    Some(lag) => format!(
                        "replica {id} lags {lag} entries behind: wait until it has caught up"
                    ),
                    None => format!("replica {id} has received no data yet"),
                });
            }
        }
    }

    /// The last entry that a replica has stored, and how many it lacks.
    fn progress_of(&self, id: NodeId) -> Option<(Index, u64)> {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&id)?.as_ref()?.index();
        Some((matched, metrics.last_log_index.unwrap_or(0).saturating_sub(matched)))
    }

    /// Makes a change that was checked against the membership with the log id `checked`. It is refused if that is no
    /// longer the latest one: this replica may have lost its leadership during the checks, and won it again.
    async fn change(
        &self,
        checked: Option<LogId>,
        change: ChangeMembers<NodeId, Peer>,
        deadline: Instant,
    ) -> Result<Index, MemberError> {
        let begun = || MemberError::Unknown("the next leader may still finish it".into());
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: checked };
        let changing = self.core.raft.change_membership_if(change, false, [unchanged]);
        let error = match timeout_at(deadline, changing).await {
            Ok(Ok(ClientWriteResponse { log_id, .. })) => return Ok(log_id.index()),
            Ok(Err(RaftError::APIError(error))) => error,
            Ok(Err(RaftError::Fatal(_))) => return Err(begun()),
            Err(_) => return Err(MemberError::Unknown("no quorum took it in time".into())),
        };
        match error {
            ClientWriteError::PreconditionFailed(LastMembershipLogIdMismatch {
                expected, ..
            }) if expected == checked => {
                refused("the members have changed meanwhile: check them, and try again")
            }
            // The latest membership is no longer the checked one, so this change may be in the log.
            _ if !self.latest_membership().await.is_ok_and(|of| *of.0.log_id() == checked) => {
                Err(begun())
            }
            ClientWriteError::ForwardToLeader(forward) => {
                Err(MemberError::NotLeader { leader: forward.leader_id })
            }
            ClientWriteError::ChangeMembershipError(error) => refused(error.to_string()),
            error => Err(MemberError::Unknown(error.to_string())),
        }
    }
}

/// Pings end before the request's deadline, so that the caller learns who is silent.
fn ping_deadline(deadline: Instant) -> Instant {
    (Instant::now() + PROBE_TIMEOUT).min(deadline - RETRY_INTERVAL)
}

async fn pause(deadline: Instant) -> Result<(), MemberError> {
    if Instant::now() + RETRY_INTERVAL >= deadline {
        return Err(MemberError::NoQuorum);
    }
    sleep(RETRY_INTERVAL).await;
    Ok(())
}

/// The exclusive right to change the membership.
struct MembershipGuard<'r> {
    /// The members of the last committed membership.
    members: Vec<Member>,
    /// The log id of that membership.
    log_id: Option<LogId>,
    _lock: MutexGuard<'r, ()>,
}

impl MembershipGuard<'_> {
    fn role_of(&self, id: NodeId) -> Result<MemberRole, MemberError> {
        let role = self.members.iter().find(|member| member.id == id).map(|member| member.role);
        role.ok_or_else(|| MemberError::Refused(format!("replica {id} is no member")))
    }

    fn voters(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.members.iter().filter(|member| member.role == MemberRole::Voter);
        voters.map(|member| member.id)
    }
}

#[cfg(test)]
mod tests;
