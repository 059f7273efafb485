//! kill -9 of a real broker process, fifty times, while senders have it busy: what was acknowledged
//! is there and whole, and queues and index are what a rebuild from the log gives.
#![allow(clippy::print_stdout)]

mod support;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use signpost_broker::store::{Store, StoreOptions, read_all};
use signpost_broker::{Broker, log_id};
use signpost_local::process::Process;
use signpost_remoting::send::SendResponse;
use signpost_remoting::{Client, ClientOptions};
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::requests::send;
use signpost_testkit::wait::until_true;
use support::{config, header, know};
use tokio::task::JoinSet;

const DIR: &str = "SIGNPOST_KILLS_DIR";
const READY: &str = "the address is written";
const KILLS: u64 = 50;
const SENDERS: u64 = 8;

/// The process that is killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "no test of its own: the entry point of the process that the test below starts"]
async fn child() {
    let dir = std::env::var_os(DIR).expect("the parent says where");
    let dir = Path::new(&dir);
    know(&dir.join("data"), &["T0", "T1"]);
    // No name cluster listens there, and the broker serves anyway. Checkpoints are so frequent that kills interrupt them.
    let config = config("http://127.0.0.1:9", &dir.join("data"), &["--checkpoint-interval=20ms"]);
    let mut broker = Broker::start(config).await.expect("it starts");
    std::fs::write(dir.join("addr"), broker.addr().to_string()).expect("written");
    println!("{READY}");
    println!("{}", broker.ended().await);
}

/// Returns the process, which is killed when it is dropped, and its address.
async fn spawn(dir: &Path, number: u64) -> (Process, String) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "child", "--nocapture"]).env(DIR, dir);
    let mut child = Process::start("broker", command, &dir.join(format!("{number}.log"))).unwrap();
    child.until_logged(READY, Duration::from_secs(60)).await.unwrap();
    (child, std::fs::read_to_string(dir.join("addr")).unwrap())
}

/// Body → queue and offset of what was acknowledged.
type Acknowledged = BTreeMap<String, (i32, i64)>;

async fn sender(addr: String, name: String, count: Arc<AtomicU64>) -> Acknowledged {
    let client = Client::new(ClientOptions::default());
    let mut acknowledged = Acknowledged::new();
    for turn in 0_u64.. {
        let queue = (turn % 4) as i32;
        let body = format!("{name} {turn} {}", "x".repeat((turn as usize * 97) % 1500));
        let topic = format!("T{}", turn % 2);
        let asked = send(&header(&topic, queue), body.clone());
        // An error means that the broker has been killed.
        let Ok(answer) = client.invoke(&addr, asked, Duration::from_secs(20)).await else { break };
        if answer.code == 0 {
            let sent = SendResponse::from_ext(&answer.ext).unwrap();
            acknowledged.insert(body, (sent.queue_id, sent.queue_offset));
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
    acknowledged
}

/// Panics if anything is wrong with the data on the disk.
fn judge(data: &Path, acknowledged: &Acknowledged) {
    let log_id = log_id(data).unwrap();
    let options = StoreOptions { segment_bytes: 128 * 1024, ..StoreOptions::of(log_id) };
    let (store, recovery) = Store::open(data, options).unwrap();
    assert!(!recovery.rebuilt, "the checkpoint does not fit");
    let found = store.reader().contents().unwrap();
    let bare = tempfile::tempdir().unwrap();
    let copied = Command::new("cp").arg("-a").arg(data.join("commitlog")).arg(bare.path()).status();
    assert!(copied.unwrap().success());
    let (rebuilt, how) = Store::open(bare.path(), options).unwrap();
    assert!(how.rebuilt);
    assert!(rebuilt.reader().contents().unwrap() == found, "not what a rebuild gives");
    rebuilt.close();
    store.close();

    // The decoder checks each body against its checksum, and the commit marks cover all other bytes.
    let stored = read_all(data, log_id).unwrap();
    let (mut next_offsets, mut places) = (BTreeMap::new(), BTreeMap::new());
    for message in &stored {
        let next = next_offsets.entry((&message.topic, message.queue_id)).or_insert(0);
        assert_eq!(message.queue_offset, *next, "offsets go on after a kill, without gaps");
        *next += 1;
        places.insert(&message.body[..], (message.queue_id, message.queue_offset));
    }
    for (body, placed) in acknowledged {
        assert_eq!(places.get(body.as_bytes()), Some(placed), "acknowledged and lost: {body:.40}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_kills_lose_nothing_and_leave_queues_as_a_rebuild_gives_them() {
    if skipped(&[Need::Minutes]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut acknowledged = Acknowledged::new();
    for kill in 0..KILLS {
        let (child, addr) = spawn(dir.path(), kill).await;
        let count = Arc::new(AtomicU64::new(0));
        let start = |n| sender(addr.clone(), format!("{kill}/{n}"), count.clone());
        let senders: JoinSet<_> = (0..SENDERS).map(start).collect();
        // Each kill comes at another point of the load.
        let goal = 5 + kill * 37 % 90;
        until_true("enough are acknowledged", || count.load(Ordering::Relaxed) >= goal).await;
        drop(child);
        acknowledged.extend(senders.join_all().await.into_iter().flatten());
        // After every other kill the store is not opened here, so that the next broker does the recovery.
        if kill % 2 == 1 {
            judge(&data, &acknowledged);
        }
    }
    println!("{KILLS} kills, {} messages acknowledged, all there", acknowledged.len());
}
