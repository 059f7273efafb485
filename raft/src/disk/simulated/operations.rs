//! The simulated disk serves a replica's reads, writes and syncs here, with the faults that a test has set.

use std::io;
use std::time::Duration;

use super::crash::{Write, perform};
use super::{DiskState, SimulatedDisk, Step, row_bytes};
use crate::disk::{Disk, DiskFuture, KeyRange, Row, Table, check_mark, check_value};

impl DiskState {
    fn next_sync_latency(&mut self) -> Option<Duration> {
        let chance = self.next_chance();
        let range = self.sync_latency.as_ref()?;
        let span = range.end().saturating_sub(*range.start());
        Some(*range.start() + span.mul_f64((chance % 1000) as f64 / 1000.0))
    }

    fn record(&mut self, step: impl FnOnce() -> Step) {
        if let Some(history) = &mut self.history {
            history.push(step());
        }
    }

    fn check(&self) -> io::Result<()> {
        if self.crashed {
            return Err(io::Error::other("this disk has crashed"));
        }
        Ok(())
    }

    fn attempt(&mut self) -> io::Result<()> {
        self.check()?;
        self.tried += 1;
        if self.failing_write == Some(self.tried) {
            self.failures += 1;
            return Err(io::Error::other("input/output error on a write (simulated)"));
        }
        Ok(())
    }

    fn write(&mut self, write: Write) -> io::Result<()> {
        self.attempt()?;
        let (key, added_bytes) = match &write {
            Write::Put(table, key, value) => ((*table, key.clone()), row_bytes(key, value)),
            Write::Remove(table, key) => ((*table, key.clone()), 0),
        };
        let freed_bytes = self.rows.get(&key).map_or(0, |value| row_bytes(&key.1, value));
        let used_bytes = self.used_bytes - freed_bytes + added_bytes;
        if added_bytes > 0 && self.capacity_bytes.is_some_and(|capacity| used_bytes > capacity) {
            self.failures += 1;
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space left on device (simulated)",
            ));
        }
        self.used_bytes = used_bytes;
        self.writes += 1;
        perform(&mut self.rows, &write);
        self.record(|| Step::Write(write.clone()));
        self.unsynced.push(write);
        Ok(())
    }

    /// Takes the writes out of the unsynchronised ones that are among the first `upto`.
    fn take_unsynced(&mut self, upto: u64) -> Vec<Write> {
        let later = usize::try_from(self.writes - upto).unwrap_or(usize::MAX);
        let done = self.unsynced.len().saturating_sub(later);
        self.unsynced.drain(..done).collect()
    }

    /// Makes the first `upto` writes durable.
    fn synced(&mut self, upto: u64) {
        for write in self.take_unsynced(upto) {
            perform(&mut self.durable, &write);
        }
        self.record(|| Step::Synced(upto));
    }
}

impl Disk for SimulatedDisk {
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let state = self.state();
        state.check()?;
        Ok(state.rows.get(&(table, key.to_vec())).cloned())
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        let state = self.state();
        state.check()?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (first, last) = keys.into_inner();
        let rows = state.rows.range((table, first)..=(table, last)).take(limit);
        Ok(rows.map(|((_, key), value)| (key.clone(), value.clone())).collect())
    }

    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        let state = self.state();
        state.check()?;
        let mut rows = state.rows.range((table, Vec::new())..=(table, key.to_vec()));
        Ok(rows.next_back().map(|((_, key), value)| (key.clone(), value.clone())))
    }

    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        assert!(!self.state().panics, "a put panics (simulated)");
        check_value(value)?;
        self.state().write(Write::Put(table, key.to_vec(), value.to_vec()))
    }

    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()> {
        self.state().write(Write::Remove(table, key.to_vec()))
    }

    fn sync(&self) -> DiskFuture<()> {
        let disk = self.clone();
        let mut state = self.state();
        state.syncs += 1;
        let number = state.syncs;
        let upto = state.writes;
        let latency = state.next_sync_latency();
        drop(state);
        Box::pin(async move {
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }
            let mut state = disk.state();
            state.check()?;
            // A disk that was healed meanwhile does what it should.
            if state.failing_sync == Some(number) {
                state.failures += 1;
                // As a failed writeback does: readable still, but no later sync will save it.
                drop(state.take_unsynced(upto));
                return Err(io::Error::other("input/output error on a sync (simulated)"));
            }
            state.synced(upto);
            Ok(())
        })
    }

    fn mark(&self) -> Option<Vec<u8>> {
        self.state().marks.now().cloned()
    }

    fn put_mark(&self, mark: &[u8]) -> io::Result<()> {
        check_mark(mark)?;
        let mut state = self.state();
        state.attempt()?;
        state.marks.put.push(mark.to_vec());
        state.record(|| Step::Mark(mark.to_vec()));
        Ok(())
    }

    fn sync_mark(&self) -> DiskFuture<()> {
        let disk = self.clone();
        let latency = self.state().next_sync_latency();
        Box::pin(async move {
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }
            let mut state = disk.state();
            state.check()?;
            state.marks.synced();
            state.record(|| Step::MarkSynced);
            Ok(())
        })
    }

    fn size_bytes(&self) -> u64 {
        self.state().used_bytes
    }
}
