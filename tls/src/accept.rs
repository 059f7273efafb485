//! A connection that a server has accepted. Its first byte distinguishes TLS from plain text, so one port serves both:
//! a TLS handshake begins with 0x16, which begins no message of the protocols served here.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Timeout, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::{Accept, TlsStream};

use crate::keys::{Loaded, TlsKeys};
use crate::names::{dns_names, is_replica};
use crate::reread::Reread;

/// The first byte of a TLS handshake (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 0x16;

/// How long a handshake may take.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Whether a port speaks plain text, TLS, or both.
#[derive(Debug, Clone, Default)]
pub enum PortSecurity {
    /// Plain text. Whoever begins a TLS handshake is refused.
    #[default]
    Plain,
    /// Both. The first byte of each connection tells which.
    Both(TlsKeys),
    /// TLS alone.
    TlsOnly(TlsKeys),
}

impl PortSecurity {
    /// The keys with which TLS is spoken. `None` means that the port speaks plain text alone.
    pub fn keys(&self) -> Option<&TlsKeys> {
        match self {
            Self::Plain => None,
            Self::Both(keys) | Self::TlsOnly(keys) => Some(keys),
        }
    }

    /// Whether plain text is refused.
    pub fn needs_tls(&self) -> bool {
        matches!(self, Self::TlsOnly(_))
    }
}

/// What the TLS handshake of a connection has proved about its other end. It is known from the first bytes that were
/// read. Clones stand for the same connection.
#[derive(Debug, Clone, Default)]
pub struct TlsPeer(Arc<OnceLock<Vec<String>>>);

impl TlsPeer {
    /// Whether the connection is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.get().is_some()
    }

    /// The DNS names in the client's certificate, in lower case. Empty unless the trusted authority has issued it.
    pub fn names(&self) -> &[String] {
        self.0.get().map_or(&[], Vec::as_slice)
    }
}

/// A byte stream that may be encrypted.
///
/// Without `keys` everything is plain text, and a TLS handshake reaches the protocol, which refuses it.
pub struct AcceptedStream<Io> {
    state: State<Io>,
    keys: Option<TlsKeys>,
    replicas_only: bool,
    peer: TlsPeer,
}

enum State<Io> {
    /// Nothing has been read yet.
    New(Reread<Io>),
    Plain(Reread<Io>),
    /// The handshake, and the keys with which it has begun.
    Handshake(Pin<Box<Timeout<Accept<Reread<Io>>>>>, Arc<Loaded>),
    Encrypted(Box<TlsStream<Reread<Io>>>),
    /// The handshake has failed, or the other end may not connect.
    Refused,
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AcceptedStream<Io> {
    /// A connection on which nothing has been read.
    pub fn new(io: Io, keys: Option<TlsKeys>) -> Self {
        let state = State::New(Reread::new(io));
        Self { state, keys, replicas_only: false, peer: TlsPeer::default() }
    }

    /// Like `new`, for a port that serves only replicas. Reading fails with `PermissionDenied` unless the other end shows
    /// a replica's certificate of the trusted authority.
    pub fn from_replica(io: Io, keys: TlsKeys) -> Self {
        Self { replicas_only: true, ..Self::new(io, Some(keys)) }
    }

    /// What is known about the other end. It may be asked for before anything is read.
    pub fn peer(&self) -> TlsPeer {
        self.peer.clone()
    }

    /// Puts back the bytes that were read last, and detects TLS again, starting with them. A load balancer that passes
    /// TLS through needs this: it writes a header in plain text before the handshake. Does nothing after a handshake.
    pub fn begin_again(&mut self, read: &[u8]) {
        self.state = match std::mem::replace(&mut self.state, State::Refused) {
            State::Plain(mut io) => {
                io.put_back(read);
                State::New(io)
            }
            other => other,
        };
    }

    /// Detects from the first bytes whether TLS begins. If it does, they are put back for rustls to read.
    fn begin(&mut self, read: &[u8]) -> io::Result<()> {
        let State::New(mut io) = std::mem::replace(&mut self.state, State::Refused) else {
            return Err(refused());
        };
        let is_handshake = read.first() == Some(&HANDSHAKE);
        let loaded = self.keys.as_ref().filter(|_| is_handshake).map(TlsKeys::loaded);
        if let Some(loaded) = loaded
            && let Some(server) = loaded.server.clone()
        {
            io.put_back(read);
            let accept = TlsAcceptor::from(server).accept(io);
            self.state = State::Handshake(Box::pin(timeout(HANDSHAKE_TIME_MAX, accept)), loaded);
        } else if self.replicas_only && !read.is_empty() {
            return Err(denied("plain text, where only replicas with a certificate are served"));
        } else {
            self.state = State::Plain(io);
        }
        Ok(())
    }

    /// Notes what a handshake has proved.
    fn encrypted(&mut self, stream: TlsStream<Reread<Io>>, loaded: &Loaded) -> io::Result<()> {
        let names = match loaded.names_of(stream.get_ref().1.peer_certificates()) {
            Ok(names) if self.replicas_only && !names.iter().any(|name| is_replica(name)) => {
                let why = format!("the certificate of {names:?} is not that of a replica");
                return Err(denied(&why));
            }
            Err(why) if self.replicas_only => return Err(denied(&why)),
            Ok(names) => names,
            Err(why) => {
                tracing::debug!(why, "a client stays anonymous");
                Vec::new()
            }
        };
        // This cannot fail, because only this line sets the names.
        let _ = self.peer.0.set(names);
        self.state = State::Encrypted(Box::new(stream));
        Ok(())
    }
}

impl Loaded {
    /// The names in a client's certificate, or why it has none that count.
    fn names_of(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<Vec<String>, String> {
        let (Some(clients), Some([own, others @ ..])) = (&self.clients, chain) else {
            return Err("it has shown no certificate".to_owned());
        };
        match clients.verify_client_cert(own, others, UnixTime::now()) {
            Ok(_) => Ok(dns_names(own)),
            Err(error) => Err(format!("its certificate is not trusted: {error}")),
        }
    }
}

fn denied(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

fn refused() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the connection was refused")
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncRead for AcceptedStream<Io> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            match &mut this.state {
                State::Plain(io) => return Pin::new(io).poll_read(cx, buffer),
                State::Encrypted(stream) => return Pin::new(&mut **stream).poll_read(cx, buffer),
                State::New(io) => {
                    let before = buffer.filled().len();
                    ready!(Pin::new(io).poll_read(cx, buffer))?;
                    this.begin(&buffer.filled()[before..])?;
                    if matches!(this.state, State::Plain(_)) {
                        return Poll::Ready(Ok(()));
                    }
                    buffer.set_filled(before);
                }
                State::Handshake(handshake, loaded) => {
                    let ended = ready!(handshake.as_mut().poll(cx));
                    let loaded = Arc::clone(loaded);
                    this.state = State::Refused;
                    let too_long = "the TLS handshake took too long";
                    let ended =
                        ended.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, too_long))?;
                    let stream = ended.map_err(|error| {
                        io::Error::new(error.kind(), format!("TLS handshake: {error}"))
                    })?;
                    this.encrypted(stream, &loaded)?;
                }
                State::Refused => return Poll::Ready(Err(refused())),
            }
        }
    }
}

/// Servers write only after they have read, so a write before the first read is an error.
impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncWrite for AcceptedStream<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().state {
            State::Plain(io) => Pin::new(io).poll_write(cx, bytes),
            State::Encrypted(stream) => Pin::new(&mut **stream).poll_write(cx, bytes),
            State::New(_) | State::Handshake(..) | State::Refused => Poll::Ready(Err(refused())),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().state {
            State::Plain(io) => Pin::new(io).poll_write_vectored(cx, slices),
            State::Encrypted(stream) => Pin::new(&mut **stream).poll_write_vectored(cx, slices),
            State::New(_) | State::Handshake(..) | State::Refused => Poll::Ready(Err(refused())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.state {
            State::New(io) | State::Plain(io) => io.is_write_vectored(),
            State::Encrypted(stream) => stream.is_write_vectored(),
            State::Handshake(..) | State::Refused => false,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().state {
            State::New(io) | State::Plain(io) => Pin::new(io).poll_flush(cx),
            State::Encrypted(stream) => Pin::new(&mut **stream).poll_flush(cx),
            State::Handshake(..) | State::Refused => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().state {
            State::New(io) | State::Plain(io) => Pin::new(io).poll_shutdown(cx),
            State::Encrypted(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            State::Handshake(..) | State::Refused => Poll::Ready(Ok(())),
        }
    }
}
