//! Binds the ports of servers. `[::]` takes IPv4 too, as in Java, whatever `net.ipv6.bindv6only` says.

use std::io;
use std::net::SocketAddr;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, lookup_host};

/// Connections that wait in the kernel until they are accepted (RocketMQ's `serverSocketBacklog`).
pub const BACKLOG: u32 = 1024;

/// Binds a socket, which refuses connections until it listens.
///
/// # Errors
/// The address is in use, or does not belong to this machine.
pub fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    // A server that is restarted can bind the address at once.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Listens at the first address of `host:port` that can be bound.
///
/// # Errors
/// The host does not resolve, or none of its addresses can be bound.
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    let mut listener = Err(io::ErrorKind::NotFound.into());
    for address in lookup_host(address).await? {
        listener = listener.or_else(|_| bind(address)?.listen(BACKLOG));
    }
    listener
}
