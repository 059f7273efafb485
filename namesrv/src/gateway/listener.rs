//! The listener for RocketMQ's protocol, on port 9876.
//!
//! Stock clients use the first name server that accepts their connection, and try another one only if none
//! does. So a replica that has no data yet must not accept connections, or it would answer that topics do
//! not exist. It listens from the moment at which it has data for the first time until it is removed.
//! The first connections wait in the kernel until it has caught up (`service/catch_up.rs`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::connection::ConnectionLimits;
use signpost_remoting::listen::{self, BACKLOG};
use signpost_remoting::server::{self, Listener, SecuredListener};
use signpost_remoting::{FrameLimits, ServerLimits};
use signpost_tls::PortSecurity;
use tokio::net::TcpSocket;
use tokio_util::sync::CancellationToken;

use super::Gateway;
use crate::config::NodeConfig;
use crate::service::NameService;

/// How long a stop waits for answers that are under way.
const DRAIN: Duration = Duration::from_secs(5);

/// At the limit of connections, those on which no request has arrived for this long are closed to make room for new ones.
/// Hardly any answer takes longer.
const SILENCE_MIN: Duration = Duration::from_secs(2);

/// An address on which this process will listen. Until then connections are refused.
#[derive(Debug)]
pub struct ReservedAddress(TcpSocket);

impl ReservedAddress {
    /// Binds a socket to the address.
    ///
    /// # Errors
    /// The address is in use, or does not belong to this machine.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        listen::bind(address).map(Self)
    }

    /// The address, with the port that the system has chosen if port 0 was given.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Waits until the replica has data, and then serves connections until `shutdown` or until the replica is removed.
///
/// # Errors
/// The system does not let the process listen on the address.
pub async fn serve_secured(
    service: Arc<NameService>,
    reserved: ReservedAddress,
    security: PortSecurity,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let mut status = service.log.watch();
    let decided = status.wait_for(|status| status.initialized || status.removed || status.stopped);
    let has_data =
        async { decided.await.is_ok_and(|status| status.initialized && !status.removed) };
    if shutdown.run_until_cancelled(has_data).await == Some(true) {
        let address = reserved.local_addr()?;
        let listener = SecuredListener::new(reserved.0.listen(BACKLOG)?, security);
        shutdown.run_until_cancelled(service.first_catch_up.wait()).await;
        tracing::info!(remoting = %address, "serving RocketMQ's protocol");
        serve_on(service, listener, shutdown).await;
    }
    Ok(())
}

/// Serves the connections of this listener until `shutdown`, or until the replica is removed.
pub async fn serve_on<L: Listener>(
    service: Arc<NameService>,
    listener: L,
    shutdown: CancellationToken,
) {
    let limits = limits_of(&service.config);
    let mut status = service.log.watch();
    let gateway = Arc::new(Gateway::new(service));
    let closing = shutdown.child_token();
    let serving = server::serve(listener, gateway, limits, closing.clone());
    let removal = async {
        if status.wait_for(|status| status.removed).await.is_ok() {
            tracing::info!("no longer serving RocketMQ's protocol: this replica was removed");
            closing.cancel();
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = serving => {}
        () = removal => {}
    }
}

/// The limits of the server. The largest frames are registrations.
fn limits_of(config: &NodeConfig) -> ServerLimits {
    let header = FrameLimits::default().max_header_bytes;
    let max_frame_bytes = config.limits.registration_bytes.saturating_add(header);
    ServerLimits {
        connection: ConnectionLimits {
            frame: FrameLimits { max_frame_bytes, max_header_bytes: header },
            max_in_flight: config.remoting.requests_in_flight,
            ..ConnectionLimits::default()
        },
        max_connections: config.remoting.connections,
        max_connections_option: "--remoting-connections-max",
        silence: Some(SILENCE_MIN),
        drain: DRAIN,
    }
}
