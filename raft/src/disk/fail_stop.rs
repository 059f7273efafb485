//! A disk whose writes and syncs all fail after the first failure, so that the replica stops. A failed read counts too,
//! but later reads are still tried.
//!
//! After a failed write or sync nobody knows what the disk holds. A later success would prove nothing, because Linux
//! reports a failed writeback only once.

use std::io;
use std::sync::{Arc, OnceLock};

use super::{Disk, DiskFuture, KeyRange, Row, Table, copy_of};

pub(crate) struct FailStopDisk {
    disk: Arc<dyn Disk>,
    failure: Arc<OnceLock<io::Error>>,
}

impl FailStopDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> FailStopDisk {
        FailStopDisk { disk, failure: Arc::default() }
    }

    /// Why the disk has failed, if it has.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        self.failure.get().map(copy_of)
    }

    /// Begins a sync, unless the disk has failed before.
    fn checked_sync(&self, sync: impl FnOnce(&dyn Disk) -> DiskFuture<()>) -> DiskFuture<()> {
        if let Err(error) = self.check() {
            return Box::pin(std::future::ready(Err(error)));
        }
        let synced = sync(&*self.disk);
        let failure = Arc::clone(&self.failure);
        Box::pin(async move { note(&failure, synced.await) })
    }

    fn check(&self) -> io::Result<()> {
        let Some(failure) = self.failure.get() else { return Ok(()) };
        let text =
            format!("the disk has failed before ({failure}) and is not used again until a restart");
        Err(io::Error::new(failure.kind(), text))
    }
}

fn note<T>(failure: &OnceLock<io::Error>, result: io::Result<T>) -> io::Result<T> {
    if let Err(error) = &result
        && failure.set(copy_of(error)).is_ok()
    {
        tracing::error!(%error, "the disk failed; this replica stops");
    }
    result
}

impl Disk for FailStopDisk {
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        note(&self.failure, self.disk.get(table, key))
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        note(&self.failure, self.disk.range(table, keys, limit))
    }

    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        note(&self.failure, self.disk.last_until(table, key))
    }

    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.check()?;
        note(&self.failure, self.disk.put(table, key, value))
    }

    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()> {
        self.check()?;
        note(&self.failure, self.disk.remove(table, key))
    }

    fn sync(&self) -> DiskFuture<()> {
        self.checked_sync(|disk| disk.sync())
    }

    fn is_behind(&self) -> bool {
        self.disk.is_behind()
    }

    fn mark(&self) -> Option<Vec<u8>> {
        self.disk.mark()
    }

    fn put_mark(&self, mark: &[u8]) -> io::Result<()> {
        self.check()?;
        note(&self.failure, self.disk.put_mark(mark))
    }

    fn sync_mark(&self) -> DiskFuture<()> {
        self.checked_sync(|disk| disk.sync_mark())
    }

    fn size_bytes(&self) -> u64 {
        self.disk.size_bytes()
    }
}
