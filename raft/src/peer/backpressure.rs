//! A follower whose disk or machine does not keep up holds its leader back. Openraft sets no limit to either.

use std::time::Duration;

use crate::codec::RECORD_BYTES_MAX;
use crate::large;
use crate::shared::Core;
use crate::store::index_of;

/// A disk counts as hanging when it has not synced an entry within this many election timeouts.
const SYNC_TIMEOUTS_MAX: u32 = 4;

/// Committed entries beyond this size are applied before more are accepted. One entry of any size fits.
const UNAPPLIED_BYTES_MAX: u64 = RECORD_BYTES_MAX;

/// For how long an entry has waited for the disk, if the disk hangs.
///
/// Such a follower must not confirm its leader. Otherwise a leader whose followers all hang would go on accepting
/// writes that cannot be committed, and would report a quorum while its log grows.
pub(super) fn disk_hangs(core: &Core) -> Option<Duration> {
    let mut allowed = core.config.election_timeout_max * SYNC_TIMEOUTS_MAX;
    // A large entry that is sent again and again stays in flight, so this time has a limit too.
    if core.store.log.large_entries().are_in_flight() {
        allowed += large::time_for(RECORD_BYTES_MAX as usize);
    }
    Some(core.store.log.sync_delay()).filter(|waited| *waited > allowed)
}

/// Waits until the machine is at most [`UNAPPLIED_BYTES_MAX`] behind the committed entries.
///
/// Openraft reads up to 1,024 committed entries into memory ahead of the machine, whatever their size.
pub(super) async fn wait_for_machine(core: &Core) {
    let unapplied_bytes = |applied| core.store.log.committed_bytes_after(index_of(applied));
    let mut progress = core.raft.watch_apply_progress();
    // This fails only when openraft has stopped, which the append then reports.
    progress.wait_until(|applied| unapplied_bytes(*applied) <= UNAPPLIED_BYTES_MAX).await.ok();
}
