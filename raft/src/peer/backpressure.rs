//! A follower slows its leader down if its disk or its state machine falls behind. Openraft itself limits neither the
//! unsynced nor the unapplied entries.

use std::time::Duration;

use tokio::sync::MutexGuard;

use crate::codec::RECORD_BYTES_MAX;
use crate::large;
use crate::shared::Core;
use crate::store::index_of;

/// A disk counts as hanging when it has not synced an entry within this many election timeouts.
const SYNC_TIMEOUTS_MAX: u32 = 4;

/// Committed entries beyond this size are applied before more are accepted. One entry of any size fits.
const UNAPPLIED_BYTES_MAX: u64 = RECORD_BYTES_MAX;

/// How long a peer's request may wait for this replica's disk or state machine. The peer has given up by then, and
/// retries on a new connection. Without a limit, each retry would leave a connection and a request behind.
pub(super) fn wait_max(core: &Core) -> Duration {
    core.config.election_timeout_max * SYNC_TIMEOUTS_MAX
}

/// For how long an entry has waited for the disk, if the disk hangs.
///
/// Such a follower must not acknowledge heartbeats. Otherwise a leader whose followers all hang would go on accepting
/// writes that cannot be committed, and would report a quorum while its log grows.
pub(super) fn disk_hangs(core: &Core) -> Option<Duration> {
    let mut allowed = wait_max(core);
    // A large entry gets extra time. That time is fixed, because each resend renews `are_in_flight`.
    if core.store.log.large_entries().are_in_flight() {
        allowed += large::time_for(RECORD_BYTES_MAX as usize);
    }
    Some(core.store.log.sync_delay()).filter(|waited| *waited > allowed)
}

/// Waits until this replica can accept more entries: openraft has answered the previous append, and the state machine is at
/// most [`UNAPPLIED_BYTES_MAX`] behind the committed entries. The caller holds the lock until its append is answered.
///
/// Whatever their size, openraft queues appends, and reads up to 1,024 committed entries ahead of the state machine.
pub(super) async fn wait_for_room(core: &Core) -> MutexGuard<'_, ()> {
    let lock = core.append_lock.lock().await;
    let unapplied_bytes = |applied| core.store.log.committed_bytes_after(index_of(applied));
    let mut progress = core.raft.watch_apply_progress();
    // This fails only when openraft has stopped, which the append then reports.
    progress.wait_until(|applied| unapplied_bytes(*applied) <= UNAPPLIED_BYTES_MAX).await.ok();
    lock
}
