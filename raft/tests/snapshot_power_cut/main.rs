//! Power cuts while one snapshot replaces another: a replica that is started on what they leave has all rows
//! that were acknowledged. How they are made: `signpost_testkit::power_cut`.
#![cfg(target_os = "linux")]

#[path = "../../src/store/tests/words.rs"]
#[allow(dead_code, reason = "other tests need more of it")]
mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use signpost_raft::config::Config;
use signpost_raft::disk::sled::{DiskOpenError, SledDisk};
use signpost_raft::network::Tcp;
use signpost_raft::replica::Replica;
use signpost_testkit::needs::{self, Need};
use signpost_testkit::power_cut::{Watched, all_over, failures, writes_before};
use tokio::time::{Instant, sleep, timeout};

use crate::machine::{WordMachine, Words};

/// Nothing takes as long as this unless it is broken.
const DEADLINE: Duration = Duration::from_secs(20);
const CUTS: u64 = 60;
const ACKNOWLEDGEMENTS: u64 = 120;
/// `failures` needs an environment variable. The watched process ignores this one, because it leaves out no sync.
const NOTHING_LEFT_OUT: (&str, &str) = ("SIGNPOST_POWER_CUT_WITHOUT", "");

/// The row of this number. Now and then it is large, so that the log gets to further segments.
fn row(number: u64) -> String {
    let bytes = if number % 50 < 3 { 100_000 } else { 10 + (number * 37 % 900) as usize };
    format!("{number} {}", "x".repeat(bytes))
}

/// Opens a replica without peers in a directory; waits while that is in use. The replica stores rows with numbers, and
/// has each of them in its log, in its tables, and now and then in a snapshot.
async fn open(dir: &Path) -> Result<(Replica<WordMachine>, Arc<Mutex<Words>>), String> {
    let disk = loop {
        // With a small cache, rows are flushed into sled meanwhile.
        match SledDisk::open(dir, 6 << 20) {
            Ok(disk) => break disk,
            Err(DiskOpenError::InUse { .. }) => sleep(Duration::from_millis(5)).await,
            Err(error) => return Err(error.to_string()),
        }
    };
    let (listener, address) = signpost_testkit::listen().await;
    let config = Config {
        peers: BTreeMap::from([(1, address)]),
        election_timeout_min: Duration::from_millis(40),
        election_timeout_max: Duration::from_millis(80),
        heartbeat_interval: Duration::from_millis(10),
        snapshot_every_entries: 200,
        log_keep_entries: 20,
        ..Config::for_tests(1, "rows")
    };
    let machine = WordMachine::default();
    let published = machine.published.clone();
    let network = Arc::new(Tcp);
    let replica = Replica::open(config, Arc::new(disk), network, Box::new(listener), machine);
    let replica = replica.await.map_err(|error| error.to_string())?;
    let deadline = Instant::now() + DEADLINE;
    while replica.read_index(deadline, None).await.is_err() {
        if let Ok(why) = timeout(Duration::from_millis(2), replica.failed()).await {
            return Err(why.to_string());
        }
        assert!(Instant::now() < deadline, "it does not lead");
    }
    Ok((replica, published))
}

/// The process that is watched. It starts the replica twice, so that a recovery is in the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "no test of its own: the entry point of the process that the test below starts under strace"]
async fn child() {
    let mut watched = Watched::here();
    for half in 0..2 {
        let (replica, _) = open(&watched.data_dir()).await.expect("it opens");
        for number in half * ACKNOWLEDGEMENTS / 2..(half + 1) * ACKNOWLEDGEMENTS / 2 {
            let rows = writes_before(number)..writes_before(number + 1);
            let deadline = Instant::now() + DEADLINE;
            let stored = rows.map(|number| replica.propose(row(number), None, deadline));
            try_join_all(stored).await.expect("stored");
            watched.acknowledge();
        }
        replica.shutdown().await;
    }
}

/// Starts a replica on an image and says what is wrong with it, if anything.
fn check(image: &Path, acknowledgements: u64) -> Result<(), String> {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (replica, published) = runtime.block_on(open(image))?;
    let words = published.lock().words.clone();
    runtime.block_on(replica.shutdown());
    let found: BTreeSet<String> = words.into_values().collect();
    let attempted: Vec<String> = (0..writes_before(acknowledgements + 1)).map(row).collect();
    let acknowledged = writes_before(acknowledgements) as usize;
    let lost = attempted[..acknowledged].iter().filter(|row| !found.contains(*row)).count();
    match (lost, found.iter().filter(|row| !attempted.contains(row)).count()) {
        (0, 0) => Ok(()),
        (lost, unknown) => Err(format!(
            "{lost} of {acknowledged} acknowledged rows are lost or wrong, {unknown} were never stored"
        )),
    }
}

#[test]
fn no_power_cut_while_snapshots_are_replaced_loses_what_was_acknowledged() {
    if needs::skipped(&[Need::Minutes, Need::Strace]) {
        return;
    }
    let failures = failures(NOTHING_LEFT_OUT, all_over(ACKNOWLEDGEMENTS, CUTS), check);
    assert!(failures.is_empty(), "{} of {CUTS} cuts:\n{}", failures.len(), failures.join("\n"));
}
