//! Which replica this disk belongs to. The identity is stored together with the vote, so that a disk cannot lose the
//! vote and keep the identity.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::damaged;
use super::flusher::Flusher;
use super::record::{Meta, get_meta, put_meta};
use crate::disk::{Disk, FailStopDisk, Table};
use crate::machine::{Index, NodeId};

/// The identity of a data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// A random id that the directory got when it was created. The membership binds the replica's number to it.
    pub(crate) disk_id: Uuid,
    /// The cluster that it belongs to, once that was bootstrapped or this replica was added to it.
    pub(crate) home: Option<Home>,
    /// The index of the latest membership seen here that contains this replica, or `None` if it has never received one.
    /// For a while after a restart the replica knows only older memberships. If those lack the replica, that does not
    /// mean that it was removed.
    pub(crate) held_at: Option<Index>,
    /// Whether it was removed from its cluster. It can never come back.
    pub(crate) removed: bool,
    /// The highest replica number in any committed membership seen here. New replicas get higher numbers.
    pub(crate) highest_node_id: NodeId,
}

/// The cluster to which a disk belongs, and the replica's number there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Home {
    /// The cluster's id, which was created at the bootstrap.
    pub(crate) cluster: Uuid,
    pub(crate) cluster_name: String,
    pub(crate) node_id: NodeId,
}

/// Checks that a disk with entries names their cluster. The home is written before the first entry, so only damage can
/// remove it. Without this check, the replica would take a new identity and serve its old entries under it.
pub(super) fn require_home(disk: &dyn Disk) -> io::Result<()> {
    let home = get_meta::<Identity>(disk, Meta::Identity)?.and_then(|identity| identity.home);
    let what = "the disk has entries, but does not say to which cluster they belong";
    home.map(drop).ok_or_else(|| damaged(Table::Meta, Meta::Identity.key(), what))
}

/// The identity on a disk. Each change is durable when its call returns.
pub(crate) struct IdentityStore {
    disk: Arc<FailStopDisk>,
    flusher: Flusher,
    identity: Mutex<Identity>,
}

impl IdentityStore {
    pub(super) async fn open(
        disk: &Arc<FailStopDisk>,
        flusher: &Flusher,
        fresh_disk_id: Uuid,
    ) -> io::Result<IdentityStore> {
        let identity = match get_meta(&**disk, Meta::Identity)? {
            Some(identity) => identity,
            None => {
                let fresh = Identity { disk_id: fresh_disk_id, ..Identity::default() };
                put_meta(&**disk, Meta::Identity, &fresh)?;
                flusher.sync().await?;
                fresh
            }
        };
        let identity = Mutex::new(identity);
        Ok(IdentityStore { disk: Arc::clone(disk), flusher: flusher.clone(), identity })
    }

    pub(crate) fn get(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Notes the cluster that this replica belongs to.
    ///
    /// # Errors
    /// The disk belongs to another replica or cluster already, or it cannot be written.
    pub(crate) async fn set_home(&self, home: Home) -> io::Result<()> {
        self.change(|identity| identity.home = identity.home.take().or(Some(home.clone()))).await?;
        let Some(former) = self.get().home.filter(|former| *former != home) else { return Ok(()) };
        Err(io::Error::other(format!(
            "this disk belongs to node {} of cluster {:?} ({}) already",
            former.node_id, former.cluster_name, former.cluster
        )))
    }

    /// Notes that the membership at this index contains this replica.
    pub(crate) async fn note_held(&self, at: Index) -> io::Result<()> {
        if self.get().held_at >= Some(at) {
            return Ok(());
        }
        self.change(|identity| identity.held_at = identity.held_at.max(Some(at))).await
    }

    pub(crate) async fn set_removed(&self) -> io::Result<()> {
        self.change(|identity| identity.removed = true).await
    }

    /// Notes the highest number of a membership.
    pub(crate) async fn note_node_id(&self, highest: NodeId) -> io::Result<()> {
        if self.get().highest_node_id >= highest {
            return Ok(());
        }
        self.change(|identity| identity.highest_node_id = identity.highest_node_id.max(highest))
            .await
    }

    async fn change(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        {
            let mut identity = self.identity.lock();
            let mut changed = identity.clone();
            change(&mut changed);
            if changed != *identity {
                put_meta(&*self.disk, Meta::Identity, &changed)?;
                *identity = changed;
            }
        }
        self.flusher.sync().await
    }
}
