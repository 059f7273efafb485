//! [`serve`]: the TCP server.

mod slots;

use std::io;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use signpost_tls::{AcceptedStream, PortSecurity};
use smart_default::SmartDefault;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::slots::ConnectionSlots;
use crate::connection::{
    self, Connection, ConnectionLimits, FrameMemory, Handler, Opening, Reply, Stop,
};
use crate::{RemotingCommand, response};

/// The longest pause after an error of `accept`, which mostly means that there are too many open files.
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE_MIN: Duration = Duration::from_millis(5);

/// This detects within half a minute that a peer's host is gone, or that a firewall has dropped the connection.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);

/// The limits of a server.
#[derive(Debug, Clone, Copy, SmartDefault, PartialEq, Eq)]
pub struct ServerLimits {
    /// Limits of each connection.
    pub connection: ConnectionLimits,
    /// The maximum number of connections at once. Further ones wait.
    #[default(10_000)]
    pub max_connections: usize,
    /// The option that sets this number, for the log.
    #[default("max_connections")]
    pub max_connections_option: &'static str,
    /// If all connections are in use, those on which nothing has arrived for this long are closed for new
    /// ones, unless they are to be [kept](crate::Connection::keep). `None` means that new ones wait until others end.
    pub silence: Option<Duration>,
    /// How long a shutdown waits for answers in flight before it cuts the connections.
    #[default(Duration::from_secs(10))]
    pub drain: Duration,
}

/// Accepts connections, by TCP or in a simulation.
pub trait Listener: Send + 'static {
    /// The byte stream of one connection.
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The next connection and its peer. If the future is dropped, no connection is lost.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, SocketAddr)>> + Send;

    /// Whether the port speaks TLS. A [`SecuredListener`] does.
    fn security(&self) -> PortSecurity {
        PortSecurity::Plain
    }
}

impl Listener for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        Ok((stream, peer))
    }
}

/// A listener whose port speaks TLS, beside plain text or alone.
///
/// Where it speaks TLS alone, requests in plain text are answered with an error that says so, and none is carried out.
#[derive(Debug)]
pub struct SecuredListener<L> {
    listener: L,
    security: PortSecurity,
}

impl<L: Listener> SecuredListener<L> {
    /// Makes the port of this listener speak as `security` says.
    pub fn new(listener: L, security: PortSecurity) -> Self {
        Self { listener, security }
    }
}

impl<L: Listener> Listener for SecuredListener<L> {
    type Io = L::Io;

    async fn accept(&mut self) -> io::Result<(L::Io, SocketAddr)> {
        self.listener.accept().await
    }

    fn security(&self) -> PortSecurity {
        self.security.clone()
    }
}

/// Serves connections until `shutdown`. Then no more connections are accepted and no more requests are begun.
/// Those that were begun may be answered for `limits.drain`, after which all connections are closed.
pub async fn serve<L: Listener>(
    mut listener: L,
    handler: Arc<dyn Handler>,
    limits: ServerLimits,
    shutdown: CancellationToken,
) {
    let security = listener.security();
    let slots = ConnectionSlots::new(limits);
    let memory = FrameMemory::for_frames_of(limits.connection.frame.max_frame_bytes);
    let tasks = TaskTracker::new();
    let close = CancellationToken::new();
    for id in 1_u64.. {
        // A slot is taken after a connection has arrived, because others may be closed to free one.
        let accepted = async {
            let (io, peer) = accept(&mut listener).await;
            (slots.take(id, &shutdown).await, io, peer)
        };
        let Some((slot, io, peer)) = shutdown.run_until_cancelled(accepted).await else { break };
        let (handler, security, memory) = (handler.clone(), security.clone(), Some(memory.clone()));
        let stop = Stop { drain: slot.end.clone(), close: close.clone() };
        tasks.spawn(async move {
            handler.accepted();
            let _released = DropGuard::new((), |()| handler.released());
            let mut io = AcceptedStream::new(io, security.keys().cloned());
            let mut opening = Opening::new(id, peer);
            opening.read(&mut io, &*handler, &limits.connection, &stop).await;
            tracing::debug!(%peer, origin = %opening.origin, id, "connection opened");
            let opened = |connection: &Connection| slot.opened(connection);
            let is_refused = security.needs_tls() && !opening.tls.is_encrypted();
            let handling: Arc<dyn Handler> = if is_refused {
                Arc::new(RefusePlainText(handler.clone()))
            } else {
                handler.clone()
            };
            let run =
                connection::run(io, opening, handling, limits.connection, memory, stop, opened);
            let reason = run.await;
            tracing::debug!(%peer, id, %reason, "connection closed");
        });
    }
    drop(listener);
    tasks.close();
    if tokio::time::timeout(limits.drain, tasks.wait()).await.is_err() {
        tracing::warn!(connections = tasks.len(), "cutting connections that did not drain");
        close.cancel();
        tasks.wait().await;
    }
}

/// Serves the connections in plain text of a port that speaks TLS alone. Stock programs can show this answer, but not
/// why a connection was closed. The port's own handler sees no request, but learns of the connection's end.
struct RefusePlainText(Arc<dyn Handler>);

impl Handler for RefusePlainText {
    fn advice_for_http(&self) -> String {
        self.0.advice_for_http()
    }

    fn ended(&self, connection: &Connection, ended: &connection::Ended) {
        self.0.ended(connection, ended);
    }

    fn request(&self, _connection: &Connection, _request: RemotingCommand) -> Reply {
        Reply::Now(RemotingCommand::error(
            response::NO_PERMISSION,
            "access denied by Signpost: this port speaks TLS alone, and the request came in plain text; start the \
             client with TLS (Java: -Dtls.enable=true)",
        ))
    }
}

/// Accepts a connection, and tries again after errors, which are temporary here.
async fn accept<L: Listener>(listener: &mut L) -> (L::Io, SocketAddr) {
    let mut pause = ACCEPT_PAUSE_MIN;
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!(%error, "cannot accept a connection"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(ACCEPT_PAUSE_MAX);
    }
}
