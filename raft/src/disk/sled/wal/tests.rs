use signpost_testkit::assert_contains;
use tempfile::TempDir;

use super::*;
use crate::disk::sled::SledDisk;
use crate::disk::{Disk as _, VALUE_BYTES_MAX};

fn fresh() -> (TempDir, Wal) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (wal, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(found, []);
    (dir, wal)
}

/// Appends one record that puts rows with these keys.
fn append(wal: &mut Wal, keys: &[&str]) {
    let mut changes = Vec::new();
    for key in keys {
        add(&mut changes, Table::Log, key.as_bytes(), Some(&b"value"[..key.len() % 6]));
    }
    wal.stage(&mut changes);
    wal.append().expect("written");
}

/// A log whose next record overwrites the first of three. All have one size, so old records begin where new ones end.
fn rotated_twice() -> (TempDir, Wal) {
    let (dir, mut wal) = fresh();
    for generation in [&["a", "b", "c"][..], &["d"]] {
        generation.iter().for_each(|key| append(&mut wal, &[key]));
        wal.rotate().expect("rotated");
    }
    (dir, wal)
}

/// The keys that opening finds.
fn keys(dir: &TempDir) -> Vec<String> {
    let (_, found) = Wal::open(dir.path(), true).expect("opens");
    found.into_iter().map(|(_, key, _)| String::from_utf8(key).expect("a text")).collect()
}

#[test]
fn what_was_appended_is_found_in_order_over_generations() {
    let (dir, mut wal) = fresh();
    append(&mut wal, &["a", "bb"]);
    wal.rotate().expect("rotated");
    let mut removal = Vec::new();
    add(&mut removal, Table::Meta, b"ccc", None);
    add(&mut removal, Table::Chunk, b"dddd", Some(b""));
    wal.stage(&mut removal);
    wal.append().expect("written");
    let (mut wal, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(
        found,
        [
            (Table::Log, b"a".to_vec(), Some(b"v".to_vec())),
            (Table::Log, b"bb".to_vec(), Some(b"va".to_vec())),
            (Table::Meta, b"ccc".to_vec(), None),
            (Table::Chunk, b"dddd".to_vec(), Some(Vec::new())),
        ]
    );
    append(&mut wal, &["e"]);
    assert_eq!(keys(&dir), ["e"]);
}

#[test]
fn what_is_left_of_a_longer_generation_is_not_taken_for_a_newer_one() {
    let (dir, mut wal) = rotated_twice();
    append(&mut wal, &["e"]);
    assert_eq!(keys(&dir), ["d", "e"]);
}

#[test]
fn a_torn_record_over_a_generation_that_is_in_sled_is_ignored() {
    let (dir, mut wal) = rotated_twice();
    let path = dir.path().join(FILES[0]);
    let former = std::fs::read(&path).expect("read");
    append(&mut wal, &["a longer record", "than any of the former ones"]);
    let written = std::fs::read(&path).expect("read");
    // Either the beginning or the end of the new record did not reach the disk.
    for at in 1..wal.bytes() as usize {
        for (start, end) in [(&former, &written), (&written, &former)] {
            std::fs::write(&path, [&start[..at], &end[at..]].concat()).expect("torn");
            assert_eq!(keys(&dir)[0], "d", "byte {at}");
        }
    }
}

#[test]
fn a_record_cut_short_ends_the_last_generation_and_damages_an_earlier_one() {
    let (dir, mut wal) = fresh();
    append(&mut wal, &["a"]);
    append(&mut wal, &["b"]);
    let path = dir.path().join(FILES[0]);
    let whole = std::fs::read(&path).expect("read");
    let end = wal.bytes() as usize;
    for at in end / 2..end {
        let mut harmed = whole.clone();
        harmed[at] ^= 4;
        for torn in [&harmed[..], &whole[..at]] {
            std::fs::write(&path, torn).expect("torn");
            assert_eq!(keys(&dir), ["a"], "byte {at}");
        }
    }
    std::fs::write(&path, &whole).expect("restored");
    wal.rotate().expect("rotated");
    append(&mut wal, &["c"]);
    std::fs::write(&path, &whole[..end - 1]).expect("torn");
    let error = Wal::open(dir.path(), true).expect_err("a hole");
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("breaks off before record"), "{error}");
    // An earlier generation that is missing as a whole is no damage: it may be in sled, and partly overwritten.
    std::fs::write(&path, b"").expect("emptied");
    assert_eq!(keys(&dir), ["c"]);
}

#[test]
fn a_file_from_an_older_copy_and_a_file_that_is_too_large_are_refused() {
    let (dir, mut wal) = rotated_twice();
    let path = dir.path().join(FILES[0]);
    let generation_0 = std::fs::read(&path).expect("read");
    append(&mut wal, &["e"]);
    wal.rotate().expect("rotated");
    append(&mut wal, &["f"]);
    let refusal = || Wal::open(dir.path(), true).expect_err("refused").to_string();
    std::fs::write(&path, generation_0).expect("written");
    assert_contains(&refusal(), &["generation 0 breaks off", "generation 3 begins"]);
    wal.files[0].set_len(FILE_BYTES_MAX + 1).expect("grown");
    assert_contains(&refusal(), &["wal-0 is too large"]);
}

#[test]
fn a_file_grows_in_steps_and_its_zeros_are_no_records() {
    let (dir, mut wal) = fresh();
    let key = "k".repeat(1_000);
    let mut lengths = Vec::new();
    for _ in 0..100 {
        append(&mut wal, &[&key]);
        lengths.push(std::fs::metadata(dir.path().join(FILES[0])).expect("it is there").len());
    }
    lengths.dedup();
    assert_eq!(lengths, [GROWTH_BYTES, 2 * GROWTH_BYTES]);
    assert_eq!(keys(&dir), [key.as_str(); 100]);
}

#[test]
fn a_large_record_leaves_no_large_buffers_and_nothing_in_the_next_record() {
    let (dir, mut wal) = fresh();
    let mut unwritten = Vec::new();
    for (key, bytes) in [(b"large", 4 * BUFFER_BYTES_MAX), (b"small", 1)] {
        add(&mut unwritten, Table::Chunk, key, Some(&vec![7; bytes]));
        wal.stage(&mut unwritten);
        wal.append().expect("written");
        assert!(unwritten.capacity().max(wal.record.capacity()) <= BUFFER_BYTES_MAX);
    }
    assert_eq!(keys(&dir), ["large", "small"]);
}

#[tokio::test]
async fn nothing_is_acknowledged_after_a_failed_write() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = SledDisk::open(dir.path(), 8 << 20).expect("opens");
    disk.put(Table::Log, b"before", b"1").expect("written");
    disk.sync().await.expect("synced");

    // These rows make the next record grow the file, like a write that fails on a full disk.
    for row in 0..8 {
        disk.put(Table::Chunk, &[row], &[7; VALUE_BYTES_MAX]).expect("in memory");
    }
    let read_only = FILES.map(|name| Arc::new(File::open(dir.path().join(name)).expect("opens")));
    let writable = std::mem::replace(&mut disk.rows.wal.lock().files, read_only);
    disk.sync().await.expect_err("the file cannot be written");
    disk.rows.wal.lock().files = writable;
    disk.sync().await.expect_err("the failure stays, although its cause is gone");
    drop(disk);

    let disk = SledDisk::open(dir.path(), 8 << 20).expect("opens again");
    assert_eq!(disk.get(Table::Log, b"before").expect("read"), Some(b"1".to_vec()));
}
