//! What a handler learns of a connection's end: who ended it, and what was owed then.

use signpost_remoting::connection::{CloseReason, Ended};
use signpost_remoting::{Connection, RemotingCommand, Reply, ServerLimits};
use signpost_tls::PortSecurity;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::SECOND;
use crate::net::{answering, frames, oneway, request};

/// Answers code 0 at once, 1 with an error, 2 never, 3 by closing the connection.
fn by_code(connection: &Connection, request: RemotingCommand) -> Reply {
    match request.code {
        0 | 1 => Reply::Now(RemotingCommand::response(request.code)),
        2 => Reply::Later(Box::pin(std::future::pending())),
        _ => {
            connection.close();
            Reply::Nothing
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_closes_cleanly_unless_it_waits_for_an_answer_or_has_just_got_an_error() {
    let server = answering(by_code).start();
    // `held` is never answered. The requests with the codes of `asked` are.
    for (held, asked, unanswered, is_clean) in [
        (None, &[][..], 0, true),
        (None, &[0], 0, true),
        (Some(request(2, 1)), &[0], 1, false),
        (Some(oneway(2, 1)), &[0], 0, true),
        (None, &[1], 0, false),
        (None, &[1, 0], 0, true),
    ] {
        let mut raw = server.connect();
        if let Some(held) = &held {
            raw.send(held).await;
        }
        for code in asked {
            raw.ask(&request(*code, 2)).await;
        }
        drop(raw);
        let ended = server.next_end().await;
        let (reason, last_answer_code) = (CloseReason::ByPeer, asked.last().copied());
        assert_eq!(ended, Ended { reason, unanswered, last_answer_code, draining: false });
        assert_eq!(ended.is_clean_close_by_peer(), is_clean, "{ended:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_were_not_begun_count_too() {
    let mut limits = ServerLimits::default();
    limits.connection.max_in_flight = 1;
    let mut server = answering(by_code).start_within(limits);
    let mut raw = server.connect();
    // In one write: while the first is being answered, the second is held.
    raw.stream.write_all(&frames(&[oneway(2, 1), request(0, 2)])).await.unwrap();
    sleep(SECOND).await;
    drop(raw);
    server.shut_down().await;
    let ended = server.next_end().await;
    assert!(!ended.is_clean_close_by_peer(), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn what_we_close_is_not_closed_by_the_peer() {
    let server = answering(by_code).start();
    let mut raw = server.connect();
    raw.send(&request(3, 1)).await;
    assert_eq!(raw.receive().await, None);
    assert!(!server.next_end().await.is_clean_close_by_peer());

    let mut waiting = server.connect();
    waiting.send(&request(2, 1)).await;
    sleep(SECOND).await;
    server.stop.cancel();
    sleep(SECOND).await;
    drop(waiting);
    let ended = server.next_end().await;
    assert!(!ended.is_clean_close_by_peer(), "{ended:?}");
}

#[tokio::test]
async fn over_tcp_a_fin_and_a_reset_are_told_apart_and_both_are_clean() {
    let mut server = answering(by_code).start_on_tcp(PortSecurity::Plain).await;
    for (resets, expected) in [(false, CloseReason::ByPeer), (true, CloseReason::ResetByPeer)] {
        let mut stream = tokio::net::TcpStream::connect(&server.at).await.unwrap();
        stream.write_all(&frames(&[request(0, 7)])).await.unwrap();
        stream.readable().await.unwrap();
        // A connection that is closed with unread bytes is reset.
        if !resets {
            assert!(stream.read_buf(&mut Vec::with_capacity(4096)).await.unwrap() > 8);
        }
        drop(stream);
        let ended = server.next_end().await;
        assert_eq!(ended.reason, expected);
        assert!(ended.is_clean_close_by_peer());
    }
    server.shut_down().await;
}
