//! What a request knows about the connection on which it has come.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use axum::http::Extensions;
use signpost_tls::TlsPeer;

/// A connection of a client. All its requests share it. The router's requests have it in their extensions.
#[derive(Debug, Default)]
pub(super) struct ClientConnection {
    /// The address at its other end. `None` means that the request did not come from a listener, as in tests.
    pub(super) peer: Option<SocketAddr>,
    /// Whether the connection is encrypted, and the names in the client's certificate. Known once a request has arrived.
    pub(super) tls: TlsPeer,
    /// Whether its port refuses plain text, except for the paths that anyone may call.
    pub(super) port_needs_tls: bool,
    /// Its number at the controller, if a member of a broker group has sent a heartbeat on it.
    pub(super) heartbeat_id: OnceLock<u64>,
}

/// The next number of an HTTP connection at the controller. Connections of RocketMQ's protocol have those below 2^63.
static NEXT_HEARTBEAT_ID: AtomicU64 = AtomicU64::new(1 << 63);

impl ClientConnection {
    /// Returns this connection's number at the controller. The controller will be told when the connection ends.
    pub(super) fn register_at_controller(&self) -> u64 {
        *self.heartbeat_id.get_or_init(|| NEXT_HEARTBEAT_ID.fetch_add(1, Ordering::Relaxed))
    }

    /// The connection that the router's request came on.
    pub(super) fn of(extensions: &Extensions) -> Arc<Self> {
        extensions.get::<Arc<Self>>().cloned().unwrap_or_default()
    }

    /// The host at its other end.
    pub(super) fn host(&self) -> Option<IpAddr> {
        self.peer.map(|peer| peer.ip().to_canonical())
    }

    /// Whether it speaks plain text although its port needs TLS. This is known once a request has arrived.
    pub(super) fn lacks_tls(&self) -> bool {
        self.port_needs_tls && !self.tls.is_encrypted()
    }
}
