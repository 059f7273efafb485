//! What a handler learns of a connection's end: who ended it, and what was owed then.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use signpost_remoting::connection::{CloseReason, Ended};
use signpost_remoting::{Connection, Handler, RemotingCommand, Reply, ServerLimits};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::net::{Running, frames, oneway, request, start, start_on_tcp};

/// Answers code 0 at once, 1 with an error, 2 never, 3 by closing the connection.
#[derive(Clone, Default)]
struct Watching(Arc<Mutex<Vec<Ended>>>);

impl Handler for Watching {
    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        match request.code {
            0 | 1 => Reply::Now(RemotingCommand::response(request.code)),
            2 => Reply::Later(Box::pin(std::future::pending())),
            _ => {
                connection.close();
                Reply::Nothing
            }
        }
    }

    fn ended(&self, _connection: &Connection, ended: &Ended) {
        self.0.lock().unwrap().push(ended.clone());
    }
}

impl Watching {
    async fn next(&self) -> Ended {
        for _ in 0..1_000 {
            if let Some(ended) = self.0.lock().unwrap().pop() {
                return ended;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("no connection ended");
    }
}

fn watched(limits: ServerLimits) -> (Running, Watching) {
    let watching = Watching::default();
    (start(watching.clone(), limits), watching)
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_waits_for_no_answer_closes_cleanly() {
    let (server, watching) = watched(ServerLimits::default());
    drop(server.net.connect().unwrap());
    assert!(watching.next().await.is_clean_close_by_peer(), "it never asked for anything");
    let mut raw = server.connect();
    raw.ask(&request(0, 1)).await;
    drop(raw);
    let ended = watching.next().await;
    assert_eq!((&ended.reason, ended.last_answer_code), (&CloseReason::ByPeer, Some(0)));
    assert!(ended.is_clean_close_by_peer());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_waits_for_an_answer_does_not() {
    let (server, watching) = watched(ServerLimits::default());
    let mut raw = server.connect();
    raw.send(&request(2, 1)).await;
    raw.ask(&request(0, 2)).await;
    drop(raw);
    let ended = watching.next().await;
    assert_eq!((ended.unanswered, ended.is_clean_close_by_peer()), (1, false));

    // A request that nobody waits for is not owed an answer.
    let mut raw = server.connect();
    raw.send(&oneway(2, 1)).await;
    raw.ask(&request(0, 2)).await;
    drop(raw);
    assert!(watching.next().await.is_clean_close_by_peer());
}

#[tokio::test(start_paused = true)]
async fn requests_that_were_not_begun_count_too() {
    let mut limits = ServerLimits::default();
    limits.connection.max_in_flight = 1;
    let (server, watching) = watched(limits);
    let mut raw = server.connect();
    // In one write: while the first is being answered, the second is held.
    raw.stream.write_all(&frames(&[oneway(2, 1), request(0, 2)])).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    drop(raw);
    server.shut_down().await;
    let ended = watching.next().await;
    assert!(!ended.is_clean_close_by_peer(), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_leaves_after_an_error_does_not() {
    let (server, watching) = watched(ServerLimits::default());
    let mut raw = server.connect();
    raw.ask(&request(1, 1)).await;
    drop(raw);
    assert!(!watching.next().await.is_clean_close_by_peer());
    // Answered well after that, it does.
    let mut raw = server.connect();
    for code in [1, 0] {
        raw.ask(&request(code, 1)).await;
    }
    drop(raw);
    assert!(watching.next().await.is_clean_close_by_peer());
}

#[tokio::test(start_paused = true)]
async fn what_we_close_is_not_closed_by_the_peer() {
    let (server, watching) = watched(ServerLimits::default());
    let mut raw = server.connect();
    raw.send(&request(3, 1)).await;
    assert_eq!(raw.receive().await, None);
    assert!(!watching.next().await.is_clean_close_by_peer());

    let mut waiting = server.connect();
    waiting.send(&request(2, 1)).await;
    sleep(Duration::from_secs(1)).await;
    server.stop.cancel();
    sleep(Duration::from_secs(1)).await;
    drop(waiting);
    let ended = watching.next().await;
    assert!(!ended.is_clean_close_by_peer(), "{ended:?}");
}

#[tokio::test]
async fn over_tcp_a_fin_and_a_reset_are_told_apart_and_both_are_clean() {
    let watching = Watching::default();
    let (address, stop, done) = start_on_tcp(watching.clone()).await;
    for (resets, expected) in [(false, CloseReason::ByPeer), (true, CloseReason::ResetByPeer)] {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(&frames(&[request(0, 7)])).await.unwrap();
        stream.readable().await.unwrap();
        // A connection that is closed with unread bytes is reset.
        if !resets {
            assert!(stream.read_buf(&mut Vec::with_capacity(4096)).await.unwrap() > 8);
        }
        drop(stream);
        let ended = watching.next().await;
        assert_eq!(ended.reason, expected);
        assert!(ended.is_clean_close_by_peer());
    }
    stop.cancel();
    done.await.unwrap();
}
