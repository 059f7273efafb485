//! How a replica listens and dials. This file has real sockets. A simulation replaces them. [`secured`] adds TLS to
//! either.

mod resolver;
mod tls;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, lookup_host};

pub use self::tls::{secured, secured_dialling};

/// A byte stream between two replicas.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Stream for T {}

/// A boxed future of the network's operations.
pub type NetworkFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A bound listener.
pub trait Listener: Send + 'static {
    /// The next connection and where it comes from.
    fn accept(&mut self) -> NetworkFuture<'_, (Box<dyn Stream>, SocketAddr)>;
}

/// Dials other replicas.
pub trait Network: Send + Sync + 'static {
    /// Dials `address`, `host:port`. The host name is resolved at each call, because a peer may move.
    fn dial<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Box<dyn Stream>>;

    /// How many round trips dialling takes at most.
    fn round_trips(&self) -> u32 {
        1
    }
}

/// TCP of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn dial<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Box<dyn Stream>> {
        let sockets = resolver::resolve(address, lookup_host(address.to_owned()));
        Box::pin(async move { prepare(TcpStream::connect(&*sockets.await?).await?) })
    }
}

/// Sets `TCP_NODELAY`, so that small messages are sent at once, and keepalive, which detects a peer that has vanished.
fn prepare(stream: TcpStream) -> io::Result<Box<dyn Stream>> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(30))
        .with_interval(Duration::from_secs(10))
        .with_retries(3);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(Box::new(stream))
}

impl Listener for TcpListener {
    fn accept(&mut self) -> NetworkFuture<'_, (Box<dyn Stream>, SocketAddr)> {
        Box::pin(async move {
            let (stream, from) = TcpListener::accept(self).await?;
            Ok((prepare(stream)?, from))
        })
    }
}
