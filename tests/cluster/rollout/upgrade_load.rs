//! Writes and linearizable reads beside an upgrade, and what they must have seen.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use signpost_client::{Client, ReadMode};
use tokio::time::{Instant, sleep};

use crate::support::brokers::register;
use crate::support::cluster::Cluster;
use crate::support::http;
use crate::support::load::Load;

const NAMESPACE: &str = "upgrade";
/// Between two calls of one task. It leaves the replicas time to start.
const PAUSE: Duration = Duration::from_millis(5);

/// Clients with the library's default deadlines, which keep calling.
pub(super) struct UpgradeLoad {
    /// The keys whose writes were acknowledged. Each one's value is its own name.
    written: Arc<Mutex<Vec<String>>>,
    writes: Load<Call>,
    reads: Load<Call>,
    registrations: Load<Option<u64>>,
    /// Whether a single replica has answered.
    direct_reads: Load<bool>,
    /// From each kill of a leader until there was another one.
    failovers: Mutex<Vec<Range<Instant>>>,
}

/// From when to when a call lasted, and its error.
type Call = (Range<Instant>, Option<String>);

impl UpgradeLoad {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let client = cluster.client();
        client.put_kv(NAMESPACE, "first", "first", None).await.expect("a write");
        let written = Arc::new(Mutex::new(vec!["first".to_owned()]));
        let tools = || (cluster.client(), Arc::clone(&written));
        let writes = Load::with(tools(), 3, |(client, keys), task, turn| {
            write(client, format!("{task}-{turn}"), keys)
        });
        let reads = Load::with(tools(), 1, |(client, keys), _, _| read(client, latest(&keys)));
        let registrations = Load::with(client, 1, |client, _, turn| change_topics(client, turn));
        let (replicas, keys) = (cluster.http_servers(), Arc::clone(&written));
        let direct_reads =
            Load::start(3, move |task, _| read_at(replicas[task as usize], latest(&keys)));
        Self { written, writes, reads, registrations, direct_reads, failovers: Mutex::default() }
    }

    pub(super) async fn until_more(&self, writes: u64) {
        self.writes.until_more(writes).await;
    }

    /// There has been no leader from then until now.
    pub(super) fn note_failover(&self, since: Instant) {
        self.failovers.lock().expect("no task has failed").push(since..Instant::now());
    }

    /// Ends it. No read may have failed outside a failover, and every replica must have every acknowledged write.
    pub(super) async fn judge(self, cluster: &Cluster) {
        let (writes, reads) = (self.writes.stop().await, self.reads.stop().await);
        let changed = self.registrations.stop().await.into_iter().flatten().max();
        let direct = self.direct_reads.stop().await;
        let written = self.written.lock().expect("no task has failed").clone();
        let failovers = self.failovers.into_inner().expect("no task has failed");
        let is_apart = |(call, _): &&Call| {
            failovers.iter().all(|gap| call.end < gap.start || gap.end < call.start)
        };
        for (what, calls) in [("writes", &writes), ("reads", &reads)] {
            let has_failed = |(_, error): &&Call| error.is_some();
            let slowest =
                calls.iter().filter(is_apart).map(|(call, _)| call.end - call.start).max();
            eprintln!(
                "{} {what}, {} failed; outside failovers {} failed, and the slowest took {slowest:?}",
                calls.len(),
                calls.iter().filter(has_failed).count(),
                calls.iter().filter(is_apart).filter(has_failed).count(),
            );
        }
        let answered = direct.iter().filter(|is_answered| **is_answered).count();
        let gaps: Vec<_> = failovers.iter().map(|gap| gap.end - gap.start).collect();
        eprintln!("{answered} reads answered by single replicas; failovers took {gaps:?}");
        let changed = changed.expect("a registration was acknowledged");
        for id in cluster.up() {
            let values = cluster.read(id, &format!("/v1/kv/{NAMESPACE}")).await.ok().json();
            let lost: Vec<_> =
                written.iter().filter(|key| values["values"][key.as_str()] != **key).collect();
            assert!(lost.is_empty(), "replica {id} has lost {lost:?}");
            cluster.read(id, &format!("/v1/routes/changing-{changed}")).await.ok();
        }
        let failed: Vec<_> =
            reads.iter().filter(is_apart).filter_map(|(_, error)| error.as_ref()).collect();
        assert!(failed.is_empty(), "reads have failed: {failed:?}");
    }
}

fn latest(keys: &Mutex<Vec<String>>) -> String {
    keys.lock().expect("no task has failed").last().cloned().expect("the first one is there")
}

/// A write that is under way when its leader is killed may have an unknown outcome. So errors are counted only.
async fn write(client: Client, key: String, written: Arc<Mutex<Vec<String>>>) -> Call {
    sleep(PAUSE).await;
    let begun = Instant::now();
    let error = client.put_kv(NAMESPACE, &key, &key, None).await.err();
    if error.is_none() {
        written.lock().expect("no task has failed").push(key);
    }
    (begun..Instant::now(), error.map(|error| error.to_string()))
}

/// Reads a key that was acknowledged before, at any replica.
async fn read(client: Client, key: String) -> Call {
    let begun = Instant::now();
    let answer = client.kv(NAMESPACE, &key, ReadMode::Linearizable).await;
    let lasted = begun..Instant::now();
    if let Ok(answer) = &answer {
        assert_eq!(answer.value.as_ref().map(|kv| &kv.value), Some(&key), "a stale read");
    }
    sleep(PAUSE).await;
    (lasted, answer.err().map(|error| error.to_string()))
}

/// The same at one replica, which may be down or say that it cannot answer, but never that there is no such key.
async fn read_at(replica: SocketAddr, key: String) -> bool {
    let answer = http::get(replica, &format!("/v1/kv/{NAMESPACE}/{key}")).await;
    let answer = answer.ok().filter(|answer| answer.status < 500);
    if let Some(answer) = &answer {
        assert_eq!(answer.json()["value"], key, "a stale read at {replica}: {}", answer.text());
    }
    sleep(4 * PAUSE).await;
    answer.is_some()
}

/// Registers a broker again, with one new topic and without one of its former ones.
async fn change_topics(client: Client, turn: u64) -> Option<u64> {
    sleep(4 * PAUSE).await;
    let topics = [turn.saturating_sub(1), turn].map(|number| format!("changing-{number}"));
    let topics = ["steady", &topics[0], &topics[1]];
    register(&client, "changing", &topics, (1, turn + 1)).await.ok().map(|_| turn)
}
