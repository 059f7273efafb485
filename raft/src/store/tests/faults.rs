//! A load on a disk with faults: crashes at every write and sync with every kind of loss, writes and syncs that fail, a
//! full disk, and rows that are damaged, lost or in the wrong place.

use std::io;

use itertools::iproduct;
use openraft::LogIdOptionExt as _;
use openraft::storage::RaftLogStorage;

use super::script::{Script, check, reopen};
use super::toy::{self, count_rows};
use crate::disk::simulated::{Loss, SimulatedDisk};
use crate::disk::{Disk as _, Table};
use crate::types::Vote;

const DAMAGE_ROUNDS: usize = 6_000;
const OPERATIONS: usize = 50;

#[tokio::test(start_paused = true)]
async fn no_crash_loses_what_was_acknowledged() {
    let (mut points, mut refused) = (0, 0);
    for seed in [1, 2] {
        let mut script = Script::new(seed).await;
        script.run(OPERATIONS).await.expect("the disk is healthy");
        let losses = Loss::ALL.into_iter().enumerate();
        for (steps, (number, loss)) in iproduct!(0..=script.disk.steps(), losses) {
            let chance = seed * 1_000_000 + (steps * 10 + number) as u64;
            let context = format!("seed {seed}, crash after step {steps}, {loss:?}, {chance}");
            let image = script.disk.image_at(steps, loss, chance);
            let (before, after) = script.around(steps);
            points += 1;
            match reopen(image.clone()).await {
                Ok((_, found)) => check(&found, before, after, &context),
                Err(error) => {
                    let detectable = matches!(loss, Loss::Torn | Loss::Reordered);
                    assert!(detectable, "{context}: {error}");
                    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{context}: {error}");
                    refused += 1;
                }
            }
        }
    }
    println!("{points} crash points, {refused} of them refused as damaged");
    assert!(points >= 1000, "only {points} crash points");
    assert!(refused > 0, "no torn or reordered write was ever noticed");
}

/// Opening finishes what the crash has cut short; a crash right after must not undo that.
#[tokio::test(start_paused = true)]
async fn a_store_that_was_opened_after_a_crash_can_go_on_and_crash_again() {
    let seed = 4;
    let mut script = Script::new(seed).await;
    script.run(OPERATIONS).await.expect("the disk is healthy");
    let losses = [Loss::Lost, Loss::Kept, Loss::Prefix];
    for (steps, loss) in iproduct!((1..=script.disk.steps()).step_by(2), losses) {
        let context = format!("seed {seed}, crash after step {steps}, {loss:?}");
        let image = script.disk.image_at(steps, loss, steps as u64);
        let (store, mut first) = reopen(image.clone()).await.expect(&context);
        let mut log = store.log.clone();
        let mut last = log.get_log_state().await.expect(&context).last_log_id;
        // At a start, openraft purges a log that ends before the snapshot.
        if let Some((snapshot, _)) = first.snapshot.filter(|(snapshot, _)| Some(*snapshot) > last) {
            log.purge(snapshot).await.expect(&context);
            first.entries.clear();
            last = Some(snapshot);
        }
        let entry = toy::entry(1000, last.next_index(), 50_000);
        toy::append(&mut log, vec![entry.clone()]).await.expect(&context);
        log.save_vote(&Vote::new(1000, 1)).await.expect(&context);

        let (_, second) = reopen(image.crash(Loss::Lost)).await.expect(&context);
        assert_eq!(second.vote, Some(Vote::new(1000, 1)), "{context}");
        assert_eq!(second.entries.values().next_back(), Some(&entry), "{context}");
        assert_eq!(second.entries.len(), first.entries.len() + 1, "{context}");
    }
}

/// Runs a load until the disk fails, and shows that the failure is clean: it is told, nothing is
/// acknowledged after it, and all that was acknowledged before it is there after a restart.
/// Returns whether it failed at all.
async fn fails_cleanly(fault: impl FnOnce(&SimulatedDisk), loss: Loss, context: &str) -> bool {
    let mut script = Script::new(5).await;
    let disk = script.disk.clone();
    fault(&disk);
    let Err(error) = script.run(OPERATIONS).await else { return false };
    assert_ne!(error.kind(), io::ErrorKind::InvalidData, "{context}: {error}");
    assert!(script.store.failure().is_some(), "{context}: the failure is not remembered");
    // The store must refuse writes even after the fault has ended.
    disk.set_capacity_bytes(None);
    let mut log = script.store.log.clone();
    let vote = Vote::new(1_000_000, 1);
    assert!(log.save_vote(&vote).await.is_err(), "{context}: a vote after the failure");
    let next = log.get_log_state().await.expect(context).last_log_id.next_index();
    let appended = toy::append(&mut log, vec![toy::entry(1_000_000, next, 10)]).await;
    assert!(appended.is_err(), "{context}: an append after the failure");

    let (before, after) = script.around(usize::MAX);
    let (_, found) = reopen(disk.crash(loss)).await.expect(context);
    check(&found, before, after, context);
    true
}

#[tokio::test(start_paused = true)]
async fn a_failing_write_stops_the_store_cleanly() {
    let loss = |nth: u64| [Loss::Lost, Loss::Kept, Loss::Prefix][nth as usize % 3];
    let mut nth = 1;
    while fails_cleanly(|disk| disk.fail_write(nth), loss(nth), &format!("write {nth}")).await {
        nth += 1;
    }
    assert!(nth > 101, "only the writes before number {nth} could fail");
}

#[test]
fn a_failed_read_is_kept_as_the_reason_to_stop() {
    let unreadable = SimulatedDisk::new(1);
    drop(unreadable.crash(Loss::Lost));
    let disk = crate::disk::FailStopDisk::new(std::sync::Arc::new(unreadable));
    assert!(disk.range(Table::Log, vec![]..=vec![1], 1).is_err() && disk.failure().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_failing_sync_stops_the_store_cleanly() {
    let mut nth = 1;
    while fails_cleanly(|disk| disk.fail_sync(nth), Loss::Lost, &format!("sync {nth}")).await {
        nth += 1;
    }
    assert!(nth > 16, "only the syncs before number {nth} could fail");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_the_store_cleanly() {
    let mut failures = 0;
    for capacity_bytes in (2_000..200_000).step_by(5_000) {
        let context = format!("{capacity_bytes} bytes of room");
        let fault = |disk: &SimulatedDisk| disk.set_capacity_bytes(Some(capacity_bytes));
        failures += usize::from(fails_cleanly(fault, Loss::Prefix, &context).await);
    }
    assert!(failures > 10, "only {failures} disks filled up");
}

#[tokio::test(start_paused = true)]
async fn no_damaged_record_is_ever_accepted() {
    let seed = 11;
    // Entries of one row and of several, a snapshot of several chunks, and every single record.
    let has_all = |disk: &SimulatedDisk| {
        let rows = disk.rows();
        let has = |table, key_bytes| {
            rows.iter().filter(|row| row.0 == table && row.1.len() == key_bytes).count()
        };
        has(Table::Log, 8) >= 15
            && has(Table::Log, 12) >= 3
            && has(Table::Chunk, 12) >= 3
            && rows.iter().any(|row| row.0 == Table::Meta && row.1 == b"purged")
    };
    let mut script = Script::until(seed, has_all).await;
    let disk = script.disk.clone();
    let steps = disk.steps();
    let rows = disk.rows();
    println!("seed {seed}: {} rows", rows.len());
    reopen(disk.image_at(steps, Loss::Kept, 0)).await.expect("undamaged, it opens");

    for round in 0..DAMAGE_ROUNDS {
        let (table, key, value) = &rows[script.chance.below(rows.len())];
        let other = &rows[script.chance.below(rows.len())].2;
        let mut changed = value.clone();
        let at = script.chance.below(value.len());
        let kind = script.chance.below(5);
        match kind {
            0 | 1 => {
                for _ in 0..=script.chance.below(3) {
                    let at = script.chance.below(value.len());
                    changed[at] ^= 1 << script.chance.below(8);
                }
            }
            2 => changed.truncate(at),
            3 => changed[at..].fill(0),
            _ => changed.clone_from(other),
        }
        if changed == *value {
            continue;
        }
        let image = disk.image_at(steps, Loss::Kept, 0);
        image.damage(*table, key, |value| *value = changed);
        let context = format!("seed {seed}, round {round}, kind {kind}, {table:?} {key:02x?}");
        let error = reopen(image).await.map(drop).expect_err(&context);
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{context}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_row_of_the_log_or_the_snapshot_is_noticed_too() {
    let seed = 11;
    let has_both = |disk: &SimulatedDisk| {
        count_rows(disk, Table::Chunk) > 0 && count_rows(disk, Table::Log) >= 20
    };
    let Script { disk, store, .. } = &Script::until(seed, has_both).await;
    store.close().await.expect("closed");
    let steps = disk.steps();
    let mut rows = disk.rows();
    rows.retain(|row| row.0 != Table::Meta);
    assert!(rows.len() >= 20, "only {} rows", rows.len());
    for (table, key, _) in &rows {
        let image = disk.image_at(steps, Loss::Kept, 0);
        image.remove(*table, key).expect("removed");
        let context = format!("seed {seed}: the loss of {table:?} {key:02x?} was not noticed");
        let error = reopen(image).await.map(drop).expect_err(&context);
        let said = error.to_string();
        assert!(said.contains("missing") || said.contains("has acknowledged"), "{error}");
        assert!(said.contains("new node id"), "it says what to do: {error}");
    }
}
