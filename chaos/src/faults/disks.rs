//! Faults of disks: full file systems, and files damaged while their replica was down.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::mem::DropGuard;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_local::log::tail;
use signpost_local::{Error, http};
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::testbed::Testbed;
use super::{ActiveFault, members};
use crate::random::Random;

/// The name of the file that fills the disk up, beside the replica's own files.
const FILLER: &str = "filler";
/// How long a replica with a full or damaged disk may take to either stop or be ready.
const SHOW_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica must stay ready to count as having survived the disk fault. By then it has written again, and a
/// failed write would have stopped it.
const WELL_FOR: Duration = Duration::from_secs(1);
/// How often a replica is started while its disk is still full.
const STARTS_IN_VAIN: usize = 2;
/// How often the replica's state is checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// How much of a file is damaged: places, and bytes at each.
const PLACES: usize = 24;
const PLACE_BYTES: usize = 512;

/// Fills the small file system of the leader, or of a follower, and frees it again. A replica that stops is restarted, as a
/// supervisor would do: both while its disk is still full, and afterwards.
pub(super) async fn fill(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (testbed, cluster) = (fault.testbed, &fault.testbed.cluster);
    let (leader, follower, _) = fault.targets()?;
    let node = if fault.planned.choice.is_multiple_of(3) { leader } else { follower };
    cluster.expected(node, |replica| replica.ends_allowed += 1);
    let filler = cluster.local.data_dir(node).join(FILLER);
    let path = filler.clone();
    // If this fault fails halfway, a disk that stayed full would look like a replica that does not recover.
    let filler = DropGuard::new(filler, |filler| drop(fs::remove_file(filler)));
    let filled = tokio::task::spawn_blocking(move || fill_up(&path)).await;
    let mebibytes = filled.map_err(Error::new)?? >> 20;
    fault.lasts([node], format!("{mebibytes} MiB filled up the disk of replica {node}")).await;

    let mut ends = Vec::new();
    while ends.len() < STARTS_IN_VAIN
        && let Some(end) = await_end(testbed, node).await
    {
        ends.push(end);
        cluster.start_replica(node, None).await?;
    }
    fs::remove_file(DropGuard::dismiss(filler))?;
    ends.extend(await_end(testbed, node).await);
    cluster.start_replica(node, None).await?;
    cluster.expected(node, |replica| replica.ends_allowed -= 1);
    fault.add_note(&match &ends[..] {
        [] => "it went on".to_owned(),
        [first, ..] => format!("it had stopped: {first} ({} times in all)", ends.len()),
    });
    Ok(())
}

fn fill_up(path: &Path) -> Result<u64, Error> {
    let mut file = File::create(path)?;
    match io::copy(&mut io::repeat(0x5a), &mut file) {
        Err(error) if error.kind() != ErrorKind::StorageFull => Err(error.into()),
        _ => Ok(file.metadata()?.len()),
    }
}

/// Waits for the replica to end, and returns how. `None`: it stays ready, another fault has stopped it, or time is up.
async fn await_end(testbed: &Testbed, node: NodeId) -> Option<String> {
    let begun = Instant::now();
    let mut well_since = None;
    while begun.elapsed() < SHOW_TIMEOUT {
        if let Some(end) = testbed.cluster.reap(node) {
            return Some(end);
        }
        if !testbed.cluster.local.is_up(node) {
            return None;
        }
        let ready = http::get(testbed.cluster.local.plan(node)?.http, "/readyz", WELL_FOR).await;
        if !ready.is_ok_and(|answer| answer.status == 200) {
            well_since = None;
        } else if well_since.get_or_insert_with(Instant::now).elapsed() >= WELL_FOR {
            return None;
        }
        sleep(LOOK_INTERVAL).await;
    }
    None
}

/// Damages the files of a follower that is down. It either stops with a message or, if it never reads those bytes,
/// goes on; the fault's note says which. Then another replica takes its place.
pub(super) async fn damage(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (testbed, cluster, choice) = (fault.testbed, &fault.testbed.cluster, fault.planned.choice);
    members::refill(testbed).await?;
    let (_, node, _) = fault.targets()?;
    cluster.expected(node, |replica| replica.ends_allowed += 1);
    // Even if this fault fails halfway, a damaged replica is not expected to recover.
    let _removed =
        DropGuard::new((), |()| cluster.expected(node, |replica| replica.removed = true));
    cluster.kill(node).await;
    let dir = cluster.local.data_dir(node).join("raft");
    let damaged = tokio::task::spawn_blocking(move || overwrite(&dir, choice)).await;
    let (file, bytes) = (damaged.map_err(Error::new)??, PLACES * PLACE_BYTES);
    cluster.start_replica(node, None).await?;
    let said = match await_end(testbed, node).await {
        Some(end) => {
            let words = tail(&cluster.local.log_path(node));
            format!("it noticed and stopped ({end}): {}", words.lines().last().unwrap_or_default())
        }
        None => "it did not stop".to_owned(),
    };
    // Its data can no longer be trusted, whether it noticed the damage or not.
    cluster.kill(node).await;
    let new = members::replace(testbed, node).await?;
    let file = file.file_name().unwrap_or_default().display();
    let what =
        format!("{bytes} bytes of replica {node}'s {file} damaged; {said}; {new} took its place");
    fault.lasts([node, new], what).await;
    Ok(())
}

/// Overwrites places of one file, and returns its path. Small files are left alone, because they would grow.
fn overwrite(dir: &Path, choice: u64) -> Result<PathBuf, Error> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let length = path.metadata()?.len();
        if path.is_file() && length > PLACE_BYTES as u64 {
            files.push((path, length));
        }
    }
    if files.is_empty() {
        return Err(Error::new("there are no files to damage"));
    }
    files.sort();
    let mut random = Random::fork(choice, 3);
    let (path, length) = random.pick(&files).clone();
    let file = OpenOptions::new().write(true).open(&path)?;
    for _ in 0..PLACES {
        let at = random.below(length - PLACE_BYTES as u64);
        file.write_all_at(&[random.below(256) as u8; PLACE_BYTES], at)?;
    }
    file.sync_all()?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_large_enough_is_damaged_and_keeps_its_length() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::write(dir.path().join("small"), [0; 10]).expect("written");
        fs::write(dir.path().join("large"), vec![0; 100_000]).expect("written");
        let path = overwrite(dir.path(), 1).expect("damaged");
        assert!(path.ends_with("large"));
        let read = fs::read(path).expect("read");
        assert_eq!(read.len(), 100_000);
        assert!(read.iter().any(|byte| *byte != 0));
    }
}
