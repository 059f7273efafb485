//! Power cuts of a real disk.
//!
//! `kill -9` keeps the page cache and so can never show a missing `fdatasync`; this module can. strace records
//! what a process writes and synchronises. The record is replayed up to an acknowledgement. Each file
//! keeps the writes that a completed `fsync` or `fdatasync` of that file has covered. What was not covered
//! is dropped, kept or torn, at random. The copy that this leaves is then opened and judged.

mod record;
mod replay;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use self::replay::Replay;
use crate::random::Random;

/// Tells the watched process where to write.
const DIR: &str = "SIGNPOST_POWER_CUT_DIR";
/// The data directory and the file of acknowledgements, within `DIR`. The watched process creates both levels of `DATA`.
const DATA: &str = "new/data";
const ACKNOWLEDGED: &str = "acknowledged";

/// The process that is watched: a test named `child` of the calling program, which is ignored otherwise.
#[derive(Debug)]
pub struct Watched {
    dir: PathBuf,
    acknowledged: File,
}

impl Watched {
    /// The watched process calls this to get its own handle.
    pub fn here() -> Self {
        let dir = PathBuf::from(std::env::var_os(DIR).expect("`failures` starts this process"));
        let acknowledged = File::options().append(true).create(true).open(dir.join(ACKNOWLEDGED));
        Self { dir, acknowledged: acknowledged.expect("it can be made") }
    }

    /// The directory for the process's data. Writes to other files are not replayed.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join(DATA)
    }

    /// Acknowledges what was written last: no power cut from here on may lose it.
    pub fn acknowledge(&mut self) {
        self.acknowledged.write_all(b"\n").expect("it can be written");
    }
}

/// How many writes a load makes before its `number`th acknowledgement: 1 to 12 for each acknowledgement.
pub fn writes_before(number: u64) -> u64 {
    (1..=number).map(|number| 1 + number * 7 % 12).sum()
}

/// Spreads `cuts` power cuts evenly over a record. Yields, for each cut, the number of acknowledgements before it.
pub fn all_over(acknowledgements: u64, cuts: u64) -> impl Iterator<Item = u64> {
    (0..cuts).map(move |cut| 1 + cut * (acknowledgements - 2) / (cuts - 1))
}

/// Runs the watched process with this variable set, and cuts its power once for each number in
/// `acknowledgements`: after that many, and before the next one. Returns the errors that `check` finds in the
/// copies of the data directory that the cuts leave.
pub fn failures(
    (variable, value): (&str, &str),
    acknowledgements: impl IntoIterator<Item = u64>,
    check: impl Fn(&Path, u64) -> Result<(), String>,
) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let root = dir.path().canonicalize().expect("it exists");
    let events = record::record(&root, &[(DIR, root.as_os_str()), (variable, value.as_ref())]);
    let mut failures = Vec::new();
    for (seed, acknowledgements) in (0..).zip(acknowledgements) {
        let mut replay = Replay::new(&root.join(DATA), &root.join(ACKNOWLEDGED));
        let mut random = Random(seed);
        replay.run(&events, acknowledgements, &mut random);
        let image = root.join(format!("image-{seed}"));
        replay.write_image(&image, &mut random);
        if let Err(what) = check(&image, acknowledgements) {
            failures.push(format!("seed {seed}, after acknowledgement {acknowledgements}: {what}"));
        }
        fs::remove_dir_all(&image).expect("it can be removed");
    }
    failures
}
