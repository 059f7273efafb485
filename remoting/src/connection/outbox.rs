//! [`Outbox`]: frames that wait until the peer reads them.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::AsyncWrite;

use super::time_limits::TimeLimits;
use crate::frame::skip;

/// A larger buffer is freed once it is empty.
const KEPT_BYTES: usize = 64 * 1024;

/// The bytes that wait for the peer.
#[derive(Default)]
pub(super) struct Outbox {
    /// What the stream has not taken yet. New frames are appended here.
    pub(super) bytes: BytesMut,
    /// Whether the stream has not passed on all that it took. TLS keeps some back while the peer does not read.
    must_flush: bool,
    /// Bytes that were written to the stream since the connection was opened.
    pub(super) written_total: u64,
}

impl Outbox {
    /// Whether nothing waits for the peer.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && !self.must_flush
    }

    /// Writes as much as the stream takes. Returns whether it took anything.
    pub(super) fn write_to(
        &mut self,
        io: &mut (impl AsyncWrite + Unpin),
        time_limits: &mut TimeLimits,
        cx: &mut Context<'_>,
    ) -> std::io::Result<bool> {
        if self.is_empty() {
            return Ok(false);
        }
        let mut has_written = false;
        while !self.bytes.is_empty() {
            match Pin::new(&mut *io).poll_write(cx, &self.bytes) {
                Poll::Pending => {
                    time_limits.peer_must_read(has_written);
                    return Ok(has_written);
                }
                Poll::Ready(Ok(0)) => return Err(std::io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => {
                    let written = written?;
                    skip(&mut self.bytes, written);
                    self.written_total += written as u64;
                    has_written = true;
                }
            }
        }
        // After partial writes, `capacity` tells only what is left of the allocation.
        if self.bytes.try_reclaim(KEPT_BYTES + 1) {
            self.bytes = BytesMut::new();
        }
        self.must_flush = Pin::new(io).poll_flush(cx)?.is_pending();
        if self.must_flush {
            time_limits.peer_must_read(has_written);
        } else {
            time_limits.peer_has_read();
        }
        Ok(has_written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_buffer_is_freed_also_after_partial_writes() {
        let mut outbox = Outbox { bytes: BytesMut::zeroed(4 * KEPT_BYTES), ..Outbox::default() };
        let mut limits = TimeLimits::new(Default::default());
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for _ in 0..8 {
            let (mut stream, _peer) = tokio::io::duplex(KEPT_BYTES / 2);
            assert!(outbox.write_to(&mut stream, &mut limits, &mut cx).unwrap());
        }
        assert!(outbox.is_empty() && !outbox.bytes.try_reclaim(KEPT_BYTES));
        // This stream takes all bytes and keeps some back, as TLS does.
        let (stream, _peer) = tokio::io::duplex(1);
        outbox.bytes.extend_from_slice(b"two");
        outbox.write_to(&mut tokio::io::BufWriter::new(stream), &mut limits, &mut cx).unwrap();
        assert!(outbox.bytes.is_empty() && !outbox.is_empty(), "bytes still wait for the peer");
    }
}
