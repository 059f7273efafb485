//! A replica without peers in a directory. It stores rows with numbers, and has each of them in its log,
//! in its tables, and now and then in a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::config::Config;
use signpost_raft::disk::sled::{DiskOpenError, SledDisk};
use signpost_raft::network::Tcp;
use signpost_raft::replica::Replica;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::machine::{WordMachine, Words};

/// Nothing takes as long as this unless it is broken.
const DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct LoneReplica {
    replica: Replica<WordMachine>,
    published: Arc<Mutex<Words>>,
}

/// The row of this number. Now and then it is large, so that the log gets to further segments.
fn row(number: u64) -> String {
    let bytes = if number % 50 < 3 { 100_000 } else { 10 + (number * 37 % 900) as usize };
    format!("{number} {}", "x".repeat(bytes))
}

/// Rows that are stored before the `number`th acknowledgement.
pub(crate) fn rows_before(number: u64) -> u64 {
    (1..=number).map(|number| 1 + number * 7 % 12).sum()
}

impl LoneReplica {
    /// Opens a directory; waits while it is in use.
    pub(crate) async fn open(dir: &Path) -> Result<LoneReplica, String> {
        let disk = loop {
            // With a small cache, rows are flushed into sled meanwhile.
            match SledDisk::open(dir, 6 << 20) {
                Ok(disk) => break disk,
                Err(DiskOpenError::InUse { .. }) => sleep(Duration::from_millis(5)).await,
                Err(error) => return Err(error.to_string()),
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it listens").to_string();
        let config = Config {
            node_id: 1,
            cluster_name: "rows".into(),
            peers: BTreeMap::from([(1, address)]),
            http_advertise: "here:1".into(),
            remoting_advertise: "here:2".into(),
            join: false,
            election_timeout_min: Duration::from_millis(40),
            election_timeout_max: Duration::from_millis(80),
            heartbeat_interval: Duration::from_millis(10),
            snapshot_every_entries: 200,
            log_keep_entries: 20,
            log_bytes_max: 1 << 30,
            proposals_max: 1_000,
            seed: 1,
            fresh_disk_id: Uuid::new_v4(),
            journal: None,
        };
        let machine = WordMachine::default();
        let published = machine.published.clone();
        let network = Arc::new(Tcp);
        let replica = Replica::open(config, Arc::new(disk), network, Box::new(listener), machine);
        let replica = replica.await.map_err(|error| error.to_string())?;
        let opened = LoneReplica { replica, published };
        let deadline = Instant::now() + DEADLINE;
        while opened.replica.read_index(deadline).await.is_err() {
            if let Ok(why) = timeout(Duration::from_millis(2), opened.replica.failed()).await {
                return Err(why.to_string());
            }
            assert!(Instant::now() < deadline, "it does not lead");
        }
        Ok(opened)
    }

    /// Stores rows, all at once.
    pub(crate) async fn store(&self, rows: std::ops::Range<u64>) -> Result<(), String> {
        let deadline = Instant::now() + DEADLINE;
        let stored = join_all(rows.map(|number| self.replica.propose(row(number), deadline))).await;
        stored
            .into_iter()
            .try_for_each(|stored| stored.map(drop).map_err(|error| error.to_string()))
    }

    /// Says what is wrong with the rows, if anything: the first `acknowledged` must be there, and no
    /// others than those before `attempted`.
    pub(crate) fn check(&self, acknowledged: u64, attempted: u64) -> Result<(), String> {
        let words = self.published.lock().expect("nobody panics").words.clone();
        let found: BTreeSet<String> = words.into_values().collect();
        let wanted: Vec<String> = (0..attempted).map(row).collect();
        let lost =
            wanted[..acknowledged as usize].iter().filter(|row| !found.contains(*row)).count();
        let unknown = found.iter().filter(|row| !wanted.contains(row)).count();
        match (lost, unknown) {
            (0, 0) => Ok(()),
            (lost, unknown) => Err(format!(
                "{lost} of {acknowledged} acknowledged rows are lost or wrong, {unknown} were never stored"
            )),
        }
    }

    pub(crate) async fn stop(self) {
        self.replica.shutdown().await;
    }
}
