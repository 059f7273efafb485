//! Features of stock clients besides sending and listening. Each works, or is refused
//! within a second with an error that names the feature.

use std::time::{Duration, Instant};

use super::ours::Ours;
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::java::{Memory, java};
use crate::support::stock::program::Program;
use crate::support::stock::{Version, start_cluster};

/// Longer than the test of any feature takes.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long a refusal may take, including the client's own retries at other brokers.
const REFUSED_WITHIN_MS: u64 = 1_000;

#[tokio::test]
async fn stock_clients_everyday_features_work_or_are_refused_by_name() {
    let Some(mut cluster) = start_cluster(Settings::default()).await else { return };
    let broker = Ours::start(&mut cluster).await;
    let run = |version, prefix| everything(&cluster, version, prefix);
    tokio::join!(run(Version::Four, "everyday-four"), run(Version::Five, "everyday-five"));
    for side in ["four", "five"] {
        let dead = broker.first(&format!("%DLQ%everyday-{side}-ordered-group")).await;
        assert_eq!(dead.body, "poison", "{side}");
    }
    broker.said_nothing_unexpected();
}

async fn everything(cluster: &Cluster, version: Version, prefix: &str) {
    let home = cluster.directory(prefix);
    let memory = Memory { heap_mib: 256, direct_mib: 256 };
    let mut command = java(version, &home, memory, "signpost.stock.Everyday").await;
    command.args([&*cluster.namesrv_addr(), prefix]);
    let mut program = Program::start(command, &home.join("everyday.log")).await;

    let mut works = vec![
        ("lite-pull", "12 polled"),
        ("trace", "traced"),
        ("reset", "12 read, 4 queues reset, 12 read again"),
        ("poison-in-order", "poison poison healthy"),
    ];
    if version == Version::Five {
        works.push(("broker-shares-out", "12 received"));
    }
    let things: Vec<_> = works.iter().map(|(thing, _)| *thing).collect();
    let answer = program.ask(&things.join("\t"), TIMEOUT).await;
    for (thing, expected) in works {
        assert_eq!(answer[thing], expected, "{prefix}: {thing}: {answer}");
    }

    for (thing, feature) in
        [("transaction", "transactions"), ("request", "request-reply"), ("sql92", "SQL92 filters")]
    {
        // The first call of a kind loads classes and asks for routes, and any call may meet a busy machine. A refusal
        // that waits for a time-out is slow each time.
        let deadline = Instant::now() + TIMEOUT;
        let expected = format!("Signpost's own broker does not have {feature}");
        program.ask(thing, TIMEOUT).await;
        loop {
            let answer = program.ask(thing, TIMEOUT).await;
            let said = answer[thing].as_str().unwrap_or_default();
            assert!(said.contains(&expected), "{prefix}: {thing}: {answer}");
            if answer[format!("{thing}-ms")].as_u64().is_some_and(|ms| ms < REFUSED_WITHIN_MS) {
                break;
            }
            assert!(Instant::now() < deadline, "{prefix}: {thing} is always slow: {answer}");
        }
    }
}
