//! The server: order of answers, bounds, time limits, shutdown, and what a handler learns of a connection's end.

use std::time::Duration;

use futures_util::StreamExt as _;
use signpost_remoting::connection::{CloseReason, Ended};
use signpost_remoting::{
    Connection, FrameCodec, HeaderKind, OtherProtocol, RemotingCommand, Reply, response,
};
use signpost_testkit::assert_contains;
use signpost_testkit::pipes::Wire;
use signpost_testkit::requests::{frames, oneway};
use signpost_tls::PortSecurity;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::FramedRead;

use crate::SECOND;
use crate::net::{after_code_ms, answering, echo, request};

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

/// Answers at once with 10,000 bytes.
fn large(_connection: &Connection, _request: RemotingCommand) -> Reply {
    Reply::Now(RemotingCommand::response(0).with_body(vec![7; 10_000]))
}

#[tokio::test(start_paused = true)]
async fn answers_overtake_each_other_and_mirror_their_requests() {
    let server = answering(after_code_ms).start();
    let mut raw = server.connect();
    raw.send(RemotingCommand { header: HeaderKind::Binary, ..request(300, -7) }).await;
    raw.send(request(100, 8)).await;
    let (first, second) = (raw.receive().await.unwrap(), raw.receive().await.unwrap());
    assert_eq!((first.opaque, first.header), (8, HeaderKind::Json));
    assert_eq!((second.opaque, second.header), (-7, HeaderKind::Binary));
    assert!(first.is_response() && second.is_response());
}

#[tokio::test(start_paused = true)]
async fn one_way_requests_get_no_answer_and_others_always_do() {
    let server = answering(echo).start();
    let mut raw = server.connect();
    raw.send(oneway(request(15, 1))).await;
    assert_eq!(raw.ask(request(15, 2)).await.opaque, 2);
    raw.receives_nothing_for(SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn no_more_requests_are_begun_than_may_be_in_flight() {
    let server = answering(after_code_ms).start_with(|limits| limits.connection.max_in_flight = 2);
    let mut raw = server.connect();
    for opaque in 0..5 {
        raw.send(request(1000, opaque)).await;
    }
    sleep(Duration::from_millis(500)).await;
    assert_eq!(server.begun(), 2);
    for _ in 0..5 {
        raw.receive().await.unwrap();
    }
    assert_eq!(server.begun(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_when_nothing_moves_for_the_idle_time() {
    let server = answering(echo).start();
    let mut raw = server.connect();
    sleep(100 * SECOND).await;
    raw.ask(request(34, 1)).await;
    let moved = Instant::now();
    assert_eq!(raw.receive().await, None);
    let idle = moved.elapsed();
    assert!(idle >= 120 * SECOND && idle <= 136 * SECOND, "{idle:?}");
    assert_eq!(server.take_reasons(), [CloseReason::Idle(120 * SECOND)]);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_read_is_not_read_from_and_then_cut_off() {
    let stall = 15 * SECOND;
    let server = answering(large).start_with(|limits| {
        (limits.connection.max_unsent_bytes, limits.connection.idle) = (25_000, 3_600 * SECOND);
    });
    let mut raw = server.connect();
    let began = Instant::now();
    let frame = frames(&[request(11, 1)]);
    let flood = async { while raw.stream().write_all(&frame).await.is_ok() {} };
    timeout(60 * SECOND, flood).await.expect("the connection was cut");
    assert_eq!(server.take_reasons(), [CloseReason::SlowReader(stall)]);
    let took = began.elapsed();
    assert!(took >= stall && took < stall + SECOND, "{took:?}");
    assert_eq!(server.begun(), 3, "answers of 25,000 bytes may wait, one beyond");
}

#[tokio::test(start_paused = true)]
async fn a_client_reads_large_answers_while_its_large_requests_wait() {
    let server = answering(echo).start();
    let (client, large) = (server.at.client(), request(11, 0).with_body(vec![7; 2 << 20]));
    let calls = (0..4).map(|_| client.invoke("a:1", large.clone(), SECOND));
    futures_util::future::try_join_all(calls).await.expect("neither side waits for the other");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_end_its_frame_is_cut_off() {
    let server = answering(echo).start_with(|limits| limits.connection.idle = 3_600 * SECOND);
    let mut raw = server.connect();
    let bytes = frames(&[request(11, 1)]);
    // The time limit starts again with each frame, so slow frames that follow each other do not exceed it.
    for _ in 0..3 {
        raw.write(&bytes[..5]).await;
        sleep(40 * SECOND).await;
        raw.write(&bytes[5..]).await;
    }
    assert!(server.take_reasons().is_empty());
    let began = Instant::now();
    for byte in &bytes[..bytes.len() - 1] {
        if raw.stream().write_all(&[*byte]).await.is_err() {
            break;
        }
        sleep(2 * SECOND).await;
    }
    assert_eq!(server.take_reasons(), [CloseReason::SlowWriter(60 * SECOND)]);
    assert!(began.elapsed() < 65 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_reads_slowly_but_steadily_gets_everything() {
    let server = answering(large).start();
    let mut raw = server.connect();
    raw.send(request(11, 1)).await;
    let mut read = 0;
    while read < 10_000 {
        sleep(10 * SECOND).await;
        let bytes = raw.stream().read(&mut [0; 500]).await.unwrap();
        assert_ne!(bytes, 0, "cut off after {read} bytes");
        read += bytes;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_answers_what_was_begun_and_begins_nothing() {
    let mut server = answering(after_code_ms).start();
    let mut raw = server.connect();
    let mut resting = server.connect();
    raw.send(request(2000, 1)).await;
    sleep(SECOND).await;
    server.stop.cancel();
    sleep(Duration::from_millis(100)).await;
    raw.send(request(1, 2)).await;
    assert_eq!(resting.receive().await, None, "a connection at rest closes at once");
    assert_eq!(raw.receive().await.unwrap().opaque, 1);
    assert_eq!(raw.receive().await, None);
    // The server still reads. Closing with unread bytes would reset the connection, and could lose the answer.
    raw.send(request(1, 3)).await;
    server.shut_down().await;
    assert_eq!(server.take_reasons(), [CloseReason::Drained, CloseReason::Drained]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_even_when_an_answer_does_not_come() {
    let mut server = answering(by_code).start_with(|limits| limits.drain = 3 * SECOND);
    let mut raw = server.connect();
    raw.send(request(2, 1)).await;
    sleep(SECOND).await;
    let began = Instant::now();
    server.shut_down().await;
    assert_eq!(began.elapsed().as_secs(), 3);
    assert_eq!(server.take_reasons(), [CloseReason::Requested]);
}

#[tokio::test(start_paused = true)]
async fn connections_beyond_the_bound_wait_for_a_place() {
    let server = answering(echo).start_with(|limits| limits.max_connections = 1);
    let mut first = server.connect();
    first.ask(request(105, 1)).await;
    let mut second = server.connect();
    second.send(request(105, 2)).await;
    second.receives_nothing_for(SECOND).await;
    drop(first);
    assert_eq!(second.receive().await.unwrap().opaque, 2);
}

#[tokio::test(start_paused = true)]
async fn when_all_places_are_taken_the_most_silent_connections_make_room() {
    let server = answering(|connection, request| {
        if request.code == 103 {
            connection.keep();
        }
        echo(connection, request)
    })
    .start_with(|limits| (limits.max_connections, limits.silence) = (4, Some(2 * SECOND)));
    let ask = async |raw: &mut Wire, code| {
        timeout(3 * SECOND, raw.ask(request(code, 7))).await.expect("it is served")
    };
    let mut kept = server.connect();
    ask(&mut kept, 103).await;
    let mut busy = server.connect();
    let (silent, mut new) = ([server.connect(), server.connect()], Vec::new());
    for _ in 0..10 {
        ask(&mut busy, 105).await;
        sleep(SECOND).await;
    }
    assert!(server.take_reasons().is_empty(), "nobody needs a place");
    for mut silent in silent {
        // `busy` is older and is silent now too, but for less long.
        sleep(3 * SECOND).await;
        new.push(server.connect());
        ask(new.last_mut().unwrap(), 105).await;
        assert_eq!(server.take_reasons(), [CloseReason::Drained]);
        assert_eq!(timeout(SECOND, silent.receive()).await, Ok(None));
    }
    ask(&mut busy, 105).await;
    // Silence counts from a connection's last request, so this one does not wait.
    let (mut prompt, begun) = (server.connect(), Instant::now());
    ask(&mut prompt, 105).await;
    assert_eq!((begun.elapsed(), new[0].receive().await), (Duration::ZERO, None));
    // The next connection waits until another has been silent for `silence`.
    let mut next = server.connect();
    let (begun, mut answered) = (Instant::now(), None);
    next.send(request(105, 7)).await;
    while answered.is_none() {
        ask(&mut busy, 105).await;
        answered = timeout(SECOND, next.receive()).await.ok();
    }
    assert!(answered.flatten().is_some());
    assert!((2 * SECOND..4 * SECOND).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    assert_eq!(new[1].receive().await, None);
    ask(&mut kept, 105).await;
    ask(&mut busy, 105).await;
}

#[tokio::test(start_paused = true)]
async fn what_is_no_frame_closes_the_connection_after_earlier_answers() {
    let server = answering(echo).start();
    for (bytes, expected) in [
        (&[0x7F; 8][..], "over the limit"),
        (&[0, 0, 0, 6, 0, 0, 0, 2, b'{', b'!'], "cannot be read"),
    ] {
        let mut raw = server.connect();
        raw.send(request(105, 1)).await;
        raw.write(bytes).await;
        assert_eq!(raw.receive().await.unwrap().opaque, 1);
        assert_eq!(raw.receive().await, None);
        assert_contains(&server.take_reasons().pop().unwrap(), &[expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn peers_of_other_protocols_are_told_so_in_their_own() {
    let server = answering(echo).start();
    let hello = [&[0x16, 0x03, 0x01, 0x07, 0x00, 0x01][..], &[0xAA; 1786]].concat();
    let cookies = format!("GET /v1/topics HTTP/1.1\r\ncookie: {}\r\n\r\n", "c".repeat(20_000));
    for (bytes, expected, protocol) in [
        (&hello[..], &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x28][..], OtherProtocol::Tls),
        (cookies.as_bytes(), b"HTTP/1.1 400 Bad Request\r\n", OtherProtocol::Http),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"HTTP/1.1 400 Bad Request\r\n", OtherProtocol::Http),
    ] {
        let mut stream = server.at.connect();
        // The server reads all of this, so that no reset overtakes its answer.
        stream.write_all(bytes).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        assert!(answer.starts_with(expected), "{}", answer.escape_ascii());
        if protocol == OtherProtocol::Http {
            let answer = String::from_utf8(answer).unwrap();
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
            assert!(body.contains("remoting protocol"), "{body}");
        }
        drop(stream);
        sleep(SECOND).await;
        assert_eq!(server.take_reasons().pop(), Some(CloseReason::OtherProtocol(protocol)));
    }
    // The server does not wait for a peer that keeps its side open.
    let mut raw = server.at.connect();
    raw.write_all(b"GET ").await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(server.take_reasons().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_answer_over_the_limit_becomes_an_error() {
    let server =
        answering(large).start_with(|limits| limits.connection.frame.max_frame_bytes = 1000);
    let answer = server.connect().ask(request(11, 9)).await;
    assert_eq!((answer.code, answer.opaque), (response::SYSTEM_ERROR, 9));
    assert!(answer.remark.unwrap().contains("over the limit"));
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_panics_costs_its_connection_only() {
    let server = answering(|connection, request| match request.code {
        666 => panic!("on purpose"),
        _ => echo(connection, request),
    })
    .start_with(|limits| limits.max_connections = 2);
    let mut good = server.connect();
    for _ in 0..3 {
        let mut bad = server.connect();
        bad.send(request(666, 1)).await;
        assert_eq!(bad.receive().await, None);
    }
    assert_eq!(good.ask(request(105, 2)).await.opaque, 2);
    assert_eq!(server.take_reasons(), vec![CloseReason::Panicked; 3]);
}

#[tokio::test]
async fn over_tcp_many_requests_in_one_write_are_all_answered() {
    let mut server = answering(echo).start_on_tcp(PortSecurity::Plain).await;
    let mut stream = tokio::net::TcpStream::connect(&server.at).await.unwrap();
    let requests = (0..5000).map(|opaque| request(105, opaque).with_body(vec![opaque as u8; 300]));
    let bytes = frames(&requests.collect::<Vec<_>>());
    let (mut reader, mut writer) = stream.split();
    let read = async {
        let mut answers = FramedRead::new(&mut reader, FrameCodec::default());
        for opaque in 0..5000 {
            let answer = answers.next().await.unwrap().unwrap();
            assert_eq!((answer.opaque, answer.body.len()), (opaque, 300));
        }
    };
    let (wrote, ()) = tokio::join!(writer.write_all(&bytes), read);
    wrote.unwrap();
    timeout(10 * SECOND, server.shut_down()).await.unwrap();
    let error = tokio::net::TcpStream::connect(&server.at).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[tokio::test(start_paused = true)]
async fn a_peer_closes_cleanly_unless_it_waits_for_an_answer_or_has_just_got_an_error() {
    let server = answering(by_code).start();
    // `held` is never answered. The requests with the codes of `asked` are.
    for (held, asked, unanswered, is_clean) in [
        (None, &[][..], 0, true),
        (None, &[0], 0, true),
        (Some(request(2, 1)), &[0], 1, false),
        (Some(oneway(request(2, 1))), &[0], 0, true),
        (None, &[1], 0, false),
        (None, &[1, 0], 0, true),
    ] {
        let mut raw = server.connect();
        if let Some(held) = &held {
            raw.send(held.clone()).await;
        }
        for code in asked {
            raw.ask(request(*code, 2)).await;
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
    let mut server = answering(by_code).start_with(|limits| limits.connection.max_in_flight = 1);
    let mut raw = server.connect();
    // In one write: while the first is being answered, the others are held. Only one of them needs an answer.
    let mut held = [oneway(request(2, 1)), request(0, 2), oneway(request(0, 3)), request(0, 4)];
    held[3].mark_response_to(4, HeaderKind::Json);
    raw.write(&frames(&held)).await;
    sleep(SECOND).await;
    drop(raw);
    server.shut_down().await;
    assert_eq!(server.next_end().await.unanswered, 1);
}

#[tokio::test(start_paused = true)]
async fn what_we_close_is_not_closed_by_the_peer() {
    let server = answering(by_code).start();
    let mut raw = server.connect();
    raw.send(request(3, 1)).await;
    assert_eq!(raw.receive().await, None);
    assert!(!server.next_end().await.is_clean_close_by_peer());

    let mut waiting = server.connect();
    waiting.send(request(2, 1)).await;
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
