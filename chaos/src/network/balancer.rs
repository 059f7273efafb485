//! A load balancer before the replicas' port 9876: one address for all, and each connection goes to one
//! replica that accepts it. Replicas see connections from the balancer's host, not from those of the brokers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::workload::settings::{Replica, Replicas};

/// How long a replica may take to accept a connection.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The balancer, whether it runs or not.
pub(crate) struct Balancer {
    /// Where it listens.
    pub(crate) at: SocketAddr,
    /// The host that its connections to the replicas come from.
    host: IpAddr,
    /// Where the replicas accept stock programs.
    behind: Replicas,
    turn: Arc<AtomicUsize>,
    running: Mutex<JoinSet<()>>,
}

impl Balancer {
    /// One that listens here once it is started.
    pub(crate) fn new(at: SocketAddr, host: IpAddr, behind: Replicas) -> Balancer {
        Balancer { at, host, behind, turn: Arc::default(), running: Mutex::default() }
    }

    /// Starts it, unless it runs.
    pub(crate) async fn start(&self) -> io::Result<()> {
        let mut running = self.running.lock().await;
        if !running.is_empty() {
            return Ok(());
        }
        let listener = TcpListener::bind(self.at).await?;
        let (host, behind, turn) = (self.host, Arc::clone(&self.behind), Arc::clone(&self.turn));
        running.spawn(async move {
            let mut passing = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while passing.try_join_next().is_some() {}
                passing.spawn(pass(client, host, behind(), turn.fetch_add(1, Ordering::Relaxed)));
            }
        });
        Ok(())
    }

    /// Ends it, and with it every connection.
    pub(crate) async fn stop(&self) {
        self.running.lock().await.shutdown().await;
    }
}

/// Passes a connection on to the first replica that accepts it, beginning with the one whose turn it is.
async fn pass(mut client: TcpStream, host: IpAddr, behind: Vec<Replica>, turn: usize) {
    for (_, replica) in behind.iter().cycle().skip(turn).take(behind.len()) {
        if let Ok(Ok(mut replica)) = timeout(DIAL_TIMEOUT, dial_from(host, replica)).await {
            // Whatever ends it, both ends learn of it when the streams are dropped.
            let _ = copy_bidirectional(&mut client, &mut replica).await;
            return;
        }
    }
}

async fn dial_from(host: IpAddr, to: &str) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((host, 0).into())?;
    let stream = socket.connect(to.parse().map_err(io::Error::other)?).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use signpost_local::ports::Ports;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn connections_go_to_who_accepts_and_end_with_the_balancer() {
        let localhost = IpAddr::from([127, 0, 0, 1]);
        let replica = TcpListener::bind((localhost, 0)).await.expect("a port");
        let mut ports = Ports::default();
        let [at, gone] = [(); 2].map(|()| ports.take().expect("a port"));
        let behind = [gone, replica.local_addr().expect("bound")].map(|at| (0, at.to_string()));
        let host = IpAddr::from([127, 0, 0, 2]);
        let balancer = Balancer::new(at, host, Arc::new(move || behind.to_vec()));
        for _ in 0..2 {
            balancer.start().await.expect("it listens");
            let mut client = TcpStream::connect(at).await.expect("accepted");
            client.write_all(b"x").await.expect("written");
            let (mut end, from) = replica.accept().await.expect("passed on");
            assert_eq!(from.ip(), host);
            let mut read = [0; 1];
            end.read_exact(&mut read).await.expect("passed on");
            balancer.stop().await;
            assert_eq!(end.read(&mut read).await.expect("an end"), 0);
            assert_eq!(client.read(&mut read).await.expect("an end"), 0);
            assert!(TcpStream::connect(at).await.is_err(), "it is gone");
        }
    }
}
