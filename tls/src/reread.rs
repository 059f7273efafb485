//! [`Reread`]: a stream to which read bytes can be given back.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose first bytes may be read once more.
pub(crate) struct Reread<Io> {
    /// What is read before anything else.
    first: Vec<u8>,
    io: Io,
}

impl<Io> Reread<Io> {
    pub(crate) fn new(io: Io) -> Self {
        Self { first: Vec::new(), io }
    }

    /// Puts back the bytes that were read last, so that the next read returns them again.
    pub(crate) fn put_back(&mut self, read: &[u8]) {
        self.first.splice(..0, read.iter().copied());
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for Reread<Io> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.first.is_empty() {
            return Pin::new(&mut this.io).poll_read(cx, buffer);
        }
        let fitting = this.first.len().min(buffer.remaining());
        buffer.put_slice(&this.first[..fitting]);
        this.first.drain(..fitting);
        Poll::Ready(Ok(()))
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Reread<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices {
            // rustls writes even a single record in this way, and `writev` costs the kernel more than `send`.
            [only] => self.poll_write(cx, only),
            _ => Pin::new(&mut self.get_mut().io).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
