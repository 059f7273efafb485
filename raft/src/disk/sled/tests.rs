use std::fs;

use signpost_testkit::random::{Random, seeded};

use super::open::LOCK_WAIT;
use super::*;
use crate::disk::VALUE_BYTES_MAX;

const CACHE_BYTES: u64 = 8 << 20;

#[tokio::test]
async fn what_was_synced_is_there_after_opening_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("made/by/open");
    let disk = SledDisk::open(&path, CACHE_BYTES).expect("a fresh directory opens");
    disk.put(Table::Meta, b"a", b"value").expect("written");
    disk.sync().await.expect("synced");
    assert_eq!(disk.mark(), None);
    disk.put_mark(b"mark").expect("put");
    disk.sync_mark().await.expect("synced");
    drop(disk);

    let disk = SledDisk::open(&path, 0).expect("opens again, also without a cache");
    assert_eq!(disk.mark(), Some(b"mark".to_vec()));
    assert_eq!(disk.get(Table::Meta, b"a").expect("read"), Some(b"value".to_vec()));
    assert_eq!(disk.get(Table::Chunk, b"a").expect("read"), None);
    let _stalled_writer = disk.rows.wal.lock();
    assert!(disk.size_bytes() > 0);
}

/// The expected rows of two of the tables, and the source of random changes and reads.
struct Model {
    tables: [BTreeMap<Vec<u8>, Vec<u8>>; 2],
    random: Random,
}

impl Model {
    /// Picks a random table and key.
    fn place(&mut self) -> (usize, Vec<u8>) {
        let table = usize::from(self.random.one_in(4));
        (table, self.random.below(400_u64).to_be_bytes().to_vec())
    }

    /// Changes one row here and on the disk.
    fn change(&mut self, disk: &SledDisk) {
        let (table, key) = self.place();
        if self.random.one_in(3) {
            self.tables[table].remove(&key);
            disk.remove(TABLES[table], &key).expect("removed");
        } else {
            let value = vec![self.random.below(256) as u8; self.random.below(VALUE_BYTES_MAX)];
            disk.put(TABLES[table], &key, &value).expect("written");
            self.tables[table].insert(key, value);
        }
    }

    /// Compares one random read of each kind with the model.
    fn compare(&mut self, disk: &SledDisk) {
        let (table, key) = self.place();
        let rows = &self.tables[table];
        let found = disk.get(TABLES[table], &key).expect("read");
        assert_eq!(found.as_ref(), rows.get(&key), "{key:?}");
        let found = disk.last_until(TABLES[table], &key).expect("read");
        let last = rows.range(..=key.clone()).next_back();
        assert_eq!(found.as_ref().map(|(key, value)| (key, value)), last, "until {key:?}");
        let (_, end) = self.place();
        let limit = self.random.below(30);
        let found = disk.range(TABLES[table], key.clone()..=end.clone(), limit).expect("read");
        let rows = self.tables[table].iter().filter(|(row, _)| (&key..=&end).contains(row));
        let rows: Vec<Row> = rows.take(limit).map(|(k, v)| (k.clone(), v.clone())).collect();
        assert_eq!(found, rows, "{key:?} to {end:?}, {limit} of them");
    }
}

const TABLES: [Table; 2] = [Table::Log, Table::Chunk];

#[tokio::test]
async fn rows_are_the_same_before_during_and_after_a_flush_into_sled() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut model = Model { tables: Default::default(), random: seeded() };
    let mut flushed = 0;
    for _ in 0..6 {
        let options = SledOptions { wal: true, sled: true, flush_bytes: 256 * 1024 };
        let disk = SledDisk::open_with(dir.path(), CACHE_BYTES, options).expect("opens");
        for _ in 0..model.random.below(900) {
            model.change(&disk);
            model.compare(&disk);
            if model.random.one_in(20) {
                disk.sync().await.expect("synced");
            }
        }
        disk.sync().await.expect("synced");
        flushed += usize::from(disk.rows.flushing.lock().is_some());
    }
    assert!(flushed > 2, "rows were flushed in {flushed} of six openings only");
    let disk = SledDisk::open(dir.path(), CACHE_BYTES).expect("opens");
    for (table, rows) in TABLES.iter().zip(model.tables) {
        let found = disk.range(*table, vec![]..=vec![0xff; 9], usize::MAX).expect("read");
        assert_eq!(found, rows.into_iter().collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_second_opening_is_refused_with_the_way_out() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let _disk = SledDisk::open(dir.path(), CACHE_BYTES).expect("opens");
    let error = SledDisk::open(dir.path(), CACHE_BYTES).expect_err("it is locked");
    std::assert_matches!(error, DiskOpenError::InUse { .. }, "{error}");
    assert!(error.to_string().contains("stop that process"), "{error}");
}

#[test]
fn an_opening_waits_for_a_lock_that_outlives_its_disk() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = SledDisk::open(dir.path(), CACHE_BYTES).expect("opens");
    // This clone keeps the directory locked, as one of sled's threads would.
    let lingering = disk.rows.sled.database.clone();
    drop(disk);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            std::thread::sleep(LOCK_WAIT / 20);
            drop(lingering);
        });
        SledDisk::open(dir.path(), CACHE_BYTES).expect("opens when the lock is free");
    });
}

#[tokio::test]
async fn a_damaged_directory_is_refused_and_left_as_it_is() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("conf"), b"segment_size: nonsense\nversion: 9.9\n00000000")
        .expect("written");
    fs::write(dir.path().join("db"), vec![0xA5; 100_000]).expect("written");
    let error = SledDisk::open(dir.path(), CACHE_BYTES).expect_err("it is damaged");
    assert!(error.to_string().contains("under a new node id"), "{error}");
    assert_eq!(fs::metadata(dir.path().join("db")).expect("still there").len(), 100_000);
}

#[test]
fn no_page_of_the_largest_rows_leaves_the_synchronised_file() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = SledDisk::open(dir.path(), CACHE_BYTES).expect("opens");
    let blobs = dir.path().join("blobs");
    let touched = || fs::metadata(&blobs).expect("sled makes it").modified().expect("a time");
    let untouched = touched();
    let value = vec![7; VALUE_BYTES_MAX];
    let key = |number: u64| number.to_be_bytes();
    let sled = &disk.rows.sled;
    let put = |number| sled.change(Table::Log, &key(number), Some(&value)).expect("written");
    let remove = |number| sled.change(Table::Log, &key(number), None).expect("removed");
    // Rows are appended, and removed from the front, as in a log.
    (0..200).for_each(put);
    (0..190).for_each(remove);
    // Most rows are removed, which makes sled merge leaves, and are put again: first ascending, then descending.
    (1_000..1_400).for_each(put);
    (1_000..1_400).filter(|number| number % 6 != 0).for_each(remove);
    (1_000..1_400).for_each(put);
    (1_000..1_400).rev().filter(|number| number % 5 != 0).for_each(remove);
    (1_000..1_400).rev().for_each(put);
    // The keys come in a scattered order (a full period of a linear congruence).
    (0..400).map(|step| 2_000 + step * 1_201 % 400).for_each(put);
    (0..400).map(|step| 2_000 + step * 747 % 400).filter(|n| n % 8 != 0).for_each(remove);
    (0..400).map(|step| 2_000 + step * 1_201 % 400).for_each(put);
    sled.sync().expect("flushed");
    assert_eq!(touched(), untouched, "sled wrote a page into a file of its own");
    let error = disk.put(Table::Log, b"large", &vec![7; VALUE_BYTES_MAX + 1]);
    assert_eq!(error.expect_err("too large").kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn a_directory_that_cannot_be_made_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("file");
    fs::write(&file, b"").expect("written");
    let error = SledDisk::open(&file.join("below"), CACHE_BYTES).expect_err("not a directory");
    std::assert_matches!(error, DiskOpenError::Io { .. }, "{error}");
}
