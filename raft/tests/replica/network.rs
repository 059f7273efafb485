//! TCP that a test can make slow, hold up, or cut.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use signpost_raft::network::{Network, NetworkFuture, Stream, Tcp};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

const CHUNK_BYTES: usize = 16 * 1024;

/// How much time a narrow link makes up for. Otherwise each late wake-up of its task would make it narrower.
const CATCH_UP: Duration = Duration::from_millis(100);

/// A fault on the network path to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Nothing arrives, and neither end learns of it.
    Held,
    /// Connections are reset and refused, as by a firewall.
    Refused,
}

/// The network of one replica. It affects the connections that the replica dials, in both directions.
#[derive(Clone, Default)]
pub(crate) struct TestNetwork {
    one_way: Duration,
    mebibyte: Duration,
    troubles: watch::Sender<BTreeMap<String, Trouble>>,
    refused: Arc<AtomicUsize>,
}

impl TestNetwork {
    /// A network on which everything takes `one_way` to arrive, and a connection takes `mebibyte` for each MiB.
    pub(crate) fn slow(one_way: Duration, mebibyte: Duration) -> TestNetwork {
        TestNetwork { one_way, mebibyte, ..TestNetwork::default() }
    }

    pub(crate) fn set(&self, address: &str, trouble: Trouble) {
        self.troubles.send_modify(|troubles| _ = troubles.insert(address.to_owned(), trouble));
    }

    /// Ends all troubles.
    pub(crate) fn heal(&self) {
        self.troubles.send_modify(BTreeMap::clear);
    }

    /// How many attempts to connect were refused.
    pub(crate) fn refused(&self) -> usize {
        self.refused.load(Ordering::Relaxed)
    }

    async fn wait_until_open(&self, address: &str) -> io::Result<()> {
        let mut troubles = self.troubles.subscribe();
        let open = troubles.wait_for(|troubles| troubles.get(address) != Some(&Trouble::Held));
        let is_refused = open.await.expect("the sender is alive").contains_key(address);
        if is_refused { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(()) }
    }

    /// Carries bytes in one direction until an end closes.
    async fn carry(
        &self,
        address: &str,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sent, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(1024);
        let reading = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            let mut free_at = Instant::now();
            while let read @ 1.. = from.read(&mut buffer).await? {
                let taken = self.mebibyte.mul_f64(read as f64 / 1_048_576.0);
                free_at = free_at.max(Instant::now() - CATCH_UP) + taken;
                sleep_until(free_at).await;
                let chunk = (Instant::now() + self.one_way, buffer[..read].to_vec());
                sent.send(chunk).await.map_err(io::Error::other)?;
            }
            drop(sent);
            Ok(())
        };
        let writing = async {
            while let Some((due, bytes)) = arriving.recv().await {
                sleep_until(due).await;
                self.wait_until_open(address).await?;
                to.write_all(&bytes).await?;
            }
            Ok(())
        };
        tokio::try_join!(reading, writing).map(|_| ())
    }
}

impl Network for TestNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Box<dyn Stream>> {
        Box::pin(async move {
            sleep(self.one_way * 2).await;
            if let Err(refused) = self.wait_until_open(address).await {
                self.refused.fetch_add(1, Ordering::Relaxed);
                return Err(refused);
            }
            let (near, far) = duplex(64 * 1024);
            let (from_near, to_near) = split(far);
            let (from_peer, to_peer) = split(Tcp.dial(address).await?);
            let (network, address) = (self.clone(), address.to_owned());
            tokio::spawn(async move {
                let mut troubles = network.troubles.subscribe();
                // As soon as one branch ends, this task ends and drops the connection.
                tokio::select! {
                    _ = network.carry(&address, from_near, to_peer) => {}
                    _ = network.carry(&address, from_peer, to_near) => {}
                    _ = troubles.wait_for(|all| all.get(&address) == Some(&Trouble::Refused)) => {}
                }
            });
            Ok(Box::new(near) as Box<dyn Stream>)
        })
    }
}
