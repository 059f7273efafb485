//! A proxy in front of each replica's peer port. It reads from the handshake which replica dials, so that each direction
//! between two replicas can be cut, delayed or disturbed separately.
//!
//! A cut holds data back until the link works again. Real packet loss has the same effect, because TCP sends the data
//! again until it arrives.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_local::plan::ReplicaPlan;
use signpost_local::ports::Ports;
use signpost_raft::codec;
use signpost_raft::machine::NodeId;
use signpost_raft::peer::hello::Hello;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::{LOSS_PERCENT, Link, Trouble, Troubles};

/// The largest first frame that the proxy reads. The replicas have the same limit.
const HELLO_BYTES_MAX: usize = 64 * 1024;
/// A frame's length and its number precede the message.
const LENGTH_BYTES: usize = 4;
const NUMBER_BYTES: usize = 8;
/// The size of the pieces in which data is read, and how many pieces may wait in one direction.
const PIECE_BYTES: usize = 16 * 1024;
const PIECES_MAX: usize = 64;
/// How long a slow link delays each piece.
const SLOW: Duration = Duration::from_millis(60);
/// How long a piece takes to a replica that is far away.
const FAR: Duration = Duration::from_millis(40);
/// How long a lossy link delays a piece whose packets it has "lost". This stands for the sender's retransmission.
const LOST: Duration = Duration::from_millis(200);

/// The state of all links. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Links {
    /// How long a message takes from one replica to another while the link works.
    usual: Duration,
    pub(super) troubles: watch::Sender<Troubles>,
}

#[derive(Debug, Default)]
pub(crate) struct Proxies {
    pub(super) links: Links,
    /// The ports of all processes.
    pub(super) ports: Mutex<Ports>,
    /// Only running replicas have a listener: the port of any other refuses connections, so its proxy must too.
    listening: Mutex<BTreeMap<NodeId, JoinSet<()>>>,
    wires: Arc<Mutex<JoinSet<io::Result<()>>>>,
}

impl Proxies {
    /// Proxies that simulate this round-trip time between replicas.
    pub(super) fn new(round_trip: Duration) -> Proxies {
        Proxies { links: Links { usual: round_trip / 2, ..Links::default() }, ..Proxies::default() }
    }

    /// Refuses connections to a replica that has ended. Its open connections end by themselves.
    pub(super) async fn close(&self, node: NodeId) {
        let mut listening = self.listening.lock().remove(&node).unwrap_or_default();
        // The port stays in use until the listener's task has ended.
        listening.shutdown().await;
    }

    /// Passes connections on to a replica that starts.
    pub(super) async fn open(&self, node: NodeId, plan: &ReplicaPlan) -> io::Result<()> {
        self.close(node).await;
        let Some(behind) = plan.peer_listen else { return Ok(()) };
        let listener = TcpListener::bind(plan.peer).await?;
        let (links, wires) = (self.links.clone(), Arc::clone(&self.wires));
        self.listening.lock().entry(node).or_default().spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                let mut wires = wires.lock();
                // The result is ignored: however the task ends, it drops both streams, which tells both ends.
                wires.spawn(pass(node, from, behind, links.clone()));
                while wires.try_join_next().is_some() {}
            }
        });
        Ok(())
    }
}

async fn pass(node: NodeId, mut from: TcpStream, to: SocketAddr, links: Links) -> io::Result<()> {
    from.set_nodelay(true)?;
    let (hello, who) = first_frame(&mut from).await?;
    // Dialling takes packets both ways.
    wait_while_cut(&links, (who, node)).await;
    wait_while_cut(&links, (node, who)).await;
    // Opening a connection takes one round trip before any data passes.
    let far = links.troubles.borrow().get(&(who, node)) == Some(&Trouble::Far);
    sleep(if far { FAR } else { links.usual } * 2).await;
    let mut to = TcpStream::connect(to).await?;
    to.set_nodelay(true)?;
    to.write_all(&hello).await?;
    let ((from_read, from_write), (to_read, to_write)) = (from.split(), to.split());
    let there = one_way(from_read, to_write, &links, (who, node));
    let back = one_way(to_read, from_write, &links, (node, who));
    tokio::try_join!(there, back).map(drop)
}

/// The bytes of the handshake's first frame, and the replica that sent it.
async fn first_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(Vec<u8>, NodeId)> {
    let length = from.read_u32().await?;
    let (mut frame, length) = (length.to_be_bytes().to_vec(), length as usize);
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    if !(NUMBER_BYTES..=HELLO_BYTES_MAX).contains(&length) {
        return Err(invalid("no handshake of a replica"));
    }
    frame.resize(LENGTH_BYTES + length, 0);
    from.read_exact(&mut frame[LENGTH_BYTES..]).await?;
    let hello = codec::decode::<Hello>(&frame[LENGTH_BYTES + NUMBER_BYTES..]);
    let who = hello.map_err(|error| invalid(&error.to_string()))?.from;
    Ok((frame, who))
}

/// Passes pieces on, each at its time and in their order, until the source ends.
async fn one_way(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    links: &Links,
    link: Link,
) -> io::Result<()> {
    let (put, mut take) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let reading = async move {
        for count in 1_u64.. {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            if from.read_buf(&mut piece).await? == 0 {
                break;
            }
            let delay = match links.troubles.borrow().get(&link) {
                Some(Trouble::Slow) => SLOW,
                Some(Trouble::Far) => FAR,
                // Spread evenly and not at random: the count decides which piece is held up.
                Some(Trouble::Lossy) if count * 37 % 100 < LOSS_PERCENT => LOST,
                _ => links.usual,
            };
            if put.send((Instant::now() + delay, piece)).await.is_err() {
                break;
            }
        }
        Ok::<_, io::Error>(())
    };
    let writing = async move {
        while let Some((due, piece)) = take.recv().await {
            sleep_until(due).await;
            wait_while_cut(links, link).await;
            to.write_all(&piece).await?;
        }
        wait_while_cut(links, link).await;
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(|_| ())
}

async fn wait_while_cut(links: &Links, link: Link) {
    let is_whole = |troubles: &Troubles| troubles.get(&link) != Some(&Trouble::Cut);
    // This cannot fail, because `links` holds the sender.
    let _ = links.troubles.subscribe().wait_for(is_whole).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cut_holds_one_direction_up_and_loses_nothing() {
        let links = Links::default();
        let troubles = links.troubles.clone();
        let (mut near, from) = tokio::io::duplex(64);
        let (to, mut far) = tokio::io::duplex(64);
        let passing = tokio::spawn(async move { one_way(from, to, &links, (1, 2)).await });
        near.write_all(b"before").await.expect("written");
        let mut read = [0; 6];
        far.read_exact(&mut read).await.expect("passed");
        assert_eq!(&read, b"before");

        troubles.send_replace(BTreeMap::from([((1, 2), Trouble::Cut)]));
        near.write_all(b"during").await.expect("written");
        let held = tokio::time::timeout(Duration::from_millis(50), far.read_exact(&mut read));
        assert!(held.await.is_err(), "held up");
        troubles.send_replace(Troubles::default());
        far.read_exact(&mut read).await.expect("passed");
        assert_eq!(&read, b"during");
        drop(near);
        passing.await.expect("no panic").expect("ended well");
    }

    #[tokio::test]
    async fn strangers_are_not_passed_on() {
        let mut short: &[u8] = &[0, 0, 0, 1, 9];
        assert!(first_frame(&mut short).await.is_err());
        let mut long: &[u8] = &[0xff, 0, 0, 0, 9];
        assert!(first_frame(&mut long).await.is_err());
    }
}
