//! The listener: accepts connections, answers their requests, and closes them.
//!
//! axum's own `serve` limits neither the number of connections nor the time that a head, an answer or the shutdown may
//! take. So this file drives hyper's HTTP/1 connections itself.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::serve::{Listener, ListenerExt};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use signpost_tls::{AcceptedStream, PortSecurity};
use smart_default::SmartDefault;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::client_connection::ClientConnection;
use super::connection_slots::{ConnectionSlot, ConnectionSlots, EXTRA_IDLE_MAX, is_for_operators};
use super::entry::{HEAD_BYTES_MAX, HttpApi, check_and_answer};
use super::peer_stream::{PeerStream, Traffic};
use super::problem::HttpError;
use crate::config::Limits;
use crate::errors::ServiceError;

/// Limits of one HTTP listener.
#[derive(Debug, Clone, SmartDefault)]
pub struct ServeLimits {
    /// Connections that may be open at once. Requests on further ones wait a few seconds and are then refused, except
    /// those of health checks and operators, and the heartbeats of leases.
    #[default(signpost_options::defaults::<Limits>().connections)]
    pub connections_max: usize,
    /// How long a request's head may take to arrive, and how long a connection may be idle. The connection is closed
    /// after at least this time, and at most twice this time.
    #[default(30_000)]
    pub header_read_ms: u64,
    /// How long an idle connection stays open after the shutdown has begun. A request may be on its way, and without an
    /// answer its sender cannot know that nothing was done.
    #[default(100)]
    pub last_request_ms: u64,
    /// How long requests in flight may continue after the shutdown has begun.
    #[default(10_000)]
    pub drain_ms: u64,
}

/// A TCP listener whose connections send without delay (`TCP_NODELAY`).
pub fn nodelay(listener: TcpListener) -> impl Listener<Io = TcpStream, Addr = SocketAddr> {
    listener.tap_io(|stream| {
        // If the option cannot be set, the connection is about to fail anyway.
        let _ = stream.set_nodelay(true);
    })
}

/// Serves `api` until `shutdown` is cancelled. Then it closes the listener, waits up to `limits.drain_ms` for requests in
/// flight, and closes the remaining connections. Waiting reads end when the name service is stopped
/// ([`NameService::shutdown`](crate::service::NameService::shutdown)), so stop it at the same time.
///
/// `security` says whether the port speaks TLS, plain text or both. Where it speaks TLS alone, plain text is served for
/// health checks, metrics and the address server, because those who ask for them may not know TLS. Other requests in
/// plain text are refused, and nothing is done.
pub async fn serve<L: Listener<Addr = SocketAddr>>(
    mut listener: L,
    security: PortSecurity,
    api: HttpApi,
    limits: ServeLimits,
    shutdown: CancellationToken,
) {
    let slots = ConnectionSlots::new(limits.connections_max);
    let mut connections = JoinSet::new();
    loop {
        // Without this the set would grow for ever.
        while connections.try_join_next().is_some() {}
        let accepted = async { (slots.next().await, listener.accept().await) };
        let (slot, (io, peer)) = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = accepted => accepted,
        };
        slot.taken();
        let io = AcceptedStream::new(io, security.keys().cloned());
        let (peer, tls, port_needs_tls) = (Some(peer), io.peer(), security.needs_tls());
        let client = ClientConnection { peer, tls, port_needs_tls, heartbeat_id: OnceLock::new() };
        let (api, client) = (api.clone(), Arc::new(client));
        let (in_flight, is_closing, traffic) = Default::default();
        let connection = ServedConnection { api, client, slot, in_flight, is_closing, traffic };
        connections.spawn(drive(io, Arc::new(connection), limits.clone(), shutdown.child_token()));
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if timeout(Duration::from_millis(limits.drain_ms), drained).await.is_err() {
        let open = connections.len();
        tracing::warn!(connections = open, "cut the requests that did not end in time");
        connections.shutdown().await;
    }
}

/// What the requests of one connection share.
struct ServedConnection {
    api: HttpApi,
    client: Arc<ClientConnection>,
    slot: ConnectionSlot,
    /// Requests that are being answered.
    in_flight: AtomicUsize,
    /// The shutdown has begun, so the next answer is the last.
    is_closing: AtomicBool,
    traffic: Arc<Traffic>,
}

impl Drop for ServedConnection {
    fn drop(&mut self) {
        if let Some(&id) = self.client.heartbeat_id.get() {
            self.api.api.service.controller.connection_ended(id);
        }
    }
}

/// Answers the requests of one connection until it ends.
async fn drive(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    served: Arc<ServedConnection>,
    limits: ServeLimits,
    shutdown: CancellationToken,
) {
    let stream = PeerStream::new(io, Arc::clone(&served.traffic));
    let answering = Arc::clone(&served);
    let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let served = Arc::clone(&answering);
        async move { Ok::<_, !>(served.answer(request).await) }
    });
    let connection = http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let peer = served.client.peer.map(tracing::field::display);
    let idle_max = Duration::from_millis(limits.header_read_ms);
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        () = served.idle(idle_max) => {
            tracing::debug!(peer, "closed an idle connection");
            return;
        }
        () = shutdown.cancelled() => {
            served.is_closing.store(true, Ordering::Relaxed);
            match timeout(Duration::from_millis(limits.last_request_ms), connection.as_mut()).await {
                Ok(ended) => ended,
                // hyper would wait for the rest of a first request's head.
                Err(_) if served.has_had_no_request() => return,
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(peer, %error, "connection ended");
    }
}

impl ServedConnection {
    async fn answer(&self, request: hyper::Request<Incoming>) -> Response {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        let has_body = !request.body().is_end_stream();
        let mut response = if self.slot.is_extra() {
            self.answer_beyond_the_limit(request).await
        } else {
            self.api.answer(request, &self.client).await
        };
        let is_upload_refused = has_body && !response.status().is_success();
        self.traffic.is_upload_refused.store(is_upload_refused, Ordering::Relaxed);
        // With these statuses the rest of the request is not read, so the connection cannot be used again.
        let is_unread = matches!(response.status().as_u16(), 408 | 413 | 415 | 431);
        if is_unread || self.is_closing.load(Ordering::Relaxed) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        response
    }

    fn has_had_no_request(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) == 0
            && self.traffic.writes.load(Ordering::Relaxed) == 0
    }

    /// Answers a request on a connection beyond the limit. The connection is closed afterwards, unless it has got a
    /// regular slot.
    async fn answer_beyond_the_limit(&self, request: hyper::Request<Incoming>) -> Response {
        let heartbeat = self.slot.admit_heartbeat(request.uri().path());
        let mut response = if heartbeat.is_some() || is_for_operators(request.uri().path()) {
            self.api.answer(request, &self.client).await
        } else if self.slot.upgrade().await {
            return self.api.answer(request, &self.client).await;
        } else {
            let error = ServiceError::overloaded("connections");
            let refuse = |_, _| async { HttpError::from(error) };
            check_and_answer(&self.api.api, None, &self.client, request, refuse).await
        };
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// Returns when the connection has been idle for `idle_max`: the peer sends no request, or does not complete its
    /// head. It checks once per `idle_max`, so it may take twice as long. Setting a timer for each request, as
    /// hyper does, would make local reads noticeably slower.
    async fn idle(&self, idle_max: Duration) {
        loop {
            let seen = self.traffic.writes.load(Ordering::Relaxed);
            let is_extra = self.slot.is_extra();
            let interval = if is_extra { EXTRA_IDLE_MAX.min(idle_max) } else { idle_max };
            sleep(interval).await;
            let has_written = self.traffic.writes.load(Ordering::Relaxed) != seen;
            if !has_written && self.in_flight.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    }
}
