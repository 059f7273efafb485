//! The replicas' addresses, and the simulated network as their ports need it: for peers, for the HTTP API and for stock
//! programs.

use std::io;
use std::net::SocketAddr;

use signpost_client::{BoxedStream, Dial, Dialing};
use signpost_raft::machine::NodeId;
use signpost_raft::network::{self, Network, NetworkFuture};

use crate::world::stream::{Listener, Nic, Stream};

pub(crate) const PEER_PORT: u16 = 7876;
pub(crate) const HTTP_PORT: u16 = 8876;
pub(crate) const REMOTING_PORT: u16 = 9876;

/// The name of a replica's host.
pub(crate) fn host(node: NodeId) -> String {
    format!("replica-{node}")
}

/// Where a replica's peers dial it.
pub(crate) fn peer_address(node: NodeId) -> String {
    format!("{}:{PEER_PORT}", host(node))
}

/// Where clients dial a replica.
pub(crate) fn http_address(node: NodeId) -> String {
    format!("{}:{HTTP_PORT}", host(node))
}

/// Where stock programs dial a replica.
pub(crate) fn remoting_address(node: NodeId) -> String {
    format!("{}:{REMOTING_PORT}", host(node))
}

impl Dial for Nic {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move { Ok(Box::new(Nic::dial(self, address).await?) as BoxedStream) })
    }
}

impl Network for Nic {
    fn dial<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Box<dyn network::Stream>> {
        Box::pin(async move { Ok(Box::new(Nic::dial(self, address).await?) as _) })
    }
}

impl network::Listener for Listener {
    fn accept(&mut self) -> NetworkFuture<'_, (Box<dyn network::Stream>, SocketAddr)> {
        Box::pin(async move {
            let (stream, from) = Listener::accept(self).await?;
            Ok((Box::new(stream) as Box<dyn network::Stream>, from))
        })
    }
}

impl axum::serve::Listener for Listener {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        match Listener::accept(self).await {
            Ok(accepted) => accepted,
            // This listener belongs to a process that has ended, so nothing more comes.
            Err(_) => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address())
    }
}

impl signpost_remoting::server::Listener for Listener {
    type Io = Stream;

    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        Listener::accept(self).await
    }
}
