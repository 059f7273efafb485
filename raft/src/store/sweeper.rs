//! Removes obsolete rows in the background, in small steps, so that the tasks that answer requests are not delayed.
//!
//! No reader looks for these rows any more: they are purged, or nothing points to them. After a crash the next start
//! asks for their removal again.

use std::io;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::mpsc;

use crate::blocking::{on_blocking_thread, run_blocking};
use crate::disk::{Disk, KeyRange, Table, read_page};

/// How many rows are removed in one step. Readers and other tasks can run between two steps.
const STEP_ROWS: usize = 32;

/// Queues rows for removal. All clones share one task, which ends when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Sweeper {
    // Unbounded, because each item stands for a whole purge or snapshot: there are few.
    sweeps: mpsc::UnboundedSender<(Table, KeyRange)>,
    removal: Arc<RwLock<()>>,
}

impl Sweeper {
    pub(super) fn start(disk: Arc<dyn Disk>) -> Sweeper {
        let (sweeps, received) = mpsc::unbounded_channel();
        let removal = Arc::new(RwLock::new(()));
        tokio::spawn(sweep(disk, received, Arc::clone(&removal)));
        Sweeper { sweeps, removal }
    }

    /// Asks the task to remove these rows, in order.
    pub(super) fn remove(&self, table: Table, keys: KeyRange) {
        // A sweeper that has stopped leaves the work to the next opening.
        let _ = self.sweeps.send((table, keys));
    }

    /// Whether nothing is removed any more: the disk has failed, or a removal has panicked.
    pub(super) fn has_ended(&self) -> bool {
        self.sweeps.is_closed()
    }

    /// Blocks removals of log entries while the guard lives, so that an entry of several rows is read completely.
    pub(super) fn hold_off(&self) -> RwLockReadGuard<'_, ()> {
        self.removal.try_read().unwrap_or_else(|| run_blocking(|| self.removal.read()))
    }

    /// Waits for the current readers of log entries, and blocks new ones while the guard lives.
    pub(super) fn removing(&self) -> RwLockWriteGuard<'_, ()> {
        self.removal.write()
    }
}

async fn sweep(
    disk: Arc<dyn Disk>,
    mut received: mpsc::UnboundedReceiver<(Table, KeyRange)>,
    removal: Arc<RwLock<()>>,
) {
    while let Some((table, keys)) = received.recv().await {
        let mut next = Some(keys);
        while let Some(keys) = next {
            let (disk, removal) = (Arc::clone(&disk), Arc::clone(&removal));
            // This may wait for a reader of a large entry, and for sled.
            let removed = on_blocking_thread(move || {
                let _removing = removal.write();
                remove_step(&*disk, table, keys)
            });
            // The replica stops when this task has ended, and the next opening does this again.
            let Ok(Ok(left)) = removed.await else { return };
            next = left;
            tokio::task::yield_now().await;
        }
    }
}

/// Removes the first rows of `keys`, and returns the keys of the others, if there are any. Each step starts
/// after the previous one, so that it does not scan the tombstones of removed rows again.
pub(super) fn remove_step(
    disk: &dyn Disk,
    table: Table,
    keys: KeyRange,
) -> io::Result<Option<KeyRange>> {
    let (rows, rest) = read_page(disk, table, keys, STEP_ROWS)?;
    for (key, _) in &rows {
        disk.remove(table, key)?;
    }
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use signpost_testkit::wait::{PATIENCE, until_true};
    use tokio::time::timeout;

    use super::*;
    use crate::disk::simulated::SimulatedDisk;

    fn key(row: usize) -> Vec<u8> {
        u64::try_from(row).expect("few").to_be_bytes().to_vec()
    }

    /// A disk with this many rows in the log, and as many chunks.
    fn filled(rows: usize) -> Arc<dyn Disk> {
        let disk = SimulatedDisk::new(1);
        for (row, table) in itertools::iproduct!(0..rows, [Table::Log, Table::Chunk]) {
            disk.put(table, &key(row), b"row").expect("there is room");
        }
        Arc::new(disk)
    }

    fn rows(disk: &Arc<dyn Disk>, table: Table) -> Vec<Vec<u8>> {
        let rows = disk.range(table, key(0)..=key(usize::MAX), usize::MAX);
        rows.expect("the disk is well").into_iter().map(|(key, _)| key).collect()
    }

    #[tokio::test]
    async fn all_that_was_handed_over_goes_and_nothing_else() {
        let all = 4 * STEP_ROWS;
        let disk = filled(all);
        let sweeper = Sweeper::start(Arc::clone(&disk));
        sweeper.remove(Table::Log, key(0)..=key(3 * STEP_ROWS));
        sweeper.remove(Table::Log, key(all - 2)..=key(all - 2));
        sweeper.remove(Table::Chunk, key(5)..=key(5 + STEP_ROWS));
        // The task still finishes the removals that are queued.
        drop(sweeper);
        let log: Vec<_> = (3 * STEP_ROWS + 1..all).filter(|row| *row != all - 2).map(key).collect();
        let chunks: Vec<_> = (0..5).chain(6 + STEP_ROWS..all).map(key).collect();
        let is_swept = || rows(&disk, Table::Log) == log && rows(&disk, Table::Chunk) == chunks;
        until_true("only the other rows are left", is_swept).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_long_sweep_leaves_the_worker_on_its_thread() {
        let all = 500 * STEP_ROWS;
        let disk = filled(all);
        let watching = tokio::spawn(async move {
            let worker = std::thread::current().id();
            Sweeper::start(Arc::clone(&disk)).remove(Table::Log, key(0)..=key(all));
            while disk.get(Table::Log, &key(all - 1)).expect("the disk is well").is_some() {
                tokio::task::yield_now().await;
                assert_eq!(std::thread::current().id(), worker);
            }
        });
        timeout(PATIENCE, watching).await.expect("swept in time").expect("on one thread");
    }

    #[test]
    fn each_step_begins_behind_the_one_before() {
        let disk = filled(3 * STEP_ROWS);
        let last_swept = 2 * STEP_ROWS + 4;
        let mut next = Some(key(0)..=key(last_swept));
        for step in 1..=3 {
            let left = remove_step(&*disk, Table::Log, next.expect("rows are left"));
            next = left.expect("the disk is well");
            let behind = key((step * STEP_ROWS).min(last_swept + 1));
            assert_eq!(rows(&disk, Table::Log)[0], behind);
            assert!(next.as_ref().is_none_or(|next| *next.start() > key(step * STEP_ROWS - 1)));
            assert_eq!(next.is_none(), step == 3);
        }
    }
}
