//! A disk in memory with the faults of a real one: it loses what was not synchronised, fails, fills up
//! and is slow. It is deterministic for a given seed, has no threads and uses tokio's clock, so that it
//! can run inside a simulation.

mod crash;

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

pub use self::crash::Loss;
use self::crash::{Marks, StoredRows, Write, next, perform, survivors};
use super::{Disk, DiskFuture, KeyRange, Row, Table, check_mark, check_value};

/// One step in the history of a recording disk.
#[derive(Debug, Clone)]
enum Step {
    Write(Write),
    /// How many of the first writes are durable.
    Synced(u64),
    Mark(Vec<u8>),
    MarkSynced,
}

#[derive(Debug, Default)]
struct DiskState {
    seed: u64,
    rows: StoredRows,
    durable: StoredRows,
    unsynced: Vec<Write>,
    /// `tried` counts attempts to write a row or a mark, `writes` successful writes of rows, and `syncs` requested syncs.
    tried: u64,
    writes: u64,
    syncs: u64,
    used_bytes: u64,
    capacity_bytes: Option<u64>,
    failing_write: Option<u64>,
    failing_sync: Option<u64>,
    /// Writes and syncs that failed because a test asked for it.
    failures: u64,
    sync_latency: Option<RangeInclusive<Duration>>,
    history: Option<Vec<Step>>,
    marks: Marks,
    crashed: bool,
    panics: bool,
    blocks_log_puts: bool,
    has_blocked: bool,
}

/// A simulated [`Disk`]. Clones are handles of the same disk.
#[derive(Debug, Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<DiskState>>,
}

impl SimulatedDisk {
    /// An empty disk whose random choices all come from `seed`.
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk::from_parts(seed, StoredRows::new(), None)
    }

    /// An empty disk that remembers its whole history, so that [`SimulatedDisk::image_at`] can tell
    /// how any crash would have left it. Its memory grows with every write.
    pub fn recording(seed: u64) -> SimulatedDisk {
        let disk = SimulatedDisk::new(seed);
        disk.state.lock().history = Some(Vec::new());
        disk
    }

    fn from_parts(seed: u64, rows: StoredRows, mark: Option<Vec<u8>>) -> SimulatedDisk {
        let used_bytes = rows.iter().map(|((_, key), value)| row_bytes(key, value)).sum();
        let marks = Marks { durable: mark, put: Vec::new() };
        let durable = rows.clone();
        let state = DiskState { seed, durable, rows, used_bytes, marks, ..DiskState::default() };
        SimulatedDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// Crashes the disk, and returns it as it is found afterwards. This handle and its clones fail
    /// from now on.
    #[must_use]
    pub fn crash(&self, loss: Loss) -> SimulatedDisk {
        let mut state = self.state.lock();
        state.crashed = true;
        let mut chance = next(&mut state.seed);
        let rows = survivors(state.durable.clone(), &state.unsynced, loss, &mut chance);
        SimulatedDisk::from_parts(chance, rows, state.marks.clone().survivor(loss, chance))
    }

    /// The number of steps (writes, marks and completed syncs) recorded so far.
    pub fn steps(&self) -> usize {
        self.state.lock().history.as_ref().map_or(0, Vec::len)
    }

    /// The disk as a crash after the first `steps` steps would have left it; random choices come from
    /// `seed`. This works only for a disk that is [recording](SimulatedDisk::recording).
    #[must_use]
    pub fn image_at(&self, steps: usize, loss: Loss, seed: u64) -> SimulatedDisk {
        let state = self.state.lock();
        let history = state.history.as_deref().unwrap_or_default();
        let (mut writes, mut synced, mut marks) = (Vec::new(), 0, Marks::default());
        for step in history.iter().take(steps) {
            match step {
                Step::Write(write) => writes.push(write.clone()),
                Step::Synced(upto) => synced = synced.max(*upto),
                Step::Mark(mark) => marks.put.push(mark.clone()),
                Step::MarkSynced => marks.synced(),
            }
        }
        let mut durable = StoredRows::new();
        let (synced, unsynced) = writes.split_at(synced as usize);
        synced.iter().for_each(|write| perform(&mut durable, write));
        let mut chance = seed;
        let rows = survivors(durable, unsynced, loss, &mut chance);
        SimulatedDisk::from_parts(chance, rows, marks.survivor(loss, chance))
    }

    /// A copy of the disk as the end of the process would leave it: with all writes, synced or not.
    #[must_use]
    pub fn image(&self) -> SimulatedDisk {
        let state = self.state.lock();
        SimulatedDisk::from_parts(state.seed, state.rows.clone(), state.marks.now().cloned())
    }

    /// Makes the `nth` write from now on fail (1 is the next).
    pub fn fail_write(&self, nth: u64) {
        let mut state = self.state.lock();
        state.failing_write = Some(state.tried + nth);
    }

    /// Makes the `nth` sync from now on fail (1 is the next). The writes that it covers never become
    /// durable, even if a later sync succeeds.
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.state.lock();
        state.failing_sync = Some(state.syncs + nth);
    }

    /// Makes every put from now on panic, as a bug in a disk's code would.
    pub fn panic_at_puts(&self) {
        self.state.lock().panics = true;
    }

    /// While this is on, each put into the log blocks its thread, as on a disk that is far behind. Not for simulations.
    pub fn block_log_puts(&self, blocks: bool) {
        self.state.lock().blocks_log_puts = blocks;
    }

    /// Whether a put has been blocked.
    pub fn has_blocked(&self) -> bool {
        self.state.lock().has_blocked
    }

    /// Cancels the planned failures of writes and syncs, and the capacity limit. What a failed sync has lost stays lost.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.failing_write = None;
        state.failing_sync = None;
        state.capacity_bytes = None;
    }

    /// The number of writes and syncs that failed because a test asked for it, or because the disk was full.
    pub fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// Bounds the bytes of all rows together; a write beyond it fails as on a full disk.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.state.lock().capacity_bytes = capacity_bytes;
    }

    /// Makes every sync take a random time from this range.
    pub fn set_sync_latency(&self, latency: Option<RangeInclusive<Duration>>) {
        self.state.lock().sync_latency = latency;
    }

    /// The number of syncs that were asked for so far.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// Every row there is, in order.
    pub fn rows(&self) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        let state = self.state.lock();
        let rows = state.rows.iter();
        rows.map(|((table, key), value)| (*table, key.clone(), value.clone())).collect()
    }

    /// The durable value of a row, without the writes that are not synced yet.
    pub fn durable(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.state.lock().durable.get(&(table, key.to_vec())).cloned()
    }

    /// Corrupts a row: changes its bytes durably, without the replica's knowledge.
    pub fn damage(&self, table: Table, key: &[u8], change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state.lock();
        let row = (table, key.to_vec());
        if let Some(value) = state.rows.get_mut(&row) {
            change(value);
            let value = value.clone();
            state.durable.insert(row, value);
        }
    }

    fn state_unless_crashed(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state.lock();
        if state.crashed { Err(io::Error::other("this disk has crashed")) } else { Ok(state) }
    }
}

impl DiskState {
    fn next_sync_latency(&mut self) -> Option<Duration> {
        let chance = next(&mut self.seed);
        let range = self.sync_latency.as_ref()?;
        let span = range.end().saturating_sub(*range.start());
        Some(*range.start() + span.mul_f64((chance % 1000) as f64 / 1000.0))
    }

    fn record(&mut self, step: impl FnOnce() -> Step) {
        if let Some(history) = &mut self.history {
            history.push(step());
        }
    }

    fn attempt(&mut self) -> io::Result<()> {
        self.tried += 1;
        if self.failing_write == Some(self.tried) {
            self.failures += 1;
            return Err(io::Error::other("input/output error on a write (simulated)"));
        }
        Ok(())
    }

    fn write(&mut self, write: Write) -> io::Result<()> {
        self.attempt()?;
        let (key, value) = &write;
        let added_bytes = value.as_ref().map_or(0, |value| row_bytes(&key.1, value));
        let freed_bytes = self.rows.get(key).map_or(0, |value| row_bytes(&key.1, value));
        let used_bytes = self.used_bytes - freed_bytes + added_bytes;
        if added_bytes > 0 && self.capacity_bytes.is_some_and(|capacity| used_bytes > capacity) {
            self.failures += 1;
            let text = "no space left on device (simulated)";
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        self.used_bytes = used_bytes;
        self.writes += 1;
        perform(&mut self.rows, &write);
        self.record(|| Step::Write(write.clone()));
        self.unsynced.push(write);
        Ok(())
    }

    /// Removes and returns those unsynced writes that are among the disk's first `upto` writes.
    fn take_unsynced(&mut self, upto: u64) -> Vec<Write> {
        let later = usize::try_from(self.writes - upto).unwrap_or(usize::MAX);
        let done = self.unsynced.len().saturating_sub(later);
        self.unsynced.drain(..done).collect()
    }
}

impl Disk for SimulatedDisk {
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.state_unless_crashed()?.rows.get(&(table, key.to_vec())).cloned())
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        let state = self.state_unless_crashed()?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (first, last) = keys.into_inner();
        let rows = state.rows.range((table, first)..=(table, last)).take(limit);
        Ok(rows.map(|((_, key), value)| (key.clone(), value.clone())).collect())
    }

    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        let state = self.state_unless_crashed()?;
        let mut rows = state.rows.range((table, Vec::new())..=(table, key.to_vec()));
        Ok(rows.next_back().map(|((_, key), value)| (key.clone(), value.clone())))
    }

    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        assert!(!self.state.lock().panics, "a put panics (simulated)");
        while table == Table::Log && self.state.lock().blocks_log_puts {
            self.state.lock().has_blocked = true;
            std::thread::sleep(Duration::from_millis(1));
        }
        check_value(value)?;
        self.state_unless_crashed()?.write(((table, key.to_vec()), Some(value.to_vec())))
    }

    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()> {
        self.state_unless_crashed()?.write(((table, key.to_vec()), None))
    }

    fn sync(&self) -> DiskFuture<()> {
        let disk = self.clone();
        let mut state = self.state.lock();
        state.syncs += 1;
        let number = state.syncs;
        let upto = state.writes;
        let latency = state.next_sync_latency();
        drop(state);
        Box::pin(async move {
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }
            let mut state = disk.state_unless_crashed()?;
            let covered = state.take_unsynced(upto);
            // This is checked after the latency, so the sync succeeds if the disk was healed meanwhile.
            if state.failing_sync == Some(number) {
                state.failures += 1;
                // As after a failed writeback, the rows can still be read, but no later sync saves them.
                return Err(io::Error::other("input/output error on a sync (simulated)"));
            }
            covered.iter().for_each(|write| perform(&mut state.durable, write));
            state.record(|| Step::Synced(upto));
            Ok(())
        })
    }

    fn mark(&self) -> Option<Vec<u8>> {
        self.state.lock().marks.now().cloned()
    }

    fn put_mark(&self, mark: &[u8]) -> io::Result<()> {
        check_mark(mark)?;
        let mut state = self.state_unless_crashed()?;
        state.attempt()?;
        state.marks.put.push(mark.to_vec());
        state.record(|| Step::Mark(mark.to_vec()));
        Ok(())
    }

    fn sync_mark(&self) -> DiskFuture<()> {
        let disk = self.clone();
        let latency = self.state.lock().next_sync_latency();
        Box::pin(async move {
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }
            let mut state = disk.state_unless_crashed()?;
            state.marks.synced();
            state.record(|| Step::MarkSynced);
            Ok(())
        })
    }

    fn size_bytes(&self) -> u64 {
        self.state.lock().used_bytes
    }
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

#[cfg(test)]
mod tests;
