//! Damage in the broker's files outside the store: the start is refused and names the file,
//! without a panic and without taking much more memory than the file has, and nothing is lost.
//!
//! One test in an executable of its own: the allocator counts for the whole process.

mod support;

use signpost_broker::BrokerConfig;
use signpost_testkit::memory::PeakAlloc;
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::nonsense::{with_bytes_changed, with_piece_repeated};
use signpost_testkit::random::{Random, seeded};
use support::{Stage, try_start};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

const FILES: [&str; 5] = [
    "identity.json",
    "topics.json",
    "subscriptionGroup.json",
    "consumerOffset.json",
    "delayOffset.json",
];
/// At least this many damaged versions of each file must be refused.
const MALFORMED: usize = 200;
/// A refused start may use this multiple of the file's size in memory.
const FACTOR: usize = 4;
/// The further memory that a start may use, whatever the file's size.
const BESIDES_BYTES: usize = 256 * 1024;

/// Damaged versions of a file: truncated, with bytes changed, with a piece repeated, or with other content.
fn damaged(good: &[u8], random: &mut Random) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = (0..100).map(|n| good[..n * good.len() / 100].to_vec()).collect();
    let byte = |random: &mut Random| [0, 0xFF, b'[', b'{', b'"', b'}', b',', b'-'][random.below(8)];
    all.extend((0..400).map(|_| with_bytes_changed(random, good, 6, byte)));
    all.extend((0..20).map(|_| with_piece_repeated(random, good)));
    for other in ["", "null", "[]", "7", "\"x\"", "{\"a\":", "[[["] {
        all.push(other.repeat(20_000).into_bytes());
        all.push(other.into());
    }
    all
}

/// Tries to start at a port that is taken: a start that gets there has read all its files.
async fn read_all(config: &BrokerConfig) -> Result<(), String> {
    let error = try_start(config).await.err().expect("the port is taken").to_string();
    if error.starts_with("`listen`") { Ok(()) } else { Err(error) }
}

/// Makes all the files, each with something in it.
async fn fill(stage: &Stage) {
    let (producer, consumer) = (stage.producer(), stage.consumer(&["Good"]).await);
    producer.store("Good", 0, &["kept"]).await;
    producer.store_delayed("Good", 0, "1", "late").await;
    assert_eq!(consumer.commit("Good", "0", "1").await, 0);
    assert_eq!(consumer.first("Good", 0, 1).await.body, "late");
}

#[tokio::test]
async fn a_damaged_file_is_named_and_nothing_is_lost() {
    if skipped(&[Need::Minutes]) {
        return;
    }
    let mut random = seeded();
    let stage = Stage::start(&[]).await;
    fill(&stage).await;
    let Stage { names, broker, directory, config, .. } = stage;
    assert!(broker.shutdown().await.is_clean());
    let (_taken, listen) = signpost_testkit::listen().await;
    let blocked = BrokerConfig { listen, ..config };
    read_all(&blocked).await.expect("all is well");
    for name in FILES {
        let path = directory.path().join(name);
        let good = std::fs::read(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut refused = 0;
        for bytes in &damaged(&good, &mut random) {
            std::fs::write(&path, bytes).unwrap();
            let before = MEMORY.current_usage();
            MEMORY.reset_peak_usage();
            let read = read_all(&blocked).await;
            let took = MEMORY.peak_usage().saturating_sub(before);
            let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]);
            if let Err(error) = read {
                refused += 1;
                // A damaged identity may be refused as that of another broker, and that error does not name the file.
                assert!(error.contains(name) || name == "identity.json", "{error} of {shown}");
                let allowed = FACTOR * bytes.len() + BESIDES_BYTES;
                assert!(took <= allowed, "{name}: {took} bytes for {}: {shown}", bytes.len());
            }
        }
        assert!(refused >= MALFORMED, "{name}: only {refused} were bad");
        std::fs::write(&path, &good).unwrap();
        read_all(&blocked).await.expect("it is as it was");
    }
    let stage = Stage::start_on(names, directory, &[]).await;
    let consumer = stage.consumer(&["Good"]).await;
    assert_eq!(consumer.pull("Good", 0, 0).await.bodies(), ["kept", "late"]);
}
