//! A proxy between programs. It passes connections on, and can hold up what passes, or close them all.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// One address before one program, or several. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    is_cut: watch::Sender<bool>,
    connections: Arc<Mutex<JoinSet<io::Result<()>>>>,
    _accepting: AbortOnDropHandle<()>,
}

impl Proxy {
    /// Passes each connection on to one of `to`, in turn; those that refuse it are passed over.
    pub(crate) async fn start(to: &[SocketAddr]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let (is_cut, watched) = watch::channel(false);
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let (passed, mut to) = (Arc::clone(&connections), to.to_vec());
        let accepting = tokio::spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                passed.lock().spawn(pass(from, to.clone(), watched.clone()));
                to.rotate_left(1);
            }
        });
        Self { address, is_cut, connections, _accepting: AbortOnDropHandle::new(accepting) }
    }

    /// From now on nothing passes, no end of a connection either, and nobody is told.
    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// Everything passes again, what was held up first.
    pub(crate) fn restore(&self) {
        self.is_cut.send_replace(false);
    }

    /// Closes every connection, as a load balancer does that is restarted.
    pub(crate) async fn close_all(&self) {
        let mut connections = std::mem::take(&mut *self.connections.lock());
        connections.shutdown().await;
    }
}

/// Whatever ends it, both ends learn of it when the streams are dropped.
async fn pass(
    mut from: TcpStream,
    to: Vec<SocketAddr>,
    is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    until_restored(&mut is_cut.clone()).await;
    // It tries one after the other.
    let mut to = TcpStream::connect(&to[..]).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((from_read, from_write), (to_read, to_write)) = (from.split(), to.split());
    let there = one_way(from_read, to_write, is_cut.clone());
    let back = one_way(to_read, from_write, is_cut);
    tokio::try_join!(there, back).map(drop)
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
    // Its sender outlives every connection.
    let _ = is_cut.wait_for(|is_cut| !is_cut).await;
}
