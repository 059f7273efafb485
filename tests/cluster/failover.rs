//! Failover, as BENCHMARKS.md defines it: kill -9 of the leader → the first acknowledged write by a
//! client that does not know the leader. Most survivors do not wait for an election timeout. No acknowledged
//! write is lost, no local read at a survivor fails.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::support::brokers::{listed, register};
use crate::support::cluster::{Cluster, Settings};
use crate::support::http;
use crate::support::load::Load;

const ROUNDS: usize = 30;
const ELECTION_MIN: Duration = Duration::from_millis(150);
const ELECTION_MAX: Duration = Duration::from_millis(250);
/// An election after a timeout takes no longer.
const USUAL_MAX: Duration = Duration::from_millis(2 * 250 + 100);

#[tokio::test]
async fn a_killed_leader_is_replaced_in_time_and_nothing_is_lost() {
    let range = format!("{}ms..{}ms", ELECTION_MIN.as_millis(), ELECTION_MAX.as_millis());
    let settings = Settings::default().option("election-timeout", range);
    let cluster = Cluster::start_alone(settings).await;
    let stalls = Stalls::watch(cluster.path("probe"));
    let (mut times, mut own_times) = (Vec::new(), Vec::new());
    let (mut acknowledged, mut local_reads) = (Vec::new(), 0);
    for round in 0..ROUNDS {
        let (leader, followers) = cluster.roles().await;
        let before = format!("before-{round}");
        register(&cluster.client(), &before, &["topic"], (1, 1)).await.expect("a write before");
        cluster.converged().await;
        let survivors = followers.map(|id| cluster.http(id));
        let readers = Load::with((), 2, move |(), survivor, _| async move {
            let survivor = survivors[survivor as usize];
            let answered = http::get(survivor, "/v1/routes/topic?consistency=local").await;
            answered.unwrap_or_else(|error| panic!("a failed read: {error}")).ok();
            sleep(Duration::from_millis(2)).await;
        });

        // A client that knows nothing yet, with enough time.
        let client = cluster.client().with_timeout(Duration::from_secs(20));
        let said_before = followers.map(|id| (id, cluster.log(id).len()));
        let killed = Instant::now();
        cluster.kill(leader);
        let after = format!("after-{round}");
        register(&client, &after, &["topic"], (1, 1)).await.expect("a write after the failover");
        let done = Instant::now();
        if done - killed > USUAL_MAX {
            eprintln!("round {round} took {:?}; what the survivors said:", done - killed);
            for (id, length) in said_before {
                eprintln!("---- replica {id}\n{}", cluster.log(id).split_at(length).1);
            }
        }
        acknowledged.extend([before, after]);

        local_reads += readers.stop().await.len();
        cluster.start_replica(leader).await;
        cluster.converged().await;
        times.push(done - killed);
        let lost = stalls.between(killed, done);
        own_times.push((done - killed).saturating_sub(lost));
    }
    let listed = listed(&cluster.client()).await;
    let is_lost = |name: &&String| !listed.iter().any(|entry| entry.name == **name);
    let lost: Vec<&String> = acknowledged.iter().filter(is_lost).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");

    let measured = percentiles(times);
    // The goals are for a machine that does nothing else.
    let own @ [p50, p90, max] = percentiles(own_times);
    eprintln!(
        "{ROUNDS} failovers, kill -9 to the next acknowledged write (p50, p90, max): {measured:?}; without the \
         machine's own stalls {own:?}; {} acknowledged writes, none lost; {local_reads} local \
         reads, none failed",
        acknowledged.len()
    );
    // Who waits for an election timeout waits for this at least.
    let timeout_min = ELECTION_MAX + ELECTION_MIN;
    assert!(p50 < timeout_min, "{own:?}, {measured:?}: most waited for an election timeout");
    // Some may have waited for it. Of 30, the worst may have met a split vote too, which costs one
    // more election.
    assert!(p90 <= USUAL_MAX, "{own:?}, {measured:?}: not within {USUAL_MAX:?}");
    let max_max = USUAL_MAX + 2 * ELECTION_MAX;
    assert!(max <= max_max, "{own:?}, {measured:?}: not within {max_max:?}");
}

/// The median, the 90th percentile and the maximum.
fn percentiles(mut times: Vec<Duration>) -> [Duration; 3] {
    times.sort_unstable();
    [ROUNDS / 2, ROUNDS * 9 / 10, ROUNDS - 1].map(|at| times[at])
}

const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// What a probe takes when nothing is the matter.
const USUAL_PROBE: Duration = Duration::from_millis(10);

/// What the machine itself takes from a measurement: how long small writes to the same disk wait to be synced meanwhile,
/// by a thread that waits for the processor like everybody else. It probes until this is dropped.
struct Stalls {
    /// Begin and end of each probe.
    probes: Receiver<(Instant, Instant)>,
    thread: JoinHandle<()>,
}

impl Stalls {
    /// Begins to probe the disk that holds `path`.
    fn watch(path: PathBuf) -> Self {
        let (done, probes) = channel();
        let mut file = File::create(path).expect("a file");
        let thread = std::thread::spawn(move || {
            loop {
                let due = Instant::now() + PROBE_INTERVAL;
                std::thread::sleep(PROBE_INTERVAL);
                file.write_all(b"probe").and_then(|()| file.sync_data()).expect("a sync");
                if done.send((due, Instant::now())).is_err() {
                    return;
                }
            }
        });
        Self { probes, thread }
    }

    /// The time that was lost between these two moments. Asked a while after the second, or a
    /// probe that is still under way is missing. All probes so far are forgotten.
    fn between(&self, begin: Instant, end: Instant) -> Duration {
        assert!(!self.thread.is_finished(), "the probe failed");
        let shared = |(from, to): (Instant, Instant)| {
            end.min(to).saturating_duration_since(begin.max(from)).saturating_sub(USUAL_PROBE)
        };
        self.probes.try_iter().map(shared).sum()
    }
}
