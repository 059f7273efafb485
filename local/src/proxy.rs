//! A TCP proxy that also serves as a load balancer. It can hold back all data, or close all connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long connecting to a server may take before the next one is tried.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Passes each connection on to one of its servers, in turn, and skips those that refuse it. It ends when it is dropped.
#[derive(derive_more::Debug)]
pub struct Proxy {
    /// Where it listens.
    pub address: SocketAddr,
    /// The address from which the servers see its connections come.
    source: IpAddr,
    #[debug(skip)]
    servers: Servers,
    /// Counts connections across restarts, so that a client then reaches another server.
    turn: Arc<AtomicUsize>,
    is_cut: watch::Sender<bool>,
    accepting: Mutex<JoinSet<()>>,
    connections: Arc<Mutex<JoinSet<io::Result<()>>>>,
}

/// Returns the IPv4 addresses of the servers that there are now.
pub type Servers = Arc<dyn Fn() -> Vec<SocketAddr> + Send + Sync>;

impl Proxy {
    /// A proxy that does not listen yet.
    pub fn new(address: SocketAddr, source: IpAddr, servers: Servers) -> Self {
        let (turn, is_cut, accepting, connections) = Default::default();
        Self { address, source, servers, turn, is_cut, accepting, connections }
    }

    /// For tests: a proxy that listens on a free port of loopback. Panics if there is none.
    pub async fn start(servers: &[SocketAddr]) -> Self {
        let (host, servers) = (IpAddr::from(Ipv4Addr::LOCALHOST), servers.to_vec());
        let proxy = Self::new((host, 0).into(), host, Arc::new(move || servers.clone()));
        Self { address: proxy.listen().await.expect("a free port"), ..proxy }
    }

    /// Listens, unless it does already. Returns the bound address.
    pub async fn listen(&self) -> io::Result<SocketAddr> {
        let mut accepting = self.accepting.lock().await;
        if !accepting.is_empty() {
            return Ok(self.address);
        }
        let listener = TcpListener::bind(self.address).await?;
        let (bound, source, is_cut) = (listener.local_addr(), self.source, self.is_cut.subscribe());
        let (servers, connections) = (Arc::clone(&self.servers), Arc::clone(&self.connections));
        let turn = Arc::clone(&self.turn);
        accepting.spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                let turn = turn.fetch_add(1, Ordering::Relaxed);
                let (all, mut connections) = (servers(), connections.lock().await);
                let to = all.iter().copied().cycle().skip(turn).take(all.len()).collect();
                while connections.try_join_next().is_some() {}
                connections.spawn(pass(from, source, to, is_cut.clone()));
            }
        });
        bound
    }

    /// Stops listening, and closes every connection.
    pub async fn stop(&self) {
        self.accepting.lock().await.shutdown().await;
        self.close_all().await;
    }

    /// From now on nothing passes, not even the close of a connection, and neither end gets an error.
    pub fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// Lets data pass again, beginning with what was held back.
    pub fn restore(&self) {
        self.is_cut.send_replace(false);
    }

    /// Closes every connection, as a load balancer does that is restarted.
    pub async fn close_all(&self) {
        self.connections.lock().await.shutdown().await;
    }
}

/// Forwards one connection. However this ends, it drops both streams, which tells both ends.
async fn pass(
    mut from: TcpStream,
    source: IpAddr,
    to: Vec<SocketAddr>,
    is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    until_restored(&mut is_cut.clone()).await;
    let mut to = dial_first(source, to).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((from_read, from_write), (to_read, to_write)) = (from.split(), to.split());
    let there = one_way(from_read, to_write, is_cut.clone());
    let back = one_way(to_read, from_write, is_cut);
    tokio::try_join!(there, back).map(drop)
}

async fn dial_first(source: IpAddr, servers: Vec<SocketAddr>) -> io::Result<TcpStream> {
    for server in servers {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        if let Ok(Ok(stream)) = timeout(DIAL_TIMEOUT, socket.connect(server)).await {
            return Ok(stream);
        }
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

async fn one_way(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut bytes = vec![0; 64 * 1024];
    loop {
        let read = from.read(&mut bytes).await;
        until_restored(&mut is_cut).await;
        match read? {
            0 => return to.shutdown().await,
            length => to.write_all(&bytes[..length]).await?,
        }
    }
}

async fn until_restored(is_cut: &mut watch::Receiver<bool>) {
    // This cannot fail, because the sender outlives every connection.
    let _ = is_cut.wait_for(|is_cut| !is_cut).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Ports;

    #[tokio::test]
    async fn connections_go_to_who_accepts_and_end_with_the_proxy() {
        let localhost = IpAddr::from([127, 0, 0, 1]);
        let replica = TcpListener::bind((localhost, 0)).await.expect("a port");
        let mut ports = Ports::default();
        let [at, gone] = [(); 2].map(|()| ports.take().expect("a port"));
        let behind = [gone, replica.local_addr().expect("bound")];
        let host = IpAddr::from([127, 0, 0, 2]);
        let proxy = Proxy::new(at, host, Arc::new(move || behind.to_vec()));
        for _ in 0..2 {
            proxy.listen().await.expect("it listens");
            let mut client = TcpStream::connect(at).await.expect("accepted");
            client.write_all(b"x").await.expect("written");
            let (mut end, from) = replica.accept().await.expect("passed on");
            assert_eq!(from.ip(), host);
            let mut read = [0; 1];
            end.read_exact(&mut read).await.expect("passed on");
            proxy.stop().await;
            assert_eq!(end.read(&mut read).await.expect("an end"), 0);
            assert_eq!(client.read(&mut read).await.expect("an end"), 0);
            // A child that another test is starting keeps the listener for a moment.
            let refused = async { while TcpStream::connect(at).await.is_ok() {} };
            timeout(Duration::from_secs(30), refused).await.expect("it is gone");
        }
    }
}
