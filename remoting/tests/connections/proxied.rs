//! Connections through a load balancer: which client they come from, and whose PROXY headers are trusted.

use signpost_remoting::connection::CloseReason;
use signpost_remoting::{Connection, RemotingCommand, Reply};
use signpost_testkit::assert_contains;
use signpost_testkit::pipes::peer;
use signpost_testkit::requests::frames;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::net::{answering, request};

const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Answers with the address that a connection comes from.
fn with_origin(connection: &Connection, _request: RemotingCommand) -> Reply {
    assert_eq!(connection.peer(), peer());
    Reply::Now(RemotingCommand::response(0).with_body(connection.origin().to_string()))
}

/// A binary header for a connection from 10.1.1.1:40000, with `more` bytes after its addresses.
fn binary(more: usize) -> Vec<u8> {
    let length = u16::try_from(12 + more).unwrap().to_be_bytes();
    let addresses = [10, 1, 1, 1, 10, 1, 1, 2, 0x9C, 0x40, 0x26, 0x94];
    [V2_START, &[0x21, 0x11], &length, &addresses, &vec![0xEE; more]].concat()
}

#[tokio::test(start_paused = true)]
async fn a_header_is_read_over_and_believed_of_trusted_proxies_alone() {
    let text = b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 9876\r\n";
    let mapped = b"PROXY TCP6 ::ffff:10.1.1.1 ::ffff:10.1.1.2 40000 9876\r\n";
    let local = [V2_START, &[0x20, 0, 0, 0]].concat();
    for trusts in [false, true] {
        let mut handler = answering(with_origin);
        handler.proxy = trusts.then(|| peer().ip());
        let server = handler.start();
        for (header, names_one) in [
            (&b""[..], false),
            (text, true),
            (mapped, true),
            (b"PROXY UNKNOWN\r\n", false),
            (&binary(0), true),
            (&binary(60_000), true),
            (&local, false),
        ] {
            let origin = if trusts && names_one { "10.1.1.1:40000" } else { "192.0.2.1:4711" };
            let frame = [header, &frames(&[request(105, 1)])[..]].concat();
            // In one piece, and in many.
            for piece in [frame.len(), 7] {
                let mut raw = server.connect();
                for bytes in frame.chunks(piece) {
                    raw.write(bytes).await;
                    tokio::task::yield_now().await;
                }
                assert_eq!(raw.receive().await.unwrap().body, origin);
                assert_eq!(raw.ask(request(105, 2)).await.body, origin);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_header_and_one_that_does_not_end_cost_the_connection() {
    let server = answering(with_origin).start();
    for (bytes, expected) in [
        (&b"PROXY TCP4 nobody\r\n"[..], "a PROXY header that is not"),
        (b"PROXY TCP4 10.1.1.1 ", "did not end a frame"),
        (b"PR", "did not end a frame"),
        (&binary(500)[..400], "did not end a frame"),
        (b"", "idle"),
    ] {
        let mut raw = server.connect();
        raw.write(bytes).await;
        let begun = Instant::now();
        assert_eq!(raw.stream().read(&mut [0; 9]).await.unwrap(), 0);
        assert!(begun.elapsed() <= 120 * SECOND, "{:?}", begun.elapsed());
        assert_contains(&server.take_reasons().pop().expect("it was told"), &[expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_a_header() {
    let mut server = answering(with_origin).start();
    let mut raw = server.connect();
    raw.write(b"PROXY ").await;
    sleep(SECOND).await;
    server.shut_down().await;
    assert_eq!(server.take_reasons(), [CloseReason::Drained]);
}
