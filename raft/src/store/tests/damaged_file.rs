//! Damage in the disk's files, especially near their ends. sled and the write-ahead log mistake it for
//! a torn write, and drop acknowledged data. The mark must detect that.

use std::fs;

use openraft::storage::{RaftLogReader, RaftLogStorage};
use signpost_testkit::wait::until;
use tempfile::TempDir;

use super::toy::{self, append, entry};
use crate::disk::sled::SledDisk;
use crate::types::{Entry, Vote};

const CACHE_BYTES: u64 = 16 << 20;
/// The sizes of the damage: one byte, a sector, and a drive's larger unit.
const DAMAGED_BYTES: [usize; 3] = [1, 512, 4096];

/// sled's data file, the first file of the write-ahead log, and the file of the mark.
const SLED: &str = "db";
const WAL: &str = "wal-0";
const MARK: &str = "synced";

/// What a closed store has acknowledged.
struct Acknowledged {
    dir: TempDir,
    /// The name of the file that holds the acknowledged data. `data` is that file's content.
    file: &'static str,
    data: Vec<u8>,
    vote: Vote,
    entries: Vec<Entry>,
}

/// A store that was written and closed cleanly. `file` holds all its data.
async fn closed(file: &'static str, entries: u64, entry_bytes: usize) -> Acknowledged {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let open = || until("it opens", || async { SledDisk::open(dir.path(), CACHE_BYTES) });
    if file == SLED {
        // This puts the identity at the start of sled's file. Only the mark can then reveal damage further on.
        toy::open(open().await).await.expect("opens").close().await.expect("closed");
    }
    let disk = open().await;
    let mut store = toy::open(disk).await.expect("opens");
    let entries: Vec<_> =
        (0..entries).map(|index| entry(1 + index / 50, index, entry_bytes)).collect();
    for (number, run) in (1..).zip(entries.chunks(7)) {
        append(&mut store.log, run.to_vec()).await.expect("appended");
        if number % 5 == 0 {
            store.log.save_vote(&Vote::new(100 + number, 1)).await.expect("saved");
        }
    }
    let last = Vote::new(1000, 2);
    store.log.save_vote(&last).await.expect("saved");
    store.close().await.expect("closed");
    drop(store);
    // Opening copies the log into sled. Before it, the tasks of the store must end.
    drop(open().await);
    let data = fs::read(dir.path().join(file)).expect("read");
    Acknowledged { dir, file, data, vote: last, entries }
}

/// What a damaged store holds if it opens.
#[derive(Debug, PartialEq)]
enum Found {
    Whole,
    Less,
}

/// Opens a copy of the directory with other contents of the file. An error says why it was refused.
async fn found(acknowledged: &Acknowledged, data: &[u8], with_mark: bool) -> Result<Found, String> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    if acknowledged.file == SLED {
        fs::copy(acknowledged.dir.path().join("conf"), dir.path().join("conf")).expect("copied");
    }
    if with_mark {
        fs::copy(acknowledged.dir.path().join(MARK), dir.path().join(MARK)).expect("copied");
    }
    fs::write(dir.path().join(acknowledged.file), data).expect("written");
    let disk = SledDisk::open(dir.path(), CACHE_BYTES).map_err(|error| error.to_string())?;
    let store = toy::open(disk).await.map_err(|error| {
        let is_kept = fs::read(dir.path().join(WAL)).expect("read") == data;
        assert!(acknowledged.file != WAL || is_kept, "a refused start has changed the log");
        error.to_string()
    })?;
    let vote = store.log.clone().read_vote().await.expect("in memory");
    let entries = toy::read_all(&store.log).await;
    let whole = vote == Some(acknowledged.vote)
        && entries.is_ok_and(|entries| entries == acknowledged.entries);
    Ok(if whole { Found::Whole } else { Found::Less })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_damage_to_the_file_makes_a_replica_forget() {
    // When all data is in the file's last segment, any damage cuts off the data after it.
    let (refused, forgotten) = damage_all_over(&closed(SLED, 200, 300).await, 90).await;
    assert!(refused > 45, "only {refused} were noticed");
    assert!(forgotten > 5, "the mark would not be missed: {forgotten}");
    // With several segments, the damage may hit obsolete data, or a place where sled itself detects it.
    let (refused, _) = damage_all_over(&closed(SLED, 400, 12_000).await, 45).await;
    assert!(refused > 0, "none was noticed");
    // Every byte of the write-ahead log is needed until the log is cleared.
    let (refused, forgotten) = damage_all_over(&closed(WAL, 200, 300).await, 90).await;
    assert!(refused == 90, "only {refused} were noticed");
    assert!(forgotten > 5, "the mark would not be missed: {forgotten}");
}

/// Damages one place after the other. Returns how often the store refused to open, and how often it
/// silently lost data without the mark, which is tried at every fourth place.
async fn damage_all_over(acknowledged: &Acknowledged, places: usize) -> (usize, usize) {
    assert_eq!(found(acknowledged, &acknowledged.data, true).await, Ok(Found::Whole));
    let used = 1 + acknowledged.data.iter().rposition(|byte| *byte != 0).expect("it was written");
    let (mut refused, mut forgotten) = (0, 0);
    for place in 0..places {
        let bytes = DAMAGED_BYTES[place % DAMAGED_BYTES.len()];
        let at = used * place / places;
        let mut data = acknowledged.data.clone();
        let end = data.len().min(at + bytes);
        data[at..end].iter_mut().for_each(|byte| *byte ^= 0x5a);
        let context = format!("{bytes} bytes at {at} of {used}");
        match found(acknowledged, &data, true).await {
            Err(why) => {
                assert!(why.contains("new node id"), "{context}: {why}");
                refused += 1;
            }
            Ok(Found::Whole) => {}
            Ok(Found::Less) => panic!("{context}: it has forgotten something and starts"),
        }
        if place % 4 == 0 {
            forgotten += usize::from(found(acknowledged, &data, false).await == Ok(Found::Less));
        }
    }
    (refused, forgotten)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_was_cut_is_refused() {
    for file in [SLED, WAL] {
        let acknowledged = &closed(file, 100, 300).await;
        let used =
            1 + acknowledged.data.iter().rposition(|byte| *byte != 0).expect("it was written");
        for step in 0..40 {
            let mut data = acknowledged.data.clone();
            let at = used * step / 40;
            // Cut short, or zeroes instead of what was there.
            if step % 2 == 0 {
                data.truncate(at)
            } else {
                data[at..].fill(0)
            }
            let opened = found(acknowledged, &data, true).await;
            let why = opened.expect_err(&format!("cut at {at} of {used}"));
            assert!(why.contains("new node id"), "{why}");
        }
    }
}
