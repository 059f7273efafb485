//! Commands that take long to write or to apply cost no leader and hold up no read.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use signpost_raft::disk::simulated::SimulatedDisk;
use signpost_raft::disk::{Disk, DiskFuture, KeyRange, Row, Table};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Node, leader, propose, soon, until};
use crate::machine::LONG;

const ENTRY_BYTES: usize = 16 << 20;
/// For so long the replicas take silence for the sync of such an entry.
const ENTRY_TIME: Duration = Duration::from_millis(4_500);

/// Blocks the threads that write log entries while it is closed, like a disk that is far behind.
#[derive(Default)]
struct Gate {
    is_closed: AtomicBool,
    blocked: AtomicUsize,
}

struct GatedDisk(SimulatedDisk, Arc<Gate>);

impl Disk for GatedDisk {
    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        let is_closed = || self.1.is_closed.load(Ordering::Relaxed);
        if table == Table::Log && is_closed() {
            self.1.blocked.fetch_add(1, Ordering::Relaxed);
            let deadline = soon();
            while is_closed() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        self.0.put(table, key, value)
    }

    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(table, key)
    }

    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>> {
        self.0.range(table, keys, limit)
    }

    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>> {
        self.0.last_until(table, key)
    }

    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()> {
        self.0.remove(table, key)
    }

    fn sync(&self) -> DiskFuture<()> {
        self.0.sync()
    }

    fn mark(&self) -> Option<Vec<u8>> {
        self.0.mark()
    }

    fn put_mark(&self, mark: &[u8]) -> io::Result<()> {
        self.0.put_mark(mark)
    }

    fn sync_mark(&self) -> DiskFuture<()> {
        self.0.sync_mark()
    }

    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
}

/// Three replicas whose disks share one gate.
async fn gated(cluster: &mut Cluster) -> (Vec<Node>, Arc<Gate>) {
    let (mut nodes, gate) = (Vec::new(), Arc::<Gate>::default());
    for id in 1..=3 {
        let disk = GatedDisk(SimulatedDisk::new(id), Arc::clone(&gate));
        nodes.push(cluster.start_on(cluster.config(id), disk).await);
    }
    let index = propose(&nodes, "before").await;
    until("all have applied it", || nodes.iter().all(|node| node.words().applied >= index)).await;
    (nodes, gate)
}

#[tokio::test]
async fn the_leader_stays_and_reads_go_on_while_all_disks_write_a_large_entry() {
    let mut cluster = Cluster::of([1, 2, 3]);
    let (nodes, gate) = gated(&mut cluster).await;
    let lead = leader(&nodes).await;
    let term = lead.replica.status().term;
    let begun = Instant::now();
    let follower = nodes.iter().find(|node| node.id() != lead.id()).expect("there are three");
    gate.is_closed.store(true, Ordering::Relaxed);
    let meanwhile = async {
        until("all three write it", || gate.blocked.load(Ordering::Relaxed) == 3).await;
        // This is longer than any follower waits for a heartbeat.
        let end = Instant::now() + cluster.common.election_timeout_max * 3;
        while Instant::now() < end {
            let read = follower.replica.read_index(soon()).await;
            assert_eq!(read.map(|round| (round.leader, round.term)), Ok((lead.id(), term)));
            let is_named = nodes.iter().all(|node| node.replica.status().leader == Some(lead.id()));
            assert!(is_named || begun.elapsed() >= ENTRY_TIME, "a replica names no leader");
            sleep(Duration::from_millis(10)).await;
        }
        gate.is_closed.store(false, Ordering::Relaxed);
    };
    let large = lead.replica.propose("x".repeat(ENTRY_BYTES), soon());
    tokio::join!(large, meanwhile).0.expect("it is acknowledged");
    assert!(nodes.iter().all(|node| node.replica.status().term == term));
}

#[tokio::test]
async fn a_read_at_the_leader_outlasts_a_round_that_fails_beside_a_large_entry() {
    let mut cluster = Cluster::of([1, 2, 3]);
    let (nodes, gate) = gated(&mut cluster).await;
    let lead = leader(&nodes).await;
    gate.is_closed.store(true, Ordering::Relaxed);
    let meanwhile = async {
        until("all three write it", || gate.blocked.load(Ordering::Relaxed) == 3).await;
        let opening = async {
            // A round fails after this time at the latest.
            sleep(cluster.common.election_timeout_max + Duration::from_millis(100)).await;
            gate.is_closed.store(false, Ordering::Relaxed);
        };
        tokio::join!(lead.replica.read_index(soon()), opening).0
    };
    let large = lead.replica.propose("x".repeat(ENTRY_BYTES), soon());
    let (large, read) = tokio::join!(large, meanwhile);
    large.expect("it is acknowledged");
    read.expect("it is confirmed");
}

#[tokio::test]
async fn nothing_is_appended_behind_a_long_command_until_it_is_applied() {
    let mut cluster = Cluster::of([1, 2, 3]);
    let (nodes, disks) = cluster.start_all_simulated().await;
    let lead = leader(&nodes).await;
    let latency = Duration::from_millis(100);
    disks.values().for_each(|disk| disk.set_sync_latency(Some(latency..=latency)));
    let long = lead.replica.log_counters().last_index + 1;
    let watching = until("it is applied", || {
        let last = lead.replica.log_counters().last_index;
        let is_applied = lead.words().applied >= long;
        assert!(is_applied || last <= long, "entry {last} is appended before {long} is applied");
        is_applied
    });
    let [first, second] = [LONG, "later"].map(|word| lead.replica.propose(word.into(), soon()));
    let (first, second, ()) = tokio::join!(biased; first, second, watching);
    assert_eq!((first.map(|one| one.index), second.map(|one| one.index)), (Ok(long), Ok(long + 1)));
}
