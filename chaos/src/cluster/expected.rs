//! What a run expects of its replicas: which of them are members, and which may end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use signpost_raft::machine::NodeId;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::lock;

/// What the run expects of each replica.
#[derive(Debug, Default)]
pub(crate) struct Expectations {
    replicas: Mutex<BTreeMap<NodeId, Expected>>,
    /// How often a replica has moved to other ports.
    moves: AtomicU64,
}

/// What the run expects of a replica.
#[derive(Debug, Default)]
struct Expected {
    /// How many current faults may end it: its disk is being filled, or was damaged.
    ends_allowed: u32,
    /// Whether it was removed from the cluster, or is about to be.
    removed: bool,
    /// How many moves of replicas there had been when it was last started.
    moves_known: u64,
    /// Held while it is started, killed or stopped. Without it one fault could start a replica whose former process
    /// another one is still ending, and which has its ports until then.
    changing: Arc<AsyncMutex<()>>,
}

impl Expectations {
    fn change(&self, id: NodeId, change: impl FnOnce(&mut Expected)) {
        if let Some(replica) = lock(&self.replicas).get_mut(&id) {
            change(replica);
        }
    }

    fn those(&self, holds: impl Fn(&Expected) -> bool) -> Vec<NodeId> {
        lock(&self.replicas).iter().filter(|(_, one)| holds(one)).map(|(id, _)| *id).collect()
    }

    /// A further member.
    pub(super) fn add(&self, id: NodeId) {
        lock(&self.replicas).insert(id, Expected::default());
    }

    /// Waits until nobody else starts or ends this replica.
    pub(super) async fn lock(&self, id: NodeId) -> OwnedMutexGuard<()> {
        let changing = Arc::clone(&lock(&self.replicas).entry(id).or_default().changing);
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
        let moves = self.moves.load(Ordering::Relaxed);
        self.those(|one| one.moves_known < moves && !one.removed)
    }

    /// A replica starts, and is told where all members are.
    pub(super) fn starts(&self, id: NodeId) {
        let moves = self.moves.load(Ordering::Relaxed);
        self.change(id, |replica| replica.moves_known = moves);
    }

    /// A replica has moved to other ports.
    pub(super) fn moved(&self) {
        self.moves.fetch_add(1, Ordering::Relaxed);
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
