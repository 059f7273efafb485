//! A rolling upgrade from the former release and the way back, under load; and what the former program does once the
//! upgrade is finished. `deploy/UPGRADING.md` says how to build that program.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_client::{Client, ReadMode};
use signpost_testkit::needs::{Need, former_program, skipped};
use tokio::time::{Instant, sleep};

use crate::support::brokers::{keep, listed, register};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;
use crate::support::load::Load;
use crate::support::patient::{until, until_seen};

#[derive(Debug, Clone, Copy)]
enum Release {
    Former,
    Present,
}

impl Release {
    /// Words before a command that make it run the program of this release.
    fn launcher(self) -> Vec<String> {
        let former = ["sh", "-c", r#"shift; exec "$0" "$@""#, &former_program()].map(str::to_owned);
        if matches!(self, Release::Former) { former.into() } else { Vec::new() }
    }
}

/// How a replica is taken down, and how it catches up.
#[derive(Debug, Clone, Copy)]
enum Restart {
    /// SIGTERM, and it is back at once.
    Graceful,
    /// kill -9 while it leads, and it stays away until it needs a snapshot.
    Killed,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn up_and_back_and_up_again_under_load() {
    if skipped(&[Need::FormerProgram]) {
        return;
    }
    let settings = Settings::calm().option("lease-ttl", "20s");
    let settings = settings.option("snapshot-every", 80).option("log-keep", 20);
    let mut cluster = Cluster::prepare(settings).await;
    start_former(&cluster).await;
    let address = cluster.port();
    let _former = cluster.start_broker_by(&Release::Former.launcher(), "former", address, &[]);
    cluster.registered_at("former", address).await;
    let _present = cluster.registered_broker("present").await;
    let _keeper = keep(cluster.client(), "kept", &["kept"]).await;
    let mut upgrade = Upgrade::start(&cluster).await;
    let before = epochs(&cluster).await;

    for restart in [Restart::Graceful, Restart::Killed] {
        for id in cluster.ids() {
            let early = cluster.command(id, "finish-upgrade").await;
            assert!(early.expect_err("it runs the former release").contains("must be upgraded"));
            upgrade.replace(&cluster, id, Release::Present, restart).await;
        }
        // The former broker may refuse its first messages, so their retries must not go to made-up brokers.
        let create = format!("topic create stays-{restart:?} --brokers former,present");
        cluster.signpost(&create).await.ok();
        // Only this release changes topics on the brokers, and it notes that in the log.
        cluster.signpost("topic create goes").await.ok();
        cluster.signpost("topic delete goes").await.ok();
        for id in cluster.ids() {
            upgrade.replace(&cluster, id, Release::Former, restart).await;
        }
        cluster.until_routed(&format!("stays-{restart:?}"), true).await;
        cluster.until_routed("goes", false).await;
    }
    for id in cluster.ids() {
        upgrade.replace(&cluster, id, Release::Present, Restart::Graceful).await;
    }
    cluster.command(1, "finish-upgrade").await.expect("all run this release");
    upgrade.writes.until_more(50).await;

    assert_eq!(epochs(&cluster).await, before, "no broker had to register again");
    upgrade.judge(&cluster).await;
    cluster.signpost("produce stays-Killed --count 100").await.ok();
    cluster.converged().await;
}

#[tokio::test]
async fn the_former_program_stops_once_the_upgrade_is_finished() {
    if skipped(&[Need::FormerProgram]) {
        return;
    }
    let mut cluster =
        Cluster::prepare(Settings::calm().option("log-keep", 0).allow(" ERROR ")).await;
    start_former(&cluster).await;
    for id in cluster.ids() {
        cluster.restart(id).await;
    }
    cluster.leader().await;
    cluster.command(1, "finish-upgrade").await.expect("all run this release");
    cluster.client().put_kv("after", "key", "value", None).await.expect("a write");

    // The former program accepts the new version itself. It cannot read any later entry, nor a snapshot with
    // credentials. Each case is tested twice: the data is on the replica's own disk, or a leader sends it.
    for (newcomer, unreadable) in [(4, "does not know"), (5, "snapshot")] {
        cluster.note_committed().await;
        if newcomer == 5 {
            cluster.access("add ops --role admin").await.ok();
            cluster.converged().await;
            for id in cluster.ids() {
                cluster.command(id, "snapshot").await.expect("a snapshot");
            }
        }
        cluster.take(3).try_stop().await;
        cluster.launch_by(3, Release::Former.launcher());
        stops_unserved(&cluster, 3, unreadable).await;

        cluster.launch_joining(newcomer);
        cluster.kill(newcomer);
        cluster.launch_by(newcomer, Release::Former.launcher());
        until("the new replica serves", || cluster.status(newcomer)).await;
        let added = cluster.command(1, &format!("add {newcomer} {}", cluster.peer(newcomer))).await;
        eprintln!("adding replica {newcomer}: {added:?}");
        stops_unserved(&cluster, newcomer, unreadable).await;
    }
    cluster.converged().await;
}

async fn start_former(cluster: &Cluster) {
    cluster.ids().into_iter().for_each(|id| cluster.launch_by(id, Release::Former.launcher()));
    cluster.start_all().await;
}

async fn let_lead(cluster: &Cluster, id: u64) {
    let admin = cluster.admin(id);
    until(&format!("replica {id} leads"), || admin.transfer_leadership(id)).await;
}

/// The brokers that renew their leases, with their epochs.
async fn epochs(cluster: &Cluster) -> Vec<(String, u64)> {
    let brokers = listed(&cluster.client()).await;
    let renewing = brokers.into_iter().filter(|broker| broker.name != "changing");
    renewing.map(|broker| (broker.name, broker.epoch)).collect()
}

/// Waits until a replica has ended with exit code 3. Until then it must answer no linearizable read. Afterwards this
/// release must be able to go on with its disk.
async fn stops_unserved(cluster: &Cluster, id: u64, unreadable: &str) {
    let mut process = cluster.take(id);
    let reads = async {
        loop {
            if let Ok(answer) = http::get(cluster.http(id), "/v1/kv/after/key").await {
                assert!(answer.status >= 500, "replica {id} answers {}", answer.text());
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    let ended = tokio::select! {
        ended = process.ended() => ended,
        () = reads => unreachable!("it reads for ever"),
    };
    let log = process.log();
    let why = log.lines().last().unwrap_or_default();
    eprintln!("replica {id}, {ended}: {why}");
    assert_eq!(ended.code(), Some(3), "a supervisor must not start it again");
    assert!(why.to_lowercase().contains(unreadable), "{why}");
    assert_eq!(why.contains("log entry"), unreadable != "snapshot", "{why}");
    cluster.start_replica(id).await;
    cluster.answers(id, "/v1/kv/after/key", 200).await;
}

const NAMESPACE: &str = "upgrade";
/// The pause between two calls of one task. It leaves the replicas time to start.
const PAUSE: Duration = Duration::from_millis(5);

/// An upgrade under load: clients with the library's default deadlines keep calling while replicas are replaced.
struct Upgrade {
    /// The keys whose writes were acknowledged. Each one's value is its own name.
    written: Arc<Mutex<Vec<String>>>,
    writes: Load<()>,
    reads: Load<Call>,
    registrations: Load<Option<u64>>,
    /// Reads that each go to one replica. The result says whether that replica has answered.
    direct_reads: Load<bool>,
    /// From each kill of a leader until there was another one.
    failovers: Vec<Range<Instant>>,
}

/// From when to when a call lasted, and its error.
type Call = (Range<Instant>, Option<String>);

impl Upgrade {
    async fn start(cluster: &Cluster) -> Self {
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
            Load::with(keys, 3, move |keys, at, _| read_at(replicas[at as usize], latest(&keys)));
        Self { written, writes, reads, registrations, direct_reads, failovers: Vec::new() }
    }

    /// Restarts one replica with this release. Then each replica leads for a while, so that each release serves the other.
    async fn replace(&mut self, cluster: &Cluster, id: u64, release: Release, restart: Restart) {
        eprintln!("replica {id}: {restart:?}, then {release:?}");
        match restart {
            Restart::Graceful => cluster.take(id).stop().await,
            Restart::Killed => {
                let_lead(cluster, id).await;
                let killed = Instant::now();
                cluster.kill(id);
                let (leader, _) = cluster.leader().await;
                self.failovers.push(killed..Instant::now());
                let missed = cluster.status(leader).await.expect("a status").applied + 10;
                for other in cluster.others(id) {
                    let purged = || cluster.metric(other, "signpost_log_purged_index");
                    until_seen("what the replica lacks is purged", purged, |at| *at > missed).await;
                }
            }
        }
        cluster.launch_by(id, release.launcher());
        cluster.answers(id, "/readyz?quorum", 200).await;
        for leader in cluster.ids() {
            let_lead(cluster, leader).await;
            self.writes.until_more(15).await;
        }
    }

    /// Stops the load. No read may have failed outside a failover, and every replica must have every acknowledged write.
    async fn judge(self, cluster: &Cluster) {
        self.writes.stop().await;
        let reads = self.reads.stop().await;
        let changed = self.registrations.stop().await.into_iter().flatten().max();
        assert!(self.direct_reads.stop().await.contains(&true), "no single replica has answered");
        let written = self.written.lock().clone();
        let is_apart = |(call, _): &&Call| {
            self.failovers.iter().all(|gap| call.end < gap.start || gap.end < call.start)
        };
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
    keys.lock().last().cloned().expect("the first one is there")
}

/// A write that is under way when its leader is killed may have an unknown outcome. So errors are allowed.
async fn write(client: Client, key: String, written: Arc<Mutex<Vec<String>>>) {
    sleep(PAUSE).await;
    if client.put_kv(NAMESPACE, &key, &key, None).await.is_ok() {
        written.lock().push(key);
    }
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

/// Like [`read`], at one replica, which may be down or say that it cannot answer, but never that there is no such key.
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
