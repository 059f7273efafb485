//! A leader that was deposed while it was paused acknowledges no heartbeat, not even those that waited
//! in its sockets and that it reads before it learns of its successor (claim 7). The successor has expired the
//! broker meanwhile.
//!
//! The heartbeats race the successor's messages. So that they can win, they use connections that
//! the leader has served before, and half of them are sent before any election begins.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_testkit::wait::PATIENCE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::brokers::{path, register};
use crate::support::cluster::{Cluster, Settings};

const TTL: Duration = Duration::from_millis(800);
const ROUNDS: u64 = 3;
/// How many heartbeats wait in the sockets of each paused leader.
const HEARTBEATS: usize = 32;

#[tokio::test]
async fn a_leader_that_was_deposed_unawares_acknowledges_no_heartbeat() {
    let cluster = Cluster::start(Settings::ttl(TTL)).await;
    for round in 1..=ROUNDS {
        let (leader, _) = cluster.leader().await;
        let name = format!("broker-{round}");
        let registered = register(&cluster.admin(leader), &name, &[&name], (1, 1)).await;
        let epoch = registered.expect("registered").epoch;
        let connections = (0..HEARTBEATS).map(|_| served_before(cluster.http(leader)));
        let mut connections = join_all(connections).await;
        let (early, late) = connections.split_at_mut(HEARTBEATS / 2);

        cluster.pause(leader).await;
        join_all(early.iter_mut().map(|stream| send(stream, &name, epoch))).await;
        let (successor, _) = cluster.leader().await;
        // Its successor has expired the broker.
        cluster.answers(successor, &format!("/v1/routes/{name}"), 404).await;
        join_all(late.iter_mut().map(|stream| send(stream, &name, epoch))).await;

        cluster.resume(leader);
        let answers = join_all(connections.into_iter().map(answer_on)).await;
        let statuses = answers.iter().filter_map(|answer| answer.strip_prefix("HTTP/1.1 "));
        let renewed = statuses.clone().find(|status| status.starts_with("200"));
        assert_eq!(renewed, None, "{name} was expired and renewed");
        assert!(statuses.count() > 0, "the deposed leader has answered nobody: {answers:?}");
    }
}

/// A connection that the replica has accepted: it has answered a first request on it.
async fn served_before(replica: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(replica).await.expect("it listens");
    let request = format!("GET /livez HTTP/1.1\r\nhost: {replica}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    // The answer comes in one piece, and its content does not matter.
    let mut answer = Vec::with_capacity(16 << 10);
    let read = timeout(PATIENCE, stream.read_buf(&mut answer)).await;
    assert!(read.expect("answered in time").expect("an answer") > 0, "closed");
    stream
}

/// Writes a heartbeat, and does not wait for the answer: the replica is paused.
async fn send(stream: &mut TcpStream, name: &str, epoch: u64) {
    let body = format!("{{\"incarnation\":1,\"epoch\":{epoch}}}");
    let request = format!(
        "POST {}/heartbeat HTTP/1.1\r\nhost: replica\r\ncontent-type: application/json\r\n\
         content-length: {}\r\nconnection: close\r\n\r\n{body}",
        path(name),
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("there is room for so little");
}

async fn answer_on(mut stream: TcpStream) -> String {
    let mut answer = Vec::new();
    let read = timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    read.expect("answered in time").expect("an answer, and the end of the connection");
    String::from_utf8_lossy(&answer).into_owned()
}
