//! The handshake between replicas, and the rules by which the accepting replica judges it.
//!
//! A replica is identified by its number *and* its disk, which the membership binds together for ever. So a replica
//! whose disk was emptied can neither vote nor receive log entries under its old number, and two clusters never mix,
//! whatever addresses they were given (docs/GUARANTEES.md, "Identity of replicas").

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::machine::{Index, NodeId};

/// What a connection is used for. Each purpose has a connection of its own, so that none waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Log entries, votes and leadership transfer.
    Log,
    /// Heartbeats only.
    Heartbeat,
    Snapshot,
    /// Read indices and the application's calls.
    Call,
    /// Asks which replica listens. Every replica that names the right cluster may send a probe. A probe that names
    /// `to_disk` also asks whether its sender was removed.
    Probe,
}

/// The first message of the replica that dials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The lowest version of the protocol that the sender speaks. The number of the frame tells the highest
    /// (`peer::version`).
    pub version: u16,
    /// The name of the cluster in the sender's configuration.
    pub cluster_name: String,
    /// The uuid of the cluster. It is missing until the cluster is bootstrapped.
    pub cluster: Option<Uuid>,
    /// The number of the sender.
    pub from: NodeId,
    /// The disk of the sender.
    pub from_disk: Uuid,
    /// The replica that is to answer. It is missing when the sender asks who listens at an address.
    pub to: Option<NodeId>,
    /// The disk to which the membership binds that replica.
    pub to_disk: Option<Uuid>,
    pub(crate) purpose: Purpose,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The number of the replica.
    pub id: NodeId,
    /// Whether it votes.
    pub role: MemberRole,
    /// The address of its port for other replicas, `host:port`.
    pub peer: String,
    /// The address of its HTTP port, `host:port`.
    pub http: String,
    /// The address of its port for the application's own protocol, `host:port`. Empty if it has none.
    pub remoting: String,
    /// The disk to which its number is bound.
    pub disk_id: Uuid,
}

/// Whether a member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum MemberRole {
    /// The member votes and counts for the quorum.
    Voter,
    /// The member receives the log, but does not vote.
    Learner,
}

/// What a replica tells others about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct ReplicaInfo {
    pub(crate) id: NodeId,
    pub(crate) disk_id: Uuid,
    /// The uuid of its cluster, if it belongs to one.
    pub(crate) cluster: Option<Uuid>,
    /// Whether a committed membership has ever contained it. `cluster` alone does not prove that: a leader that has
    /// added this replica may be deposed before the change is committed.
    pub(crate) was_member: bool,
    /// The address of its HTTP port.
    pub(crate) http: String,
    /// The address of its port for the application's own protocol. Empty if it has none.
    pub(crate) remoting: String,
    /// The members of the last committed membership that the replica knows.
    pub(crate) members: Vec<Member>,
    /// The log index of that membership, or 0 if it knows none.
    pub(crate) membership_index: Index,
    /// No number up to this one can be added any more. It is 0 unless the replica leads, and it is never sent.
    #[serde(skip)]
    pub(crate) highest_used: NodeId,
}

impl ReplicaInfo {
    /// Whether the replica knows a membership of this cluster, and replica `id` with this disk is not in it.
    pub(crate) fn lacks(&self, cluster: Option<Uuid>, id: NodeId, disk: Uuid) -> bool {
        self.cluster == cluster
            && self.membership_index > 0
            && self.members.iter().all(|member| (member.id, member.disk_id) != (id, disk))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HelloReply {
    Accepted(ReplicaInfo),
    Refused(Refusal),
}

/// Why a connection was refused. `ours` is what the refusing replica has instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the peers' protocol here is version {ours}, yours is another")]
    Version { ours: u16 },
    #[error("this replica belongs to the cluster named {ours:?}: check --cluster-id and --peers")]
    ClusterName { ours: String },
    #[error("this replica belongs to {}", other_cluster(.ours))]
    Cluster { ours: Option<Uuid> },
    #[error("replica {ours} listens at this address, not the one that was meant: check --peers")]
    Node { ours: NodeId },
    /// The disk of the accepting replica was emptied, or its address was given to another replica.
    #[error(
        "this replica has disk {ours}, not the one that its number is bound to: \
         it was wiped; replace it under a new number (signpost cluster remove, add)"
    )]
    Disk { ours: Uuid },
    #[error(
        "your number is bound to disk {bound}: a wiped replica may not come back under \
         its old number; replace it under a new one (signpost cluster remove, add)"
    )]
    SenderDisk { bound: Uuid },
    /// Only a probe that names the disk of the accepting replica gets this answer.
    #[error("you are no member at log index {membership_index}, and your number cannot be added")]
    Removed { membership_index: Index },
}

fn other_cluster(ours: &Option<Uuid>) -> String {
    let Some(ours) = ours else { return "no cluster yet, and was not expected in yours".into() };
    format!(
        "cluster {ours}, which was bootstrapped or restored separately from yours under the same name: one of the two data \
         directories is not of this cluster"
    )
}

/// What the accepting replica does about a [`Hello`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It serves the connection.
    Accept,
    /// It joins this cluster, durably, and then serves the connection. A member that knows this replica's disk has
    /// dialled, so a membership of that cluster contains this empty replica.
    Join(Uuid),
    Refuse(Refusal),
}

/// Judges a handshake whose version both ends speak. `us` is the accepting replica.
pub(crate) fn judge(hello: &Hello, cluster_name: &str, us: &ReplicaInfo) -> Verdict {
    if hello.cluster_name != cluster_name {
        return Verdict::Refuse(Refusal::ClusterName { ours: cluster_name.to_owned() });
    }
    if hello.to.is_some_and(|to| to != us.id) {
        return Verdict::Refuse(Refusal::Node { ours: us.id });
    }
    if hello.purpose == Purpose::Probe {
        let is_removed =
            us.lacks(hello.cluster, hello.from, hello.from_disk) && hello.from <= us.highest_used;
        if is_removed && hello.to_disk == Some(us.disk_id) {
            return Verdict::Refuse(Refusal::Removed { membership_index: us.membership_index });
        }
        return Verdict::Accept;
    }
    // The cluster is compared first. After a restore the disks differ too, but it is the former member that must be replaced.
    let is_foreign = us.cluster.is_some() && hello.cluster != us.cluster;
    let Some(cluster) = hello.cluster.filter(|_| !is_foreign) else {
        return Verdict::Refuse(Refusal::Cluster { ours: us.cluster });
    };
    if hello.to_disk != Some(us.disk_id) {
        return Verdict::Refuse(Refusal::Disk { ours: us.disk_id });
    }
    if us.cluster.is_none() {
        return Verdict::Join(cluster);
    }
    // An unknown sender is a member that this replica has not heard of yet: it has named the right disk and cluster.
    match us.members.iter().find(|member| member.id == hello.from) {
        Some(member) if member.disk_id != hello.from_disk => {
            Verdict::Refuse(Refusal::SenderDisk { bound: member.disk_id })
        }
        _ => Verdict::Accept,
    }
}

#[cfg(test)]
pub(crate) mod samples {
    use super::*;

    /// A voter whose addresses are at host `h{id}`.
    pub(crate) fn member(id: NodeId, disk: u128) -> Member {
        Member {
            id,
            role: MemberRole::Voter,
            peer: format!("h{id}:7876"),
            http: format!("h{id}:8876"),
            remoting: format!("h{id}:9876"),
            disk_id: Uuid::from_u128(disk),
        }
    }

    /// An empty replica whose disk has the same number.
    pub(crate) fn empty(id: NodeId) -> ReplicaInfo {
        let Member { http, remoting, disk_id, .. } = member(id, id.into());
        ReplicaInfo { id, disk_id, http, remoting, ..ReplicaInfo::default() }
    }

    /// A member of cluster 7 that knows these members and their disks.
    pub(crate) fn in_cluster(id: NodeId, members: &[(NodeId, u128)]) -> ReplicaInfo {
        ReplicaInfo {
            cluster: Some(Uuid::from_u128(7)),
            was_member: true,
            members: members.iter().map(|(id, disk)| member(*id, *disk)).collect(),
            membership_index: 1,
            ..empty(id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replica 2 on disk 2, which knows replica 1 on disk 11.
    fn us() -> ReplicaInfo {
        samples::in_cluster(2, &[(1, 11), (2, 2)])
    }

    fn hello() -> Hello {
        Hello {
            version: 2,
            cluster_name: "names".into(),
            cluster: Some(Uuid::from_u128(7)),
            from: 1,
            from_disk: Uuid::from_u128(11),
            to: Some(2),
            to_disk: Some(Uuid::from_u128(2)),
            purpose: Purpose::Log,
        }
    }

    #[test]
    fn a_member_on_its_disk_is_accepted_even_if_it_is_not_known_here_yet() {
        let unknown = Hello { from: 9, from_disk: Uuid::from_u128(99), ..hello() };
        for hello in [hello(), unknown] {
            assert_eq!(judge(&hello, "names", &us()), Verdict::Accept);
        }
    }

    #[test]
    fn each_wrong_identity_is_refused() {
        let uuid = Uuid::from_u128;
        let other_name = Hello { cluster_name: "other".into(), ..hello() };
        let former_member = Hello { cluster: Some(uuid(8)), to_disk: Some(uuid(23)), ..hello() };
        for (hello, refusal) in [
            (former_member, Refusal::Cluster { ours: Some(uuid(7)) }),
            (other_name, Refusal::ClusterName { ours: "names".into() }),
            (Hello { cluster: Some(uuid(8)), ..hello() }, Refusal::Cluster { ours: Some(uuid(7)) }),
            (Hello { to: Some(3), ..hello() }, Refusal::Node { ours: 2 }),
            (Hello { to_disk: Some(uuid(23)), ..hello() }, Refusal::Disk { ours: uuid(2) }),
            (Hello { from_disk: uuid(12), ..hello() }, Refusal::SenderDisk { bound: uuid(11) }),
        ] {
            assert_eq!(judge(&hello, "names", &us()), Verdict::Refuse(refusal));
        }
    }

    #[test]
    fn an_empty_replica_joins_only_a_cluster_that_knows_its_disk() {
        let empty = samples::empty(2);
        assert_eq!(judge(&hello(), "names", &empty), Verdict::Join(Uuid::from_u128(7)));
        let stranger = Hello { to_disk: Some(Uuid::from_u128(1)), ..hello() };
        std::assert_matches!(judge(&stranger, "names", &empty), Verdict::Refuse(_));
        let without_cluster = Hello { cluster: None, ..hello() };
        std::assert_matches!(judge(&without_cluster, "names", &empty), Verdict::Refuse(_));
    }

    #[test]
    fn only_a_probe_that_asks_learns_that_its_number_was_removed() {
        let us = ReplicaInfo { highest_used: 4, ..us() };
        let asks = |from| Hello { from, purpose: Purpose::Probe, ..hello() };
        let removed = Verdict::Refuse(Refusal::Removed { membership_index: 1 });
        assert_eq!(judge(&asks(4), "names", &us), removed);
        let former_owner = Hello { from_disk: Uuid::from_u128(12), ..asks(1) };
        assert_eq!(judge(&former_owner, "names", &us), removed);
        let foreign = Hello { cluster: Some(Uuid::from_u128(8)), ..asks(4) };
        for other in [asks(1), asks(5), Hello { to_disk: None, ..asks(4) }, foreign] {
            assert_eq!(judge(&other, "names", &us), Verdict::Accept, "{other:?}");
        }
    }

    #[test]
    fn a_wiped_replica_can_still_ask_who_is_there() {
        let wiped = Hello { cluster: None, from_disk: Uuid::from_u128(1), ..hello() };
        let probe = Hello { to: None, to_disk: None, purpose: Purpose::Probe, ..wiped };
        assert_eq!(judge(&probe, "names", &us()), Verdict::Accept);
    }
}
