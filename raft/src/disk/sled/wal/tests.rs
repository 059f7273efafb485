use super::*;
use crate::disk::sled::SledDisk;
use crate::disk::{Disk as _, VALUE_BYTES_MAX};
use crate::lock;

fn changes(texts: &[&str]) -> Vec<u8> {
    let mut changes = Vec::new();
    for text in texts {
        add(&mut changes, Table::Log, text.as_bytes(), Some(&b"value"[..text.len() % 6]));
    }
    changes
}

fn append(wal: &mut Wal, mut changes: Vec<u8>) {
    wal.stage(&mut changes);
    wal.append().expect("written");
}

fn keys(found: &[Change]) -> Vec<&str> {
    found.iter().map(|(_, key, _)| std::str::from_utf8(key).expect("a text")).collect()
}

#[test]
fn what_was_appended_is_found_in_order_over_generations() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(found, []);
    append(&mut wal, changes(&["a", "bb"]));
    wal.rotate().expect("rotated");
    let mut removal = Vec::new();
    add(&mut removal, Table::Meta, b"ccc", None);
    add(&mut removal, Table::Chunk, b"dddd", Some(b""));
    append(&mut wal, removal);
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
    wal.clear().expect("cleared");
    append(&mut wal, changes(&["e"]));
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), ["e"]);
}

#[test]
fn what_is_left_of_a_longer_generation_is_not_taken_for_a_newer_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    // Records of one size, so that those of the old generation begin where new ones end.
    for key in ["a", "b", "c"] {
        append(&mut wal, changes(&[key]));
    }
    wal.rotate().expect("rotated");
    append(&mut wal, changes(&["d"]));
    wal.rotate().expect("rotated");
    append(&mut wal, changes(&["e"]));
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), ["d", "e"]);
}

#[test]
fn a_torn_record_over_a_generation_that_is_in_sled_is_of_no_account() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    for key in ["a", "b", "c"] {
        append(&mut wal, changes(&[key]));
    }
    wal.rotate().expect("rotated");
    append(&mut wal, changes(&["d"]));
    wal.rotate().expect("rotated");
    let path = dir.path().join(FILES[0]);
    let former = std::fs::read(&path).expect("read");
    append(&mut wal, changes(&["a longer record", "than any of the former ones"]));
    let written = std::fs::read(&path).expect("read");
    // Its beginning did not reach the disk, or its end did not.
    for at in 1..wal.bytes() as usize {
        let torn = [&former[..at], &written[at..]].concat();
        std::fs::write(&path, &torn).expect("torn");
        let (_, found) = Wal::open(dir.path(), true).expect("opens");
        assert!(keys(&found).starts_with(&["d"]), "byte {at}: {:?}", keys(&found));
        std::fs::write(&path, [&written[..at], &former[at..]].concat()).expect("torn");
        let (_, found) = Wal::open(dir.path(), true).expect("opens");
        assert!(keys(&found).starts_with(&["d"]), "byte {at}: {:?}", keys(&found));
    }
}

#[test]
fn a_record_cut_short_ends_the_last_generation_and_damages_an_earlier_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    append(&mut wal, changes(&["a"]));
    append(&mut wal, changes(&["b"]));
    let path = dir.path().join(FILES[0]);
    let whole = std::fs::read(&path).expect("read");
    let end = wal.bytes() as usize;
    for at in end / 2..end {
        let mut harmed = whole.clone();
        harmed[at] ^= 4;
        for torn in [&harmed[..], &whole[..at]] {
            std::fs::write(&path, torn).expect("torn");
            let (_, found) = Wal::open(dir.path(), true).expect("opens");
            assert_eq!(keys(&found), ["a"], "byte {at}");
        }
    }
    std::fs::write(&path, &whole).expect("restored");
    wal.rotate().expect("rotated");
    append(&mut wal, changes(&["c"]));
    std::fs::write(&path, &whole[..end - 1]).expect("torn");
    let error = Wal::open(dir.path(), true).expect_err("a hole");
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("breaks off before record"), "{error}");
    // All of the earlier one gone: it may be in sled, and overwritten in part.
    std::fs::write(&path, b"").expect("emptied");
    let (_, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(keys(&found), ["c"]);
}

#[test]
fn a_file_grows_in_steps_and_its_zeros_are_no_records() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    let key = "k".repeat(1_000);
    let mut lengths = Vec::new();
    for _ in 0..100 {
        append(&mut wal, changes(&[&key]));
        lengths.push(std::fs::metadata(dir.path().join(FILES[0])).expect("it is there").len());
    }
    lengths.dedup();
    assert_eq!(lengths, [GROWTH_BYTES, 2 * GROWTH_BYTES]);
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), [key.as_str(); 100]);
}

#[test]
fn a_large_record_leaves_no_large_buffers_and_nothing_in_the_next_record() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    let mut unwritten = Vec::new();
    for (key, bytes) in [(b"large", 4 * BUFFER_BYTES_MAX), (b"small", 1)] {
        add(&mut unwritten, Table::Chunk, key, Some(&vec![7; bytes]));
        wal.stage(&mut unwritten);
        wal.append().expect("written");
        assert!(unwritten.capacity().max(wal.record.capacity()) <= BUFFER_BYTES_MAX);
    }
    let (_, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(keys(&found), ["large", "small"]);
}

#[tokio::test]
async fn nothing_is_acknowledged_after_a_failed_write() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = SledDisk::open(dir.path(), 8 << 20).expect("opens");
    disk.put(Table::Log, b"before", b"1").expect("written");
    disk.sync().await.expect("synced");

    // The record has to grow the file, as a write does that finds the disk full.
    for row in 0..8 {
        disk.put(Table::Chunk, &[row], &[7; VALUE_BYTES_MAX]).expect("in memory");
    }
    let read_only = FILES.map(|name| Arc::new(File::open(dir.path().join(name)).expect("opens")));
    let writable = std::mem::replace(&mut lock(&disk.rows.wal).files, read_only);
    disk.sync().await.expect_err("the file cannot be written");
    lock(&disk.rows.wal).files = writable;
    disk.sync().await.expect_err("the failure stays, although its cause is gone");
    drop(disk);

    let disk = SledDisk::open(dir.path(), 8 << 20).expect("opens again");
    assert_eq!(disk.get(Table::Log, b"before").expect("read"), Some(b"1".to_vec()));
}
