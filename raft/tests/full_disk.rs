//! The file system fills up under a `SledDisk`, at each place where that can happen: in the write-ahead log, in sled
//! while rows are flushed, or while either is opened. A process writes until a file may grow no further
//! (`ulimit -f`, which acts like a full file system), and then ends, cleanly or abruptly. When there is space
//! again, the directory must open and hold what was acknowledged. While there is no space, the directory must not
//! be reported as damaged, because an operator would then discard the replica.
#![cfg(unix)]
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use signpost_raft::disk::sled::{DiskOpenError, SledDisk, SledOptions};
use signpost_raft::disk::{Disk, Table, VALUE_BYTES_MAX, is_transient};
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::power_cut::writes_before;
use signpost_testkit::random::{Random, number_from};
use signpost_testkit::small_disk;

const CACHE_BYTES: u64 = 16 << 20;
/// Directories, and how often each one fills up.
const DIRS: u64 = 10;
const ROUNDS: u64 = 5;
/// A round ends after this many acknowledgements if the disk has not filled up.
const ACKNOWLEDGEMENTS: u64 = 250;
const KEYS: u64 = 1_000;
/// `flush_bytes` is small, so that rows are flushed into sled all the time.
const OPTIONS: SledOptions = SledOptions { wal: true, sled: true, flush_bytes: 64 * 1024 };

const DIR: &str = "SIGNPOST_FULL_DISK_DIR";
/// The number of the first write.
const FROM: &str = "SIGNPOST_FULL_DISK_FROM";
/// Whether the process ends at once.
const ABRUPT: &str = "SIGNPOST_FULL_DISK_ABRUPT";

/// The key and value of the write with this number. Now and then a row has the largest allowed size.
fn write(number: u64) -> (Vec<u8>, Vec<u8>) {
    let key = (number * 7_919 % KEYS).to_be_bytes().to_vec();
    let bytes = if number % 100 < 3 { VALUE_BYTES_MAX as u64 } else { 10 + number * 37 % 900 };
    (key, (0..bytes).map(|at| (at * 7 + number) as u8).collect())
}

/// The process whose file size is limited. It writes until that fails, and records the number of its
/// acknowledgements in a file.
#[tokio::test]
#[ignore = "no test of its own: the entry point of the process that the test below starts"]
async fn child() {
    let dir = std::env::var_os(DIR).expect("the parent says where");
    let dir = Path::new(&dir);
    let from = number_from(FROM).expect("the parent says it");
    let disk = match SledDisk::open_with(&dir.join("data"), CACHE_BYTES, OPTIONS) {
        Ok(disk) => disk,
        Err(damaged @ DiskOpenError::Damaged { .. }) => panic!("without room: {damaged}"),
        Err(error) => return println!("not opened: {error}"),
    };
    let acknowledge = async |number| -> io::Result<()> {
        let writes = from + writes_before(number - 1)..from + writes_before(number);
        for (key, value) in writes.map(write) {
            disk.put(Table::Log, &key, &value)?;
        }
        disk.sync().await
    };
    for number in 1..=ACKNOWLEDGEMENTS {
        if let Err(error) = acknowledge(number).await {
            println!("stopped: {error}");
            break;
        }
        fs::write(dir.join("acknowledged"), number.to_string()).expect("told");
    }
    if std::env::var_os(ABRUPT).is_some() {
        std::process::exit(0);
    }
}

/// Runs the child process with files limited to this many KiB. Returns the number of its acknowledgements,
/// and its output.
fn fill(dir: &Path, from: u64, kibibytes: u64, abrupt: bool) -> (u64, String) {
    fs::write(dir.join("acknowledged"), "0").expect("written");
    let [shell, words @ ..] = small_disk::launcher(kibibytes);
    let mut command = Command::new(shell);
    command.args(words).arg(std::env::current_exe().expect("this test has a path"));
    command.args(["--ignored", "--exact", "child", "--test-threads", "1", "--nocapture"]);
    command.env(DIR, dir).env(FROM, from.to_string());
    command.envs(abrupt.then_some((ABRUPT, "1")));
    let output = command.output().expect("the child starts");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "at {kibibytes} KiB the child failed: {said}\n{words}");
    let acknowledged = fs::read_to_string(dir.join("acknowledged")).expect("told");
    (acknowledged.parse().expect("a number"), said)
}

fn longest_file(dir: &Path) -> u64 {
    let files = fs::read_dir(dir.join("data")).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).max().unwrap_or_default()
}

fn rows_after(writes: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    (writes.saturating_sub(KEYS)..writes).map(write).collect()
}

/// How many writes the directory holds. Panics unless that number is in `acknowledged..=attempted`.
fn written(dir: &Path, acknowledged: u64, attempted: u64) -> u64 {
    let disk = SledDisk::open_with(&dir.join("data"), CACHE_BYTES, OPTIONS)
        .unwrap_or_else(|error| panic!("with room again: {error}"));
    let all = vec![]..=vec![0xff; 9];
    let found = disk.range(Table::Log, all, usize::MAX).expect("readable").into_iter().collect();
    let held = (acknowledged..=attempted).find(|writes| rows_after(*writes) == found);
    held.unwrap_or_else(|| {
        let expected = rows_after(acknowledged);
        let lost = expected.iter().filter(|(key, value)| found.get(*key) != Some(value)).count();
        panic!("{lost} of {} acknowledged rows are lost or wrong", expected.len())
    })
}

#[test]
fn a_directory_whose_disk_was_full_opens_again_and_has_lost_nothing() {
    if skipped(&[Need::Minutes]) {
        return;
    }
    let mut places = BTreeMap::<&str, u64>::new();
    for seed in 0..DIRS {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writes = 0;
        let mut dice = Random(seed);
        for round in 0..ROUNDS {
            // The limit leaves hardly any space, or some space beyond the longest file.
            let kibibytes = 8 + match round % 4 {
                0 => dice.below(256),
                _ => (longest_file(dir.path()) >> 10) + dice.below(1_536),
            };
            let (acknowledgements, said) = fill(dir.path(), writes, kibibytes, round % 2 == 1);
            let place = match &said {
                said if said.contains("not opened") => "while it was opened",
                said if said.contains("into sled") => "while rows were flushed",
                said if said.contains("stopped") => "in the write-ahead log",
                _ => "never",
            };
            *places.entry(place).or_default() += 1;
            println!("seed {seed}, round {round}: {kibibytes} KiB, full {place}");
            let acknowledged = writes + writes_before(acknowledgements);
            let attempted = writes + writes_before(acknowledgements + 1);
            writes = written(dir.path(), acknowledged, attempted);
        }
    }
    println!("{places:?}");
    for place in
        ["while it was opened", "while rows were flushed", "in the write-ahead log", "never"]
    {
        assert!(places.contains_key(place), "the disk was full {place}: not once, so not tested");
    }
}

#[test]
fn a_full_disk_is_transient_and_damage_is_not() {
    for code in [5, 27, 28, 122] {
        // EIO, EFBIG, ENOSPC, EDQUOT.
        assert!(is_transient(&io::Error::from_raw_os_error(code)), "error {code}");
    }
    let damage: io::Error = sled::Error::Corruption { at: None, bt: () }.into();
    assert!(!is_transient(&damage), "{damage}");
    assert!(!is_transient(&io::Error::other("sled panicked")));
}
