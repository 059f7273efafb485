//! One connection, on which both sides may send requests: those of the peer go to a [`Handler`], and ours
//! get their responses by id.
//!
//! | file | holds |
//! | --- | --- |
//! | this file | [`Connection`], the handle of a connection, [`Handler`], and [`ConnectionLimits`] |
//! | `opening` | what a server reads before the first frame |
//! | `engine` | the task that owns the stream |
//! | `outbox`, `pending_calls` | the frames that wait to be written, and our requests that wait for responses |
//! | `time_limits`, `wake_flag` | when a connection is closed, and how its timer is polled rarely |
//! | `frame_memory` | the limit on the incomplete frames of all connections of a server |
//! | `ended` | how a connection ends |

mod ended;
mod engine;
mod frame_memory;
mod opening;
mod outbox;
mod pending_calls;
mod time_limits;
mod wake_flag;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use signpost_tls::TlsPeer;
use smart_default::SmartDefault;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{FrameLimits, Prepared, RemotingCommand};

pub use ended::{CloseReason, Ended};
pub(crate) use engine::run;
pub(crate) use frame_memory::FrameMemory;
pub(crate) use opening::Opening;
pub use pending_calls::{Cause, InvokeError};

/// What a program does with the requests of a peer.
pub trait Handler: Send + Sync + 'static {
    /// Returns a prepared answer, so that frequent requests are answered without a copy or an allocation.
    /// `None` means that [`Handler::request`] is called.
    fn ready(&self, _connection: &Connection, _request: &RemotingCommand) -> Option<Ready<'_>> {
        None
    }

    /// Handles a request. This runs on the connection's own task, so anything that takes time belongs into
    /// [`Reply::Later`]. That future is dropped if the connection closes. Work that must be finished anyway
    /// needs a task of its own. So does work that waits for a shared lock, because the future is not polled while the peer
    /// reads no answers.
    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply;

    /// Whether this peer is a load balancer that is trusted to name its clients by the PROXY protocol.
    fn trusts_proxy(&self, _peer: SocketAddr) -> bool {
        false
    }

    /// The text for a peer that sends HTTP, which should say where the HTTP API is.
    fn advice_for_http(&self) -> String {
        "This port speaks RocketMQ's remoting protocol, not HTTP.".to_owned()
    }

    /// A server has accepted a connection, on which nothing has been read yet.
    fn accepted(&self) {}

    /// A connection that a server had accepted has ended.
    fn released(&self) {}

    /// A connection has been opened.
    fn connected(&self, _connection: &Connection) {}

    /// A connection has ended. This is called exactly once for each that was opened.
    fn closed(&self, _connection: &Connection, _reason: &CloseReason) {}

    /// Like `closed`, with the connection's final state. Handlers implement either this or [`Handler::closed`].
    fn ended(&self, connection: &Connection, ended: &Ended) {
        self.closed(connection, &ended.reason);
    }
}

/// A function that answers requests is a handler.
impl<F: Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static> Handler for F {
    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        self(connection, request)
    }
}

/// An answer whose header was written before.
pub struct Ready<'h> {
    /// The header.
    pub answer: &'h Prepared,
    /// The body.
    pub body: Bytes,
}

/// A handler's answer. The connection sets its id and header kind, and drops the answer to a one-way
/// request.
pub enum Reply {
    /// The answer.
    Now(RemotingCommand),
    /// The answer will follow. Other requests may be answered before.
    Later(Pin<Box<dyn Future<Output = Option<RemotingCommand>> + Send>>),
    /// There is no answer. A peer whose request is not one-way waits in vain.
    Nothing,
}

impl Reply {
    /// The answer is the output of a future.
    pub fn later(answer: impl Future<Output = RemotingCommand> + Send + 'static) -> Self {
        Self::Later(Box::pin(async move { Some(answer.await) }))
    }
}

/// The limits of one connection.
#[derive(Debug, Clone, Copy, SmartDefault, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Limits of each frame.
    pub frame: FrameLimits,
    /// The maximum number of requests of the peer that are handled at once. Further requests are not read yet.
    #[default(256)]
    pub max_in_flight: usize,
    /// At this many unsent bytes, answers wait and reading pauses. Our own unsent requests do not pause reading.
    #[default(1024 * 1024)]
    pub max_unsent_bytes: usize,
    /// The maximum number of requests that we send before we have their responses. Further ones wait.
    #[default(1024)]
    pub max_calls: usize,
    /// A connection on which nothing is read or written for this long is closed, at most an eighth of this
    /// time later. RocketMQ: 120 s.
    #[default(Duration::from_secs(120))]
    pub idle: Duration,
    /// A connection is closed if the peer reads none of the bytes that wait for it for this long.
    #[default(Duration::from_secs(15))]
    pub stall: Duration,
    /// A connection is closed if the peer has not ended a frame after this long.
    #[default(Duration::from_secs(60))]
    pub frame_time: Duration,
}

/// A handle of one connection. Clones stand for the same connection.
#[derive(derive_more::Debug, Clone)]
#[debug("Connection({} with {})", _0.id, _0.peer)]
pub struct Connection(Arc<ConnectionState>);

struct ConnectionState {
    id: u64,
    peer: SocketAddr,
    origin: SocketAddr,
    tls: TlsPeer,
    outgoing: mpsc::Sender<Outgoing>,
    /// One permit for each request that may wait for its response.
    calls: Semaphore,
    max_calls: u32,
    closed: CancellationToken,
    /// Bytes that were read so far. They distinguish a slow answer from a peer that does not respond at all.
    received_bytes: AtomicU64,
    opened: Instant,
    /// When bytes were last read, in milliseconds after `opened`.
    last_read_ms: AtomicU64,
    is_kept: AtomicBool,
    /// Whether a one-way request was queued.
    has_notified: AtomicBool,
}

/// The signals that end the connections of a server or a client.
pub(crate) struct Stop {
    /// Begin no more requests, and end when all are answered.
    pub(crate) drain: CancellationToken,
    /// End at once.
    pub(crate) close: CancellationToken,
}

/// A request that a caller wants to send.
struct Outgoing {
    command: RemotingCommand,
    /// When half of the caller's time is over. None for one-way requests.
    half_time: Option<Instant>,
    /// None for one-way requests.
    reply: Option<oneshot::Sender<Result<RemotingCommand, InvokeError>>>,
}

impl Connection {
    fn new(
        &Opening { id, peer, origin, ref tls, ref inbox, .. }: &Opening,
        max_calls: usize,
        closed: CancellationToken,
    ) -> (Self, mpsc::Receiver<Outgoing>) {
        let (outgoing, receiver) = mpsc::channel(max_calls.clamp(1, 1024));
        let max_calls = u32::try_from(max_calls.min(Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let state = ConnectionState {
            id,
            peer,
            origin,
            tls: tls.clone(),
            outgoing,
            calls: Semaphore::new(max_calls as usize),
            max_calls,
            closed,
            received_bytes: AtomicU64::new(inbox.len() as u64),
            opened: Instant::now(),
            last_read_ms: AtomicU64::new(0),
            is_kept: AtomicBool::new(false),
            has_notified: AtomicBool::new(false),
        };
        (Self(Arc::new(state)), receiver)
    }

    /// The number of this connection, which is unique within its server or client.
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// The address at the other end of the socket.
    pub fn peer(&self) -> SocketAddr {
        self.0.peer
    }

    /// The address of the client: the peer, or the one that a trusted load balancer has named
    /// ([`Handler::trusts_proxy`]).
    pub fn origin(&self) -> SocketAddr {
        self.0.origin
    }

    /// What a TLS handshake has proved about the client. Nothing, if the connection is in plain text or was opened by a
    /// [`Client`](crate::Client).
    pub fn tls(&self) -> &TlsPeer {
        &self.0.tls
    }

    /// Closes the connection at once, without sending what is still in the outbox.
    pub fn close(&self) {
        self.0.closed.cancel();
    }

    /// Closes the connection when the requests that wait now have their responses, or have given up. After a
    /// one-way request it stays open, because nothing shows whether that request has arrived yet.
    pub(crate) async fn close_after_calls(self) {
        let _all = self.0.calls.acquire_many(self.0.max_calls).await;
        if !self.0.has_notified.load(Ordering::Relaxed) {
            self.close();
        }
    }

    /// Keeps the connection open when a full server closes silent ones ([`ServerLimits::silence`]).
    ///
    /// [`ServerLimits::silence`]: crate::ServerLimits::silence
    pub fn keep(&self) {
        self.0.is_kept.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.0.is_kept.load(Ordering::Relaxed)
    }

    /// Whether the connection has ended or is being closed.
    pub fn is_closed(&self) -> bool {
        self.0.closed.is_cancelled()
    }

    /// Waits until the connection has ended or is being closed.
    pub async fn closed(&self) {
        self.0.closed.cancelled().await;
    }

    /// Sends a request and waits for its response. The error says whether the request may have been carried
    /// out. A request that is still queued behind others after half of its time is not sent.
    pub async fn invoke(
        &self,
        command: RemotingCommand,
        deadline: Instant,
    ) -> Result<RemotingCommand, InvokeError> {
        let half_time = Some(deadline - deadline.duration_since(Instant::now()) / 2);
        let _place = timeout_at(deadline, self.0.calls.acquire())
            .await
            .map_err(|_| InvokeError::NotSent(Cause::TimedOut))?
            .map_err(|_| InvokeError::NotSent(Cause::Closed))?;
        let (reply, response) = oneshot::channel();
        self.enqueue(Outgoing { command, half_time, reply: Some(reply) }, deadline).await?;
        match timeout_at(deadline, response).await {
            Ok(Ok(answered)) => answered,
            Ok(Err(_engine_gone)) => Err(InvokeError::Unknown(Cause::Closed)),
            Err(_elapsed) => Err(InvokeError::Unknown(Cause::TimedOut)),
        }
    }

    /// Sends a one-way request. Ok means that it is in the connection's queue.
    pub async fn notify(
        &self,
        mut command: RemotingCommand,
        deadline: Instant,
    ) -> Result<(), InvokeError> {
        command.mark_oneway();
        self.0.has_notified.store(true, Ordering::Relaxed);
        self.enqueue(Outgoing { command, half_time: None, reply: None }, deadline).await
    }

    /// Sends a one-way request if there is room in the connection's queue. Returns whether there was.
    pub fn try_notify(&self, mut command: RemotingCommand) -> bool {
        command.mark_oneway();
        self.0.has_notified.store(true, Ordering::Relaxed);
        self.0.outgoing.try_send(Outgoing { command, half_time: None, reply: None }).is_ok()
    }

    async fn enqueue(&self, outgoing: Outgoing, deadline: Instant) -> Result<(), InvokeError> {
        match timeout_at(deadline, self.0.outgoing.send(outgoing)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_engine_gone)) => Err(InvokeError::NotSent(Cause::Closed)),
            Err(_elapsed) => Err(InvokeError::NotSent(Cause::TimedOut)),
        }
    }

    /// Counts bytes that were read. Only the engine calls this.
    fn received(&self, bytes: usize) {
        let received_bytes = self.received_bytes() + bytes as u64;
        self.0.received_bytes.store(received_bytes, Ordering::Relaxed);
        self.0.last_read_ms.store(self.0.opened.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// When the peer has last sent something.
    pub(crate) fn last_read(&self) -> Instant {
        self.0.opened + Duration::from_millis(self.0.last_read_ms.load(Ordering::Relaxed))
    }

    /// How many bytes the peer has sent.
    pub fn received_bytes(&self) -> u64 {
        self.0.received_bytes.load(Ordering::Relaxed)
    }
}
