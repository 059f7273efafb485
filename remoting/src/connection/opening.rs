//! What a server reads before the first frame of a connection: the header by which a load balancer names the
//! client, and the TLS handshake.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Poll, ready};

use bytes::{Buf as _, BytesMut};
use signpost_tls::{AcceptedStream, TlsPeer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout_at};

use super::{CloseReason, ConnectionLimits, Handler, Stop};
use crate::proxy::{self, Header, Start};

/// Bytes that one read asks for.
const READ_BYTES: usize = 1024;

/// A connection before its first frame.
pub(crate) struct Opening {
    pub(crate) id: u64,
    /// The address at the other end of the socket.
    pub(crate) peer: SocketAddr,
    /// The address of the client.
    pub(crate) origin: SocketAddr,
    /// What a TLS handshake has proved about the client.
    pub(crate) tls: TlsPeer,
    /// Bytes of the first frames that have been read already.
    pub(super) inbox: BytesMut,
    /// Why the connection ends before its first frame.
    pub(super) ending: Option<CloseReason>,
}

impl Opening {
    /// A connection on which nothing has been read.
    pub(crate) fn new(id: u64, peer: SocketAddr) -> Self {
        Self {
            id,
            peer,
            origin: canonical(peer),
            tls: TlsPeer::default(),
            inbox: BytesMut::new(),
            ending: None,
        }
    }

    /// Reads up to the first frame, or finds out why there is none.
    pub(crate) async fn read(
        &mut self,
        io: &mut AcceptedStream<impl AsyncRead + AsyncWrite + Unpin>,
        handler: &dyn Handler,
        limits: &ConnectionLimits,
        stop: &Stop,
    ) {
        self.tls = io.peer();
        let read = tokio::select! {
            biased;
            () = stop.close.cancelled() => Err(CloseReason::Requested),
            () = stop.drain.cancelled() => Err(CloseReason::Drained),
            read = self.read_header(io, handler, limits) => read,
        };
        self.ending = read.err();
    }

    /// Reads a PROXY header, if there is one. The first read of a stream does the TLS handshake, if there is one.
    async fn read_header(
        &mut self,
        io: &mut AcceptedStream<impl AsyncRead + AsyncWrite + Unpin>,
        handler: &dyn Handler,
        limits: &ConnectionLimits,
    ) -> Result<(), CloseReason> {
        let ConnectionLimits { idle, frame_time, .. } = *limits;
        self.more(io, Instant::now() + idle, || CloseReason::Idle(idle)).await?;
        if self.tls.is_encrypted() {
            return Ok(()); // A load balancer writes its header before the handshake.
        }
        let due = Instant::now() + frame_time;
        let too_slow = || CloseReason::SlowWriter(frame_time);
        let Header { source, mut bytes } = loop {
            match proxy::read(&self.inbox) {
                Ok(Start::Other) => return Ok(()),
                Ok(Start::Header(header)) => break header,
                Ok(Start::Unclear) => self.more(io, due, too_slow).await?,
                Err(error) => return Err(CloseReason::Protocol(error.to_string())),
            }
        };
        if let Some(source) = source {
            if handler.trusts_proxy(self.peer) {
                self.origin = canonical(source);
            } else {
                tracing::debug!(peer = %self.peer, %source, "a PROXY header that is not believed");
            }
        }
        // Skip the rest of the header. Whatever follows its addresses is not used.
        while bytes > self.inbox.len() {
            bytes -= self.inbox.len();
            self.inbox.clear();
            self.more(io, due, too_slow).await?;
        }
        self.inbox.advance(bytes);
        // The handshake comes now, if the load balancer passes TLS through.
        io.begin_again(&std::mem::take(&mut self.inbox));
        self.more(io, Instant::now() + idle, || CloseReason::Idle(idle)).await
    }

    /// Waits for more bytes.
    async fn more(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        due: Instant,
        too_late: impl Fn() -> CloseReason,
    ) -> Result<(), CloseReason> {
        match timeout_at(due, read_some(io, &mut self.inbox)).await.map_err(|_| too_late())? {
            Ok(0) => Err(CloseReason::ByPeer),
            Ok(_) => Ok(()),
            Err(error) => Err(CloseReason::of_error(&error)),
        }
    }
}

/// Reads into a buffer, and allocates that only when there is something to read: many connections stay silent
/// for a long time.
async fn read_some(io: &mut (impl AsyncRead + Unpin), into: &mut BytesMut) -> io::Result<usize> {
    poll_fn(|cx| {
        let mut bytes = [0; READ_BYTES];
        let mut read = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut *io).poll_read(cx, &mut read))?;
        into.reserve(READ_BYTES);
        into.extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    })
    .await
}

/// Converts an IPv4 address that is written as an IPv6 address.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
