//! Power cuts of the sled disk: what was acknowledged before the cut is there after it. How they are
//! made: `signpost_testkit::power_cut`.
#![cfg(target_os = "linux")]
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::path::Path;

use signpost_raft::disk::sled::{SledDisk, SledOptions};
use signpost_raft::disk::{Disk, Table, VALUE_BYTES_MAX};
use signpost_testkit::needs::{self, Need};
use signpost_testkit::power_cut::{Watched, all_over, failures, writes_before};

const CACHE_BYTES: u64 = 16 << 20;
const CUTS: u64 = 60;
const ACKNOWLEDGEMENTS: u64 = 120;
/// The disk is reopened after this many acknowledgements. The next writes are so large that sled gets them in two steps.
const REOPENED_AFTER: u64 = 64;
/// Before one in this many acknowledgements, the mark is synced too.
const MARK_SYNC_EVERY: u64 = 7;

/// Which file is left out of the synchronisation.
const WITHOUT: &str = "SIGNPOST_POWER_CUT_WITHOUT";
/// `flush_bytes` is small, so that rows are flushed into sled all the time.
const OPTIONS: SledOptions = SledOptions { wal: true, sled: true, flush_bytes: 64 * 1024 };

/// The `number`th write of the load: mostly a new row, sometimes the removal of an old one. Runs of
/// the largest rows make pages as large as they get.
fn write(number: u64) -> (Vec<u8>, Option<Vec<u8>>) {
    if number % 4 == 3 && number > 200 {
        // Every fourth write is a removal. It removes the row that was put 201 writes earlier.
        return ((number - 201).to_be_bytes().to_vec(), None);
    }
    let bytes = if number % 200 < 40 { VALUE_BYTES_MAX as u64 } else { 10 + (number * 37 % 900) };
    let value = (0..bytes).map(|at| (at * 7 + number) as u8).collect();
    (number.to_be_bytes().to_vec(), Some(value))
}

fn open(dir: &Path, options: SledOptions) -> Result<SledDisk, String> {
    SledDisk::open_with(dir, CACHE_BYTES, options).map_err(|error| error.to_string())
}

/// Makes the writes of one acknowledgement.
async fn write_and_sync(disk: &SledDisk, number: u64) {
    for written in writes_before(number)..writes_before(number + 1) {
        match write(written) {
            (key, Some(value)) => disk.put(Table::Log, &key, &value).expect("written"),
            (key, None) => disk.remove(Table::Log, &key).expect("removed"),
        }
    }
    disk.sync().await.expect("synced");
}

/// The process that is watched. It opens the disk again, so that a recovery is in the record.
#[tokio::test]
#[ignore = "no test of its own: the entry point of the process that the tests below start under strace"]
async fn child() {
    let mut watched = Watched::here();
    let without = std::env::var(WITHOUT).unwrap_or_default();
    let options = SledOptions { wal: without != "wal", sled: without != "sled", ..OPTIONS };
    for numbers in [0..REOPENED_AFTER, REOPENED_AFTER..ACKNOWLEDGEMENTS] {
        if numbers.start > 0 {
            // This leaves an unsynced record, like a process that is killed between a write and its fdatasync.
            let unsynced = SledOptions { wal: false, flush_bytes: 1 << 20, ..options };
            let disk = open(&watched.data_dir(), unsynced).expect("it opens");
            write_and_sync(&disk, numbers.start).await;
        }
        let disk = open(&watched.data_dir(), options).expect("it opens");
        for number in numbers {
            write_and_sync(&disk, number).await;
            disk.put_mark(&(number + 1).to_le_bytes()).expect("put");
            if number % MARK_SYNC_EVERY == 0 {
                disk.sync_mark().await.expect("synced");
            }
            watched.acknowledge();
        }
    }
}

/// The rows after the first `writes` writes.
fn rows_after(writes: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let last_writes: BTreeMap<_, _> = (0..writes).map(write).collect();
    last_writes.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Opens an image and says what is wrong with it, if anything: it must hold the result of a prefix of the
/// writes, which includes all acknowledged ones.
fn check(image: &Path, acknowledgements: u64) -> Result<(), String> {
    let disk = open(image, OPTIONS)?;
    let all = vec![]..=vec![0xff; 9];
    let found = disk.range(Table::Log, all, usize::MAX).map_err(|error| error.to_string())?;
    let found: BTreeMap<_, _> = found.into_iter().collect();
    let mark = disk.mark().map_or(0, |mark| u64::from_le_bytes(mark.try_into().expect("8 bytes")));
    let synced = (acknowledgements - 1) / MARK_SYNC_EVERY * MARK_SYNC_EVERY + 1;
    if !(synced..=acknowledgements + 1).contains(&mark) {
        return Err(format!(
            "the mark says {mark} acknowledgements, {synced} at least were synced"
        ));
    }
    let acknowledged = writes_before(acknowledgements);
    let attempted = writes_before(acknowledgements + 1);
    let acknowledged = acknowledged.max(writes_before(mark));
    if (acknowledged..=attempted).any(|writes| rows_after(writes) == found) {
        return Ok(());
    }
    let expected = rows_after(acknowledged);
    let lost = expected.iter().filter(|(key, value)| found.get(*key) != Some(value)).count();
    Err(format!(
        "{lost} of {} acknowledged rows are lost or wrong, {} are there",
        expected.len(),
        found.len()
    ))
}

/// Cuts the power after each of these acknowledgements, while the file `without` is not synced. Returns what was wrong
/// after the cuts, or `None` if the test is skipped.
fn cut(without: &str, after: impl IntoIterator<Item = u64>) -> Option<Vec<String>> {
    (!needs::skipped(&[Need::Minutes, Need::Strace]))
        .then(|| failures((WITHOUT, without), after, check))
}

/// Shows that this test would notice if a file were not synchronised: more than `at_least` cuts must lose data then.
fn finds_loss_without_fdatasync(without: &str, at_least: u64) {
    let Some(failures) = cut(without, all_over(ACKNOWLEDGEMENTS, CUTS)) else { return };
    println!("{} of {CUTS} cuts lost data, for example: {:?}", failures.len(), failures.first());
    assert!(failures.len() as u64 > at_least, "the test would not notice: {failures:?}");
}

#[test]
fn no_power_cut_loses_what_was_acknowledged() {
    let Some(failures) = cut("", all_over(ACKNOWLEDGEMENTS, CUTS)) else { return };
    assert!(failures.is_empty(), "{} of {CUTS} cuts:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn no_power_cut_and_no_kill_while_it_is_opened_makes_the_disk_unreadable() {
    let while_it_is_opened = (0..4 * CUTS).map(|_| REOPENED_AFTER);
    let Some(failures) = cut("", while_it_is_opened) else { return };
    assert!(failures.is_empty(), "{} cuts:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn without_fdatasync_of_the_write_ahead_log_power_cuts_lose_acknowledged_writes() {
    finds_loss_without_fdatasync("wal", CUTS / 2);
}

#[test]
fn without_fdatasync_of_sled_power_cuts_lose_what_the_log_was_cleared_of() {
    finds_loss_without_fdatasync("sled", CUTS / 6);
}
