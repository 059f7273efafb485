//! Planted bugs and faults: they show that the tests detect real bugs. They exist only in a debug build with the
//! feature `planted-bugs`, which the workspace's tests turn on. Otherwise [`planted`] is the constant `false`.
//!
//! `SIGNPOST_PLANTED` lists the bugs of a process by their names, separated by commas. `slow-apply=MS` in that list
//! delays how the process applies log entries. `tests/planted` says which test detects which bug.
//!
//! All bugs are in the files called `planted.rs`. Each of these wraps a call, or changes its argument, so the code that
//! keeps a promise has no condition for tests in it.

use std::num::NonZeroU64;
use std::sync::LazyLock;
use std::time::Duration;

use strum::{Display, EnumString, VariantArray};
use tokio::time::Instant;
use uuid::Uuid;

use crate::disk::sled::SledOptions;
use crate::machine::NodeId;

const CAN_PLANT: bool = cfg!(all(feature = "planted-bugs", debug_assertions));

/// A bug that can be planted. `SIGNPOST_PLANTED` names it in kebab case, such as `vote-not-synced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumString, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Bug {
    /// A log entry counts as durable before the disk has synced it.
    AcknowledgeBeforeSync,
    /// A vote counts as durable before the disk has synced it.
    VoteNotSynced,
    /// The disk of a real replica leaves the synchronisation to sled.
    FdatasyncLeftOut,
    /// An expiry removes whatever registration is there, not only the one that has expired.
    ExpiryIgnoresEpoch,
    /// A new leader uses the deadlines of the leases that it remembers, instead of granting a full ttl.
    NoFullTtlInNewTerm,
    /// A heartbeat is judged by the tables as they were when it arrived. They may lack an expiry that a new leader
    /// has inherited.
    InheritedExpiryOvertakes,
    /// A registration of an earlier process is taken for a newer one.
    LatePutWins,
    /// A leader that was cut off uses the deadlines of the leases that it remembers.
    NoFullTtlAfterCutOff,
    /// A replica that believes that it leads acknowledges heartbeats without asking a quorum.
    DeposedLeaderAcknowledges,
    /// A heartbeat is acknowledged while an expiry of its lease is being decided.
    AcknowledgedWhileExpiring,
    /// A follower reads its tables as soon as the leader has named the read index.
    ReadWithoutWaiting,
    /// A replica that believes that it leads confirms reads without asking a quorum.
    ReadIndexWithoutQuorum,
    /// A replica whose disk was wiped is taken for the replica that it was.
    WipedReplicaVotes,
    /// An unregister removes whatever registration is there, whoever sent it.
    LateUnregisterRemoves,
    /// A difference is applied to other content than the content that it was computed from.
    MovedBaseIgnored,
    /// A broker that closed its connection to one replica is removed, whatever the other replicas say.
    OneClosedConnectionExpires,
    /// Tables that are restored from a snapshot lack the epochs.
    SnapshotDropsEpoch,
    /// Tables that were installed from a snapshot are served under the index that was applied before.
    SnapshotIndexTooOld,
    /// A replica that has just started does not wait for the index that a read asks for.
    MinIndexIgnoredAfterStart,
    /// The digest depends on the order of a hash map.
    HashOrderInDigest,
    /// A member of a broker group becomes its master although it is not in sync.
    ElectsOutOfSync,
}

/// Whether this bug is planted.
///
/// # Panics
/// When `SIGNPOST_PLANTED` names an unknown bug, which would otherwise have no effect and go unnoticed.
#[inline]
pub fn planted(bug: Bug) -> bool {
    CAN_PLANT && CHOSEN.bugs.contains(&bug)
}

/// The identity of an empty data directory. With the bug, all directories of a replica have the same one.
pub(crate) fn disk_id(fresh: Uuid, node_id: NodeId) -> Uuid {
    if planted(Bug::WipedReplicaVotes) { Uuid::from_u128(node_id.into()) } else { fresh }
}

/// How a disk writes. With the bug, it synchronises nothing.
pub(crate) fn sled_options(options: SledOptions) -> SledOptions {
    if planted(Bug::FdatasyncLeftOut) {
        SledOptions { wal: false, sled: false, ..options }
    } else {
        options
    }
}

/// How long an apply that begins now is delayed. With `slow-apply=MS` applies are held up for that long, then run
/// normally for as long, in turn. So the replica falls behind again and again and can always catch up; if each
/// command were delayed, it would fall behind for ever.
#[inline]
pub(crate) fn apply_hold_up() -> Option<Duration> {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    let hold_up = CAN_PLANT.then(|| CHOSEN.apply_hold_up)??;
    let in_period = STARTED.elapsed().as_millis() % (hold_up * 2).as_millis();
    hold_up.checked_sub(Duration::from_millis(u64::try_from(in_period).ok()?))
}

/// What the environment asks for.
#[derive(Default)]
struct Chosen {
    bugs: Vec<Bug>,
    apply_hold_up: Option<Duration>,
}

static CHOSEN: LazyLock<Chosen> = LazyLock::new(|| {
    let mut chosen = Chosen::default();
    let list = std::env::var("SIGNPOST_PLANTED").unwrap_or_default();
    for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let hold_up = name.strip_prefix("slow-apply=").and_then(|ms| ms.parse::<NonZeroU64>().ok());
        match (name.parse().ok(), hold_up) {
            (Some(bug), _) => chosen.bugs.push(bug),
            (None, Some(ms)) => chosen.apply_hold_up = Some(Duration::from_millis(ms.get())),
            (None, None) => panic!("SIGNPOST_PLANTED: there is no bug {name:?}"),
        }
    }
    chosen
});
