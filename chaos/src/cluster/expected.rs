//! What a run expects of its replicas: which of them are members, and which may end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use signpost_local::lock;
use signpost_raft::machine::NodeId;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// What the run expects of each replica.
#[derive(Debug, Default)]
pub(crate) struct Expectations(Mutex<BTreeMap<NodeId, Expected>>);

/// What the run expects of a replica.
#[derive(Debug, Default)]
struct Expected {
    /// How many current faults may end it: its disk is being filled, or was damaged.
    ends_allowed: u32,
    /// Whether it was removed from the cluster, or is about to be.
    removed: bool,
    /// Whether a replica has moved to other ports since this one was last started.
    is_outdated: bool,
    /// Held while it is started, killed or stopped. Without it one fault could start a replica whose former process
    /// another one is still ending, and which has its ports until then.
    changing: Arc<AsyncMutex<()>>,
}

impl Expectations {
    fn change(&self, id: NodeId, change: impl FnOnce(&mut Expected)) {
        if let Some(replica) = lock(&self.0).get_mut(&id) {
            change(replica);
        }
    }

    fn those(&self, holds: impl Fn(&Expected) -> bool) -> Vec<NodeId> {
        lock(&self.0).iter().filter(|(_, one)| holds(one)).map(|(id, _)| *id).collect()
    }

    /// A further member.
    pub(super) fn add(&self, id: NodeId) {
        lock(&self.0).insert(id, Expected::default());
    }

    /// Waits until nobody else starts or ends this replica.
    pub(super) async fn lock(&self, id: NodeId) -> OwnedMutexGuard<()> {
        let changing = Arc::clone(&lock(&self.0).entry(id).or_default().changing);
        changing.lock_owned().await
    }

    /// The replicas that are meant to be members.
    pub(super) fn members(&self) -> Vec<NodeId> {
        self.those(|one| !one.removed)
    }

    /// The members that must not end by themselves.
    pub(super) fn must_run(&self) -> Vec<NodeId> {
        self.those(|one| one.ends_allowed == 0 && !one.removed)
    }

    /// The members that were started before another one moved.
    pub(super) fn outdated(&self) -> Vec<NodeId> {
        self.those(|one| one.is_outdated && !one.removed)
    }

    /// A replica starts, and is told where all members are.
    pub(super) fn starts(&self, id: NodeId) {
        self.change(id, |replica| replica.is_outdated = false);
    }

    /// A replica has moved to other ports.
    pub(super) fn moved(&self) {
        lock(&self.0).values_mut().for_each(|replica| replica.is_outdated = true);
    }

    /// A fault has begun that may end this replica. [`Expectations::forbid_end`] is called as often, because several
    /// such faults can overlap.
    pub(crate) fn allow_end(&self, id: NodeId) {
        self.change(id, |replica| replica.ends_allowed += 1);
    }

    /// That fault is over and has no consequences any more.
    pub(crate) fn forbid_end(&self, id: NodeId) {
        self.change(id, |replica| replica.ends_allowed = replica.ends_allowed.saturating_sub(1));
    }

    /// The replica is no member from now on. Its process is left alone.
    pub(crate) fn mark_removed(&self, id: NodeId) {
        self.change(id, |replica| replica.removed = true);
    }
}
