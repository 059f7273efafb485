//! A disk in memory that does what disks do: it loses what was not synchronised, fails, fills up
//! and is slow. Deterministic by its seed, without threads, on tokio's clock: it runs inside a
//! simulation.

mod crash;
mod operations;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub use self::crash::Loss;
use self::crash::{Marks, StoredRows, Write, next, perform, survivors};
use super::Table;
use crate::lock;

/// One step in the life of a recorded disk.
#[derive(Debug, Clone)]
enum Step {
    Write(Write),
    /// The first so many writes are durable.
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
    /// Writes and marks that were tried, and of those the ones that worked; syncs that were asked for.
    tried: u64,
    writes: u64,
    syncs: u64,
    used_bytes: u64,
    capacity_bytes: Option<u64>,
    failing_write: Option<u64>,
    failing_sync: Option<u64>,
    /// Writes and syncs that failed because they were to.
    failures: u64,
    sync_latency: Option<RangeInclusive<Duration>>,
    history: Option<Vec<Step>>,
    marks: Marks,
    crashed: bool,
    panics: bool,
}

/// A simulated [`Disk`](super::Disk). Clones are handles of the same disk.
#[derive(Debug, Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<DiskState>>,
}

impl SimulatedDisk {
    /// An empty disk; whatever it leaves to chance comes from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk::from_parts(seed, StoredRows::new(), None)
    }

    /// An empty disk that remembers its whole history, so that [`SimulatedDisk::image_at`] can tell
    /// how any crash would have left it. Its memory grows with every write.
    #[must_use]
    pub fn recording(seed: u64) -> SimulatedDisk {
        let disk = SimulatedDisk::new(seed);
        disk.state().history = Some(Vec::new());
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
        let mut state = self.state();
        state.crashed = true;
        let mut chance = state.next_chance();
        let rows = survivors(state.durable.clone(), &state.unsynced, loss, &mut chance);
        SimulatedDisk::from_parts(chance, rows, state.marks.clone().survivor(loss, chance))
    }

    /// The number of steps (writes, marks and completed syncs) recorded so far.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.state().history.as_ref().map_or(0, Vec::len)
    }

    /// The disk as a crash after the first `steps` steps would have left it; `seed` decides what
    /// is left to chance. Only of a disk that is [recording](SimulatedDisk::recording).
    #[must_use]
    pub fn image_at(&self, steps: usize, loss: Loss, seed: u64) -> SimulatedDisk {
        let state = self.state();
        let history = state.history.as_deref().unwrap_or_default();
        let history = &history[..steps.min(history.len())];
        let (mut writes, mut synced, mut marks) = (Vec::new(), 0, Marks::default());
        for step in history {
            match step {
                Step::Write(write) => writes.push(write),
                Step::Synced(upto) => synced = synced.max(*upto),
                Step::Mark(mark) => marks.put.push(mark.clone()),
                Step::MarkSynced => marks.synced(),
            }
        }
        let mut durable = StoredRows::new();
        let mut unsynced = Vec::new();
        for (number, write) in (1..).zip(writes) {
            if number <= synced {
                perform(&mut durable, write);
            } else {
                unsynced.push(write.clone());
            }
        }
        let mut chance = seed;
        let rows = survivors(durable, &unsynced, loss, &mut chance);
        SimulatedDisk::from_parts(chance, rows, marks.survivor(loss, chance))
    }

    /// A copy of the disk as the end of the process would leave it, all that it was told included.
    #[must_use]
    pub fn image(&self) -> SimulatedDisk {
        let state = self.state();
        SimulatedDisk::from_parts(state.seed, state.rows.clone(), state.marks.now().cloned())
    }

    /// Lets the `nth` write from now on fail (1 is the next).
    pub fn fail_write(&self, nth: u64) {
        let mut state = self.state();
        state.failing_write = Some(state.tried + nth);
    }

    /// Lets the `nth` sync from now on fail (1 is the next). What it should have made durable never
    /// will be, whatever a later sync says.
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.state();
        state.failing_sync = Some(state.syncs + nth);
    }

    /// Lets every put from now on panic, as a bug in a disk's code would.
    pub fn panic_at_puts(&self) {
        self.state().panics = true;
    }

    /// Lets writes and syncs work again that were to fail. What a failed sync has lost stays lost.
    pub fn heal(&self) {
        let mut state = self.state();
        state.failing_write = None;
        state.failing_sync = None;
        state.capacity_bytes = None;
    }

    /// The number of writes and syncs that failed because they were to, or for want of room.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.state().failures
    }

    /// Bounds the bytes of all rows together; a write beyond it fails as on a full disk.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.state().capacity_bytes = capacity_bytes;
    }

    /// Lets every sync take a time from this range.
    pub fn set_sync_latency(&self, latency: Option<RangeInclusive<Duration>>) {
        self.state().sync_latency = latency;
    }

    /// The number of syncs that were asked for so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Every row there is, in order.
    #[must_use]
    pub fn rows(&self) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        let state = self.state();
        let rows = state.rows.iter();
        rows.map(|((table, key), value)| (*table, key.clone(), value.clone())).collect()
    }

    /// What no crash can take of a row.
    #[must_use]
    pub fn durable(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.state().durable.get(&(table, key.to_vec())).cloned()
    }

    /// Changes the bytes of a row behind the replica's back, durably.
    pub fn damage(&self, table: Table, key: &[u8], change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let row = (table, key.to_vec());
        if let Some(value) = state.rows.get_mut(&row) {
            change(value);
            let value = value.clone();
            state.durable.insert(row, value);
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        lock(&self.state)
    }
}

impl DiskState {
    fn next_chance(&mut self) -> u64 {
        next(&mut self.seed)
    }
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

#[cfg(test)]
mod tests;
