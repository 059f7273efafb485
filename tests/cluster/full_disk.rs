//! A replica whose disk is full stops, says why, and may be started again. Its exit code is not that of a replica
//! that must be replaced, which a supervisor would not restart.

use std::time::Duration;

use signpost_testkit::wait::until;
use signpost_testkit::{assert_contains, small_disk};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::support::cluster::{Cluster, Settings};

/// Room for the first start and some writes.
const KIBIBYTES: u64 = 256;
/// More writes than there is room for.
const WRITES_MAX: usize = 2_000;
/// Half of the time for which a healthy replica waits for open requests when it stops.
const STOP_MAX: Duration = Duration::from_secs(5);
/// A request that never ends.
const ENDLESS: &[u8] = b"PUT /v1/kv/ns/endless HTTP/1.1\r\nhost: test\r\n\
    content-type: application/json\r\ncontent-length: 100\r\n\r\n{";
/// The exit code of a replica that may be started again.
const FAILED: i32 = 1;

#[tokio::test]
async fn a_replica_whose_disk_was_full_comes_back_with_all_that_was_acknowledged() {
    // Openraft logs the second line if a question is waiting for its task when that fails.
    let settings =
        Settings::default().allow("File too large").allow("with_raft_state: rx recv error");
    let cluster = Cluster::prepare(settings).await;
    let full = cluster.ids()[0];
    cluster.launch_by(full, small_disk::launcher(KIBIBYTES));
    cluster.start_all().await;
    let client = cluster.client();
    let mut process = cluster.take(full);
    let mut endless = TcpStream::connect(cluster.http(full)).await.expect("it serves");
    endless.write_all(ENDLESS).await.expect("sent");
    let value = "v".repeat(4096);
    let mut acknowledged = 0;
    let mut failed_at = None;
    let ended = loop {
        if let Some(ended) = process.exit_status() {
            break ended;
        }
        if process.log().contains("the disk failed") {
            let since = *failed_at.get_or_insert_with(Instant::now);
            assert!(since.elapsed() < STOP_MAX, "it waits for what it cannot answer");
        }
        assert!(acknowledged < WRITES_MAX, "its disk never was full");
        let key = format!("key-{acknowledged}");
        // If the replica that stops is the leader, the outcome of the first try may be unknown.
        until("the two others go on", || client.put_kv("ns", &key, &value, None)).await;
        acknowledged += 1;
    };
    assert_eq!(ended.code(), Some(FAILED), "{}", process.log());
    let log = process.log();
    let last = log.lines().last().unwrap_or_default();
    assert_contains(&last, &["its disk failed: File too large", "make room", "start it again"]);

    // While the disk is still full, a new start fails with the same exit code.
    cluster.launch_by(full, small_disk::launcher(KIBIBYTES));
    let mut in_vain = cluster.take(full);
    assert_eq!(in_vain.ended().await.code(), Some(FAILED), "{}", in_vain.log());
    assert!(in_vain.log().lines().last().unwrap_or_default().contains("File too large"));

    cluster.start_replica(full).await;
    for key in 0..acknowledged {
        let found = cluster.read(full, &format!("/v1/kv/ns/key-{key}")).await;
        assert_eq!(found.status, 200, "key-{key}: {}", found.text());
    }
    cluster.kill(cluster.ids()[1]);
    until("its vote counts again", || client.put_kv("ns", "last", "v", None)).await;
}
