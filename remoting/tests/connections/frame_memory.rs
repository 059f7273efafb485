//! The memory that the incomplete frames of all connections share. Its limit is 32 of the largest frames.

use std::time::Duration;

use bytes::BytesMut;
use signpost_remoting::connection::CloseReason;
use signpost_testkit::requests::frames;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::SECOND;
use crate::net::{Net, Running, answering, echo, request};

/// A frame with a body of this size, and a server that accepts no larger one.
fn largest_frame_and_server(body_bytes: usize) -> (BytesMut, Running<Net>) {
    let frame = frames([&request(15, 1).with_body(vec![7; body_bytes])]);
    let server = answering(echo).start_with(|of| of.connection.frame.max_frame_bytes = frame.len());
    (frame, server)
}

/// Each stalled peer sends all but the last byte of a frame.
#[tokio::test(start_paused = true)]
async fn incomplete_frames_share_a_limit_and_stalled_ones_give_way() {
    let (frame, server) = largest_frame_and_server(300_000);
    let (most, last) = frame.split_at(frame.len() - 1);
    let mut stalled = Vec::new();
    for _ in 0..34 {
        let mut peer = server.at.connect();
        // The last two are closed while they write.
        let _ = peer.write_all(most).await;
        stalled.push(peer);
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(server.take_reasons(), [CloseReason::Requested, CloseReason::Requested]);
    assert_eq!(server.connect().ask(request(15, 2)).await.opaque, 2, "small ones need no share");

    sleep(5 * SECOND).await;
    // These stay open, and must give their shares back.
    let mut prompt = Vec::from_iter((0..40).map(|_| server.connect()));
    for peer in &mut prompt {
        assert_eq!(peer.ask(request(15, 3).with_body(vec![7; 290_000])).await.opaque, 3);
    }
    assert!(stalled[0].write_all(last).await.is_err(), "the oldest has given way");
    for peer in &mut stalled[1..32] {
        peer.write_all(last).await.unwrap();
        peer.read_u8().await.expect("it is answered");
    }
}

/// Forty frames arrive side by side in ten seconds, and the limit has room for 32.
#[tokio::test(start_paused = true)]
async fn frames_that_keep_arriving_do_not_give_way_to_newer_ones() {
    let (frame, server) = largest_frame_and_server(1_000_000);
    let mut peers = Vec::from_iter((0..40).map(|_| server.at.connect()));
    for part in frame.chunks(frame.len() / 10 + 1) {
        for peer in &mut peers {
            let _ = peer.write_all(part).await;
            sleep(SECOND / 40).await;
        }
    }
    assert!(peers[39].read_u8().await.is_err(), "the newest has given way");
    peers[0].read_u8().await.expect("the oldest is answered");
}
