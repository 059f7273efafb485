//! Linearizable reads, on followers too, are never older than an acknowledged write (claim 1): with
//! one replica's applies slowed down, and the leader stopped, deposed and resumed. And the same
//! test on a build whose follower reads without waiting.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use signpost_client::Client;
use signpost_local::process::PLANTED;
use signpost_testkit::wait::until;
use tokio::time::sleep;

use crate::support::brokers::{claimed, identity};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;
use crate::support::load::Load;

/// The replica whose applies are slow.
const SLOW: u64 = 3;
/// Stalls that replica's applies again and again, for this many milliseconds.
const SLOW_APPLY: &str = "slow-apply=200";
/// Four readers at each replica.
const READERS: u64 = 12;
/// How many reads the two replicas that are not slow must answer.
const READS: u64 = 3000;
/// The number of a write is encoded as two digits in this base: the route's counts of read and write queues.
const BASE: u64 = 1000;
const DEPOSITIONS: u64 = 4;
/// Longer than an election takes.
const AWAY: Duration = Duration::from_millis(1200);

#[tokio::test]
async fn no_linearizable_read_is_older_than_an_acknowledged_write() {
    let enough = |seen: &Seen| seen.by_others.load(Ordering::SeqCst) >= READS;
    let seen = watch(SLOW_APPLY, DEPOSITIONS, "enough reads", enough).await;
    assert_eq!(seen.stale.load(Ordering::SeqCst), 0, "{seen:?}");
    for count in [&seen.by_slow, &seen.by_resumed] {
        assert!(count.load(Ordering::SeqCst) > 0, "{seen:?}");
    }
}

#[tokio::test]
async fn the_test_notices_a_follower_that_reads_without_waiting() {
    let planted = format!("{SLOW_APPLY},read-without-waiting");
    let is_stale = |seen: &Seen| seen.stale.load(Ordering::SeqCst) > 0;
    watch(&planted, 0, "a stale read, for the bug is planted", is_stale).await;
}

/// What was written, and what readers saw of it.
#[derive(Debug, Default)]
struct Seen {
    /// The latest write acknowledged, counted from 1.
    acknowledged: AtomicU64,
    /// Reads that the slow replica has answered, the others, and a leader that was just resumed.
    by_slow: AtomicU64,
    by_others: AtomicU64,
    by_resumed: AtomicU64,
    /// Reads that were older than a write that was acknowledged before the read began.
    stale: AtomicU64,
}

impl Seen {
    /// Reads at one replica, and compares. `false` means that it had no leader for the moment, or was paused for longer
    /// than a request may take.
    async fn read(&self, replica: SocketAddr, answered_by: &AtomicU64) -> bool {
        let floor = self.acknowledged.load(Ordering::SeqCst);
        let Ok(answered) = http::get(replica, "/v1/routes/topic").await else { return false };
        let write = match answered.status {
            200 => {
                let queues = answered.json()["queueDatas"][0].clone();
                let digit = |name: &str| queues[name].as_u64().expect("a number") - 1;
                BASE * digit("readQueueNums") + digit("writeQueueNums")
            }
            404 => 0,
            503 => return false,
            _ => panic!("{answered:?}"),
        };
        self.stale.fetch_add(u64::from(write < floor), Ordering::SeqCst);
        answered_by.fetch_add(1, Ordering::SeqCst);
        true
    }
}

/// Reads everywhere while one route changes all the time, and leaders are deposed meanwhile, until there is
/// `enough`, which `what` describes.
async fn watch(
    planted: &str,
    depositions: u64,
    what: &str,
    enough: impl Fn(&Seen) -> bool,
) -> Arc<Seen> {
    let cluster = Cluster::prepare(Settings::default()).await;
    cluster.replan(SLOW, |plan| plan.environment = [(PLANTED.into(), planted.into())].into());
    cluster.start_all().await;
    let seen = Arc::new(Seen::default());
    let tools = (cluster.client().with_timeout(Duration::from_secs(20)), Arc::clone(&seen));
    let writer = Load::with(tools, 1, |(client, seen), _, turn| write(client, turn + 1, seen));
    writer.until_more(1).await;
    // A leader's reads wait for nobody's applies but its own, so its slowness would show nothing.
    let admin = async || cluster.admin(cluster.leader().await.0);
    until("another one leads", async || admin().await.transfer_leadership(1).await).await;
    let (slow, replicas) = (cluster.http(SLOW), cluster.http_servers());
    let readers = Load::with(Arc::clone(&seen), READERS, move |seen, reader, _| {
        let replica = replicas[reader as usize % replicas.len()];
        async move {
            let answered_by = if replica == slow { &seen.by_slow } else { &seen.by_others };
            if !seen.read(replica, answered_by).await {
                sleep(Duration::from_millis(10)).await;
            }
        }
    });
    for _ in 0..depositions {
        let (leader, term) = cluster.leader().await;
        cluster.pause(leader).await;
        sleep(AWAY).await;
        let (_, newer) = cluster.leader().await;
        assert!(newer > term, "it was deposed");
        // Wait for a write under the new leader.
        writer.until_more(1).await;
        // The former leader still thinks that it leads. Its answers must be correct all the same.
        let ask = || seen.read(cluster.http(leader), &seen.by_resumed);
        tokio::join!(join_all((0..8).map(|_| ask())), async { cluster.resume(leader) });
        // The reads that arrived before it learned of its successor may all have been refused.
        let answered = || async { ask().await.ok_or("refused") };
        until("an answer of the resumed leader", answered).await;
    }
    until(what, || async { if enough(&seen) { Ok(()) } else { Err(&seen) } }).await;
    readers.stop().await;
    writer.stop().await;
    eprintln!("{seen:?}");
    seen
}

/// Changes the route: its numbers of queues tell which write it was.
async fn write(client: Client, number: u64, seen: Arc<Seen>) {
    let mut registration = claimed("writer", &["topic"], 1, number);
    for config in registration.topics.values_mut() {
        let digit = |number: u64| u32::try_from(number).expect("a small number");
        config.read_queue_nums = 1 + digit(number / BASE);
        config.write_queue_nums = 1 + digit(number % BASE);
    }
    client.register(&identity("writer"), &registration, false).await.expect("a write");
    seen.acknowledged.store(number, Ordering::SeqCst);
}
