//! What is done with a replica that does not run: reading its disk, and preparing a disk from which a new cluster begins.
//!
//! A new cluster begins as at a bootstrap: all its other replicas have said that they are empty, and the membership
//! binds their numbers to their disks. The prepared disk holds that membership and the tables in a snapshot. So only its
//! replica can be elected, and it sends the snapshot to the others as to any follower that lags behind. The uuid of the
//! cluster and the id of the disk are new, so the handshake keeps the members of every earlier cluster out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use uuid::Uuid;

use crate::disk::Disk;
use crate::machine::{Index, Machine, NodeId, Section};
use crate::network::Network;
use crate::peer::dial::Dialer;
use crate::peer::hello::{Member, ReplicaInfo};
use crate::peer::identity::LocalIdentity;
use crate::peer::version::ProcessId;
use crate::relocation::peer_at;
use crate::status::types::members_of;
use crate::store::Store;
use crate::store::identity::Home;
use crate::store::machine::MachineStore;
use crate::types::{Membership, Peer, SnapshotMeta, StoredMembership, Vote, log_id};

/// How long a replica may take to say who it is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the disk of a stopped replica holds, beside the tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoppedReplica {
    /// The uuid of its cluster.
    pub cluster: Uuid,
    /// The name of its cluster.
    pub cluster_name: String,
    /// Its number.
    pub node_id: NodeId,
    /// Whether it was removed from its cluster. It has received nothing since.
    pub removed: bool,
    /// The index up to which it knew that the log was committed.
    pub committed: Index,
    /// The index of its last entry.
    pub last_index: Index,
    /// The term of its last entry. Of two logs, the one with the higher term is later; for equal terms the index decides.
    pub last_term: u64,
    /// The members of its last committed membership, and of the last membership in its log.
    pub members: Vec<Member>,
}

/// Restores the snapshot on `disk` into `machine`, which must be empty, and applies the whole log.
///
/// That includes the entries that this replica did not know as committed. A follower learns of a commit after the
/// leader has acknowledged the write, so leaving them out could lose acknowledged writes.
///
/// # Errors
/// The replica never had data, or its disk is damaged.
pub async fn read(disk: Arc<dyn Disk>, machine: impl Machine) -> io::Result<StoppedReplica> {
    let store = Store::open(disk, Uuid::new_v4()).await?;
    let (identity, mut log) = (store.identity.get(), store.log.clone());
    let last = log.get_log_state().await?.last_log_id.max(store.snapshots.last_log_id());
    let (Some(home), Some(last)) = (identity.home, last) else {
        return Err(io::Error::other("this replica has never had data"));
    };
    let committed = log.read_committed().await?.max(store.snapshots.last_log_id());
    let mut machine = MachineStore::new(machine, store.snapshots.clone(), None);
    if let Some(current) = store.snapshots.current() {
        machine.install_snapshot(&current.meta, current.snapshot).await?;
    }
    let mut members = BTreeMap::new();
    for goal in committed.into_iter().chain([last]) {
        loop {
            let (applied, membership) = machine.applied_state().await?;
            let next = applied.map_or(0, |applied| applied.index + 1);
            if next > goal.index {
                members.extend(members_of(&membership).into_iter().map(|it| (it.id, it)));
                break;
            }
            let entries = log.limited_get_log_entries(next, goal.index + 1).await?;
            if entries.first().is_none_or(|first| first.log_id.index != next) {
                return Err(io::Error::other(format!("entry {next} is missing in its log")));
            }
            machine.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
        }
    }
    store.close().await?;
    Ok(StoppedReplica {
        cluster: home.cluster,
        cluster_name: home.cluster_name,
        node_id: home.node_id,
        removed: identity.removed,
        committed: committed.map_or(0, |committed| committed.index),
        last_index: last.index,
        last_term: last.leader_id.term,
        members: members.into_values().collect(),
    })
}

/// Why a replica cannot be a member of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerProblem {
    /// It does not answer. It may not have been started yet.
    #[error("{0}")]
    Silent(String),
    /// Somebody else answers, or it is not empty.
    #[error("{0}")]
    Unfit(String),
}

/// A cluster that is about to begin on the disk of one replica.
pub struct NewCluster {
    home: Home,
    dialer: Dialer,
    members: BTreeMap<NodeId, Peer>,
}

impl NewCluster {
    /// A cluster with a new uuid, whose only member so far is this replica, at `address`.
    pub fn new(name: &str, node_id: NodeId, address: &str, network: Arc<dyn Network>) -> Self {
        let (cluster, disk_id) = (Uuid::new_v4(), Uuid::new_v4());
        let info = ReplicaInfo { id: node_id, disk_id, ..ReplicaInfo::default() };
        let identity = LocalIdentity::new(ProcessId::new(disk_id), name.to_owned(), info);
        // The replica writes its other addresses into the membership when it has started, as if it had moved.
        let me = Peer { peer: address.to_owned(), disk_id, ..Peer::default() };
        Self {
            home: Home { cluster, cluster_name: name.to_owned(), node_id },
            dialer: Dialer::new(network, identity),
            members: BTreeMap::from([(node_id, me)]),
        }
    }

    /// Its uuid.
    pub fn uuid(&self) -> Uuid {
        self.home.cluster
    }

    /// Asks the replica at `address` for the uuid of its cluster. `None` means that it is empty.
    ///
    /// # Errors
    /// Why it has not answered.
    pub async fn cluster_at(&self, address: &str) -> Result<Option<Uuid>, String> {
        let answer = self.dialer.probe(address, PROBE_TIMEOUT).await;
        answer.map(|info| info.cluster).map_err(|error| error.with_advice())
    }

    /// Makes a voter of the replica that runs at `address`.
    ///
    /// # Errors
    /// It does not answer, has another number, or is not empty.
    pub async fn add_voter(&mut self, id: NodeId, address: &str) -> Result<(), PeerProblem> {
        let info = self.dialer.probe(address, PROBE_TIMEOUT).await.map_err(|error| {
            let error = error.with_advice();
            PeerProblem::Silent(format!("replica {id} does not answer at {address}: {error}"))
        })?;
        if info.id != id {
            return Err(PeerProblem::Unfit(format!(
                "replica {} answers at {address}, where replica {id} is listed: check --peers and --node-id",
                info.id
            )));
        }
        if let Some(cluster) = info.cluster {
            return Err(PeerProblem::Unfit(format!(
                "replica {id} at {address} belongs to cluster {cluster}, and a new cluster needs empty replicas: \
                 stop it, move all that is in its data directory elsewhere, and start it again"
            )));
        }
        self.members.insert(id, peer_at(address, &info));
        Ok(())
    }

    /// Writes the cluster to an empty disk, with tables that have these sections and this digest. The tables hold log
    /// indexes up to `index`, so the log continues above it. The caller must not let a replica open the disk until this
    /// has succeeded.
    ///
    /// # Errors
    /// The disk is not empty, or cannot be written.
    pub async fn write(
        &self,
        disk: Arc<dyn Disk>,
        index: Index,
        sections: impl Iterator<Item = Section> + Send,
        digest: u128,
    ) -> io::Result<()> {
        let Home { node_id, .. } = self.home;
        let disk_id = self.dialer.identity.disk_id;
        let store = Store::open(disk, disk_id).await?;
        if store.identity.get().disk_id != disk_id {
            return Err(io::Error::other("the disk has been used before"));
        }
        let voters: BTreeSet<NodeId> = self.members.keys().copied().collect();
        let membership = Membership::new(vec![voters], self.members.clone());
        let membership = membership.map_err(|error| io::Error::other(error.to_string()))?;
        // A membership at index 0 would count as none.
        let last = log_id(1, index.max(1));
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        store.identity.set_home(self.home.clone()).await?;
        let snapshot = store.snapshots.build(sections, digest).await?;
        store.snapshots.adopt(&meta, snapshot).await?;
        let mut log = store.log.clone();
        log.save_vote(&Vote::new(1, node_id)).await?;
        log.purge(last).await?;
        store.close().await
    }
}
