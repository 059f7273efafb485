//! A listener for connections in memory.

use std::io;
use std::net::SocketAddr;

use signpost_remoting::server::Listener;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

/// The host that all connections come from.
pub const HOST: &str = "192.0.2.1";

/// The address that all connections come from.
pub fn peer() -> SocketAddr {
    SocketAddr::new(HOST.parse().expect("an address"), 4711)
}

/// Accepts each stream that is sent into the channel.
pub struct Arrivals(pub mpsc::UnboundedReceiver<DuplexStream>);

impl Listener for Arrivals {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, peer())),
            None => std::future::pending().await,
        }
    }
}
