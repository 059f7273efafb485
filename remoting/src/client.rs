//! [`Client`]: sends requests to addresses, over one connection to each.

mod dial_tls;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{FutureExt, Shared};
use parking_lot::Mutex;
use signpost_tls::TlsClient;
use signpost_tls::address::ip_of;
use smart_default::SmartDefault;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::dial_tls::DialTls;
use crate::connection::{self, Connection, ConnectionLimits, Handler, Opening, Reply, Stop};
pub use crate::connection::{Cause, InvokeError};
use crate::{RemotingCommand, SigningKey};

/// A byte stream to a peer.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection being made.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<(Box<dyn Stream>, SocketAddr)>> + Send>>;

/// Connects to an address (`host:port`), by TCP or in a simulation.
pub type Dial = Arc<dyn Fn(String) -> Dialing + Send + Sync>;

/// The options of a [`Client`].
#[derive(Clone, SmartDefault)]
pub struct ClientOptions {
    /// Limits of each connection. The client closes idle connections before a server does, so that no
    /// request is sent while the server closes the connection.
    #[default(ConnectionLimits { idle: Duration::from_secs(100), ..Default::default() })]
    pub connection: ConnectionLimits,
    /// The longest time for making a connection. RocketMQ: 3 s.
    #[default(Duration::from_secs(3))]
    pub connect_timeout: Duration,
    /// Answers the requests that servers send; by default with "not supported" (3).
    #[default(Arc::new(|_: &Connection, request: RemotingCommand| {
        Reply::Now(RemotingCommand::not_supported(request.code))
    }))]
    pub handler: Arc<dyn Handler>,
    /// Makes the connections.
    #[default(Arc::new(|address| Box::pin(dial_tcp(address))))]
    pub dial: Dial,
}

impl ClientOptions {
    /// Does the TLS handshake on the connections that `dial` makes.
    #[must_use]
    pub fn with_tls(mut self, tls: TlsClient, when: DialTls) -> Self {
        self.dial = dial_tls::over(self.dial, tls, when);
        self
    }
}

async fn dial_tcp(address: String) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected host:port"))?;
    let stream = match ip_of(host) {
        Some(ip) => TcpStream::connect((ip.to_canonical(), port)).await?,
        // The system finds the interface of a link-local address, as in `[fe80::1%eth0]`, but takes no brackets.
        None => TcpStream::connect((host.trim_matches(['[', ']']), port)).await?,
    };
    stream.set_nodelay(true)?;
    let peer = stream.peer_addr()?;
    Ok((Box::new(stream), peer))
}

/// Sends requests to addresses. Clones share the connections, which close with the last clone.
///
/// All requests to one address share one connection. After it has ended, the next request opens a new
/// one. The client also reconnects if a request times out and no byte has arrived meanwhile: the peer may be gone.
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientState>,
    key: Option<Arc<SigningKey>>,
}

struct ClientState {
    options: ClientOptions,
    /// The current connection to each address, with its id. Its task takes it out when it fails or ends.
    connections: Mutex<BTreeMap<String, (u64, Connecting)>>,
    next_id: AtomicU64,
    /// Closes all connections when it is cancelled or dropped.
    closed: DropGuard,
}

/// A connection that is open or being opened, and shared by all who wait for it.
type Connecting = Shared<Pin<Box<dyn Future<Output = Result<Connection, Arc<io::Error>>> + Send>>>;

impl Client {
    /// A client without connections.
    pub fn new(options: ClientOptions) -> Self {
        let shared = ClientState {
            options,
            connections: Mutex::default(),
            next_id: AtomicU64::new(1),
            closed: CancellationToken::new().drop_guard(),
        };
        Self { shared: Arc::new(shared), key: None }
    }

    /// A clone that signs its requests with this key, or does not sign them. Requests that are sent over a
    /// [`Connection`] itself are never signed.
    #[must_use]
    pub fn signing_with(&self, key: Option<Arc<SigningKey>>) -> Self {
        Self { shared: Arc::clone(&self.shared), key }
    }

    /// Sends a request to `address` (`host:port`) and waits for the response. It connects first if necessary,
    /// all within `timeout`. A response with an error code is also an `Ok`.
    pub async fn invoke(
        &self,
        address: &str,
        mut command: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, InvokeError> {
        self.sign(&mut command);
        let deadline = Instant::now() + timeout;
        let connection = self.connection(address, deadline).await?;
        let received_before = connection.received_bytes();
        let answered = connection.invoke(command, deadline).await;
        if let Err(error) = &answered
            && matches!(error.cause(), Cause::TimedOut)
            && connection.received_bytes() == received_before
            && Instant::now() >= deadline
        {
            self.give_up(address, &connection);
        }
        answered
    }

    /// Like [`Client::invoke`], for a response that may be large, or may wait behind large ones. The `timeout` begins
    /// again if 64 KiB have arrived on the connection meanwhile, for ten timeouts in all. Otherwise a slow link would
    /// carry only responses that nobody waits for any more.
    pub async fn invoke_patiently(
        &self,
        address: &str,
        mut command: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, InvokeError> {
        self.sign(&mut command);
        let mut deadline = Instant::now() + timeout;
        let connection = self.connection(address, deadline).await?;
        let mut response = pin!(connection.invoke(command, deadline + 9 * timeout));
        loop {
            let received_before = connection.received_bytes();
            if let Ok(answered) = timeout_at(deadline, &mut response).await {
                return answered;
            }
            let received = connection.received_bytes() - received_before;
            if received == 0 {
                self.give_up(address, &connection);
            }
            if received < 64 * 1024 {
                return Err(InvokeError::Unknown(Cause::TimedOut));
            }
            deadline += timeout;
        }
    }

    /// Sends a one-way request. Ok means that it is in the connection's queue.
    pub async fn notify(
        &self,
        address: &str,
        mut command: RemotingCommand,
        timeout: Duration,
    ) -> Result<(), InvokeError> {
        self.sign(&mut command);
        let deadline = Instant::now() + timeout;
        self.connection(address, deadline).await?.notify(command, deadline).await
    }

    /// Makes later requests take a new connection, and closes this one when no request waits on it. Otherwise a server
    /// that hangs would get one more open connection with each timeout.
    fn give_up(&self, address: &str, connection: &Connection) {
        if self.shared.forget(address, connection.id()) {
            tokio::spawn(connection.clone().close_after_calls());
        }
    }

    fn sign(&self, request: &mut RemotingCommand) {
        if let Some(key) = &self.key {
            key.sign(request);
        }
    }

    /// Returns the connection to an address, and opens one if there is none.
    pub async fn connection(
        &self,
        address: &str,
        deadline: Instant,
    ) -> Result<Connection, InvokeError> {
        while !self.shared.closed.token().is_cancelled() {
            match timeout_at(deadline, self.connecting(address)).await {
                // It may have ended while nobody waited for it.
                Ok(Ok(connection)) if connection.is_closed() => continue,
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => return Err(InvokeError::NotSent(Cause::Connect(error))),
                Err(_elapsed) => return Err(InvokeError::NotSent(Cause::TimedOut)),
            }
        }
        Err(InvokeError::NotSent(Cause::Closed))
    }

    /// Closes all connections. Later requests fail.
    pub fn close(&self) {
        self.shared.closed.token().cancel();
    }

    fn connecting(&self, address: &str) -> Connecting {
        let mut connections = self.shared.connections.lock();
        match connections.get(address) {
            Some((_, connecting)) if is_usable(connecting) => connecting.clone(),
            _ => {
                let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
                let connecting = self.connect(address.to_owned(), id);
                connections.insert(address.to_owned(), (id, connecting.clone()));
                connecting
            }
        }
    }

    /// Connects in a task of its own, because others may wait after the first caller has given up.
    fn connect(&self, address: String, id: u64) -> Connecting {
        let (options, state) = (self.shared.options.clone(), Arc::downgrade(&self.shared));
        let closed = self.shared.closed.token().clone();
        let (opened, connection) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let forget = || state.upgrade().map(|state| state.forget(&address, id));
            let dialed = timeout(options.connect_timeout, (options.dial)(address.clone())).await;
            let (io, peer) = match dialed.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(dialed) => dialed,
                Err(error) => {
                    // All callers may have given up, and a later one must not get this error.
                    forget();
                    let _ = opened.send(Err(Arc::new(error)));
                    return;
                }
            };
            let ClientOptions { handler, connection: limits, .. } = options;
            let stop = Stop { drain: CancellationToken::new(), close: closed };
            let opening = Opening::new(id, peer);
            let run = connection::run(io, opening, handler, limits, None, stop, |connection| {
                let _ = opened.send(Ok(connection.clone()));
            });
            let reason = run.await;
            forget();
            tracing::debug!(%peer, %reason, "connection closed");
        });
        let outcome = async move {
            connection.await.unwrap_or_else(|_| Err(Arc::new(io::ErrorKind::NotConnected.into())))
        };
        outcome.boxed().shared()
    }
}

impl ClientState {
    /// Makes the next request to this address open a new connection, if the one with this id is still in use. Returns
    /// whether it was.
    fn forget(&self, address: &str, id: u64) -> bool {
        let mut connections = self.connections.lock();
        let is_in_use = connections.get(address).is_some_and(|(in_use, _)| *in_use == id);
        is_in_use && connections.remove(address).is_some()
    }
}

/// Whether a connection is open or being opened.
fn is_usable(connecting: &Connecting) -> bool {
    connecting.peek().is_none_or(|opened| opened.as_ref().is_ok_and(|open| !open.is_closed()))
}
