//! The stream between hyper and a peer. It closes connections whose peer has stopped reading, and explains errors of
//! requests that hyper cannot parse.
//!
//! hyper does not limit how long an answer may wait to be read. So a peer that never reads would keep its connection
//! for ever.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use signpost_api::headers::PROBLEM_JSON;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use tokio_io_timeout::TimeoutWriter;

use super::problem::HttpError;

/// After an error, bytes that the peer still sends are read and ignored for this long. If a connection is closed with unread
/// bytes, it is reset, and the answer may be lost.
const LINGER: Duration = Duration::from_secs(1);
/// How long an answer may wait while the peer reads nothing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a stream and the server of its requests tell each other.
#[derive(Default)]
pub(super) struct Traffic {
    /// Counts the writes that have sent bytes.
    pub(super) writes: AtomicU64,
    /// The last request had a body and was refused, so the peer may still be sending.
    pub(super) is_upload_refused: AtomicBool,
}

/// A stream whose writes fail with [`io::ErrorKind::TimedOut`] when they have made no progress for [`WRITE_TIMEOUT`].
pub(super) struct PeerStream<Io> {
    io: Pin<Box<TimeoutWriter<Io>>>,
    traffic: Arc<Traffic>,
    /// The rest of the answer that replaces hyper's.
    explanation: Option<Bytes>,
    lingering: Option<Pin<Box<Sleep>>>,
}

impl<Io: AsyncWrite> PeerStream<Io> {
    pub(super) fn new(io: Io, traffic: Arc<Traffic>) -> Self {
        let mut io = TimeoutWriter::new(io);
        io.set_timeout(Some(WRITE_TIMEOUT));
        Self { io: Box::pin(io), traffic, explanation: None, lingering: None }
    }

    fn write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let written = ready!(match slices {
            [only] => self.io.as_mut().poll_write(cx, only),
            _ => self.io.as_mut().poll_write_vectored(cx, slices),
        })?;
        self.traffic.writes.fetch_add(1, Ordering::Relaxed);
        Poll::Ready(Ok(written))
    }
}

impl<Io: AsyncRead> AsyncRead for PeerStream<Io> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().io.as_mut().poll_read(cx, buffer)
    }
}

impl<Io: AsyncRead + AsyncWrite> AsyncWrite for PeerStream<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let [bytes] = slices else { return this.write(cx, slices) };
        if this.explanation.is_none() {
            let Some(explanation) = explained(bytes) else { return this.write(cx, slices) };
            this.explanation = Some(explanation.into());
        }
        while let Some(rest) = this.explanation.clone().filter(|rest| !rest.is_empty()) {
            match ready!(this.write(cx, &[IoSlice::new(&rest)]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => this.explanation = Some(rest.slice(written..)),
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.lingering.is_none() {
            ready!(this.io.as_mut().poll_shutdown(cx))?;
            let is_upload_refused = this.traffic.is_upload_refused.load(Ordering::Relaxed);
            if this.explanation.is_none() && !is_upload_refused {
                return Poll::Ready(Ok(()));
            }
        }
        let end = this.lingering.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        if end.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        let mut ignored = [0; 32 * 1024];
        loop {
            let mut buffer = ReadBuf::new(&mut ignored);
            ready!(this.io.as_mut().poll_read(cx, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

/// The answer that replaces these bytes, if they are hyper's answer to a request that it cannot parse. hyper sends
/// a status alone and closes the connection; this adds a body that says what to do.
fn explained(bytes: &[u8]) -> Option<Vec<u8>> {
    // Nearly all answers return here.
    if !bytes.starts_with(b"HTTP/1.1 4") {
        return None;
    }
    let (status_line, error, date) = [
        ("400 Bad Request", HttpError::Unparsed),
        ("414 URI Too Long", HttpError::LongUri),
        ("431 Request Header Fields Too Large", HttpError::LargeHead),
    ]
    .into_iter()
    .find_map(|(line, error)| {
        Some((line, error, bytes.strip_prefix(head_start(line, 0).as_bytes())?))
    })?;
    let body = serde_json::to_vec(&error.problem()).ok()?;
    let head = format!("{}content-type: {PROBLEM_JSON}\r\n", head_start(status_line, body.len()));
    Some([head.as_bytes(), date, &body].concat())
}

/// The start of hyper's answer to a request that it cannot parse. The `date` header follows.
fn head_start(status_line: &str, body_bytes: usize) -> String {
    format!("HTTP/1.1 {status_line}\r\nconnection: close\r\ncontent-length: {body_bytes}\r\n")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_stops_reading_is_disconnected() {
        let (near, _far) = tokio::io::duplex(16);
        let mut stream = PeerStream::new(near, Arc::default());
        let begun = Instant::now();
        let error = stream.write_all(&[0; 64]).await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(begun.elapsed() >= WRITE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_reads_slowly_is_not() {
        let (near, mut far) = tokio::io::duplex(16);
        let reader = tokio::spawn(async move {
            for _ in 0..4 {
                sleep(WRITE_TIMEOUT - Duration::from_secs(1)).await;
                far.read_exact(&mut [0; 16]).await.expect("the other end is open");
            }
        });
        PeerStream::new(near, Arc::default()).write_all(&[0; 64]).await.expect("it goes on");
        reader.await.expect("reader");
    }
}
