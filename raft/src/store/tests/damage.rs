//! Bits that flip, values that are cut, and rows that land in the wrong place.

use std::io;

use super::script::{Script, reopen};
use super::toy::count_rows;
use crate::disk::simulated::{Loss, SimulatedDisk};
use crate::disk::{Disk as _, Table};

const ROUNDS: usize = 6_000;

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

    for round in 0..ROUNDS {
        let victim = script.random(rows.len() as u64) as usize;
        let (table, key, value) = &rows[victim];
        let other = &rows[script.random(rows.len() as u64) as usize].2;
        let mut changed = value.clone();
        let at = script.random(value.len() as u64) as usize;
        let kind = script.random(5);
        match kind {
            0 | 1 => {
                for _ in 0..=script.random(3) {
                    let at = script.random(value.len() as u64) as usize;
                    changed[at] ^= 1 << script.random(8);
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
        let Err(error) = reopen(image).await else {
            panic!("{context}: the damage was not noticed")
        };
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
        let error = reopen(image).await.err().unwrap_or_else(|| {
            panic!("seed {seed}: the loss of {table:?} {key:02x?} was not noticed")
        });
        let said = error.to_string();
        assert!(said.contains("missing") || said.contains("has acknowledged"), "{error}");
        assert!(said.contains("new node id"), "it says what to do: {error}");
    }
}
