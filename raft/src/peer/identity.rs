//! What this replica says of itself to other replicas.

use parking_lot::{RwLock, RwLockReadGuard};
use uuid::Uuid;

use super::hello::{Member, ReplicaInfo};
use super::version::ProcessId;
use crate::machine::{Index, NodeId};

/// The identity of this replica. All code that dials or accepts connections shares it.
pub(crate) struct LocalIdentity {
    pub(crate) node_id: NodeId,
    pub(crate) disk_id: Uuid,
    pub(crate) process: ProcessId,
    pub(crate) cluster_name: String,
    info: RwLock<ReplicaInfo>,
}

impl LocalIdentity {
    pub(crate) fn new(process: ProcessId, cluster_name: String, info: ReplicaInfo) -> Self {
        let (node_id, disk_id) = (info.id, info.disk_id);
        let info = RwLock::new(info);
        Self { node_id, disk_id, process, cluster_name, info }
    }

    pub(crate) fn info(&self) -> RwLockReadGuard<'_, ReplicaInfo> {
        self.info.read()
    }

    /// Notes the uuid of the cluster, which the caller has made durable.
    pub(crate) fn set_cluster(&self, cluster: Uuid) {
        self.info.write().cluster = Some(cluster);
    }

    /// Notes the members of a committed membership, and [`ReplicaInfo::highest_used`].
    pub(crate) fn set_members(&self, index: Index, members: Vec<Member>, highest_used: NodeId) {
        let mut info = self.info.write();
        info.was_member |= members.iter().any(|member| member.id == self.node_id);
        info.membership_index = index;
        info.highest_used = highest_used;
        info.members = members;
    }
}
