//! A proxy before each replica's peers' port: who dials is read from the handshake, so that each
//! direction between two replicas can be cut, delayed or disturbed by itself.
//!
//! A cut holds data up, as the loss of packets does: TCP sends it again until it arrives, so what
//! was held up passes when the link works again.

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

/// The largest first frame that is looked into; the replicas' own limit.
const HELLO_BYTES_MAX: usize = 64 * 1024;
/// A frame's length and its number stand before the message.
const LENGTH_BYTES: usize = 4;
const NUMBER_BYTES: usize = 8;
/// What is read at once, and how many such pieces wait for their time.
const PIECE_BYTES: usize = 16 * 1024;
const PIECES_MAX: usize = 64;
/// How long a slow link keeps each piece.
const SLOW: Duration = Duration::from_millis(60);
/// How long a piece takes to a replica that is far away.
const FAR: Duration = Duration::from_millis(40);
/// How long a lossy link keeps a piece whose packets it has "lost": the sender's next try.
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
    /// Only for replicas that run: the port of any other refuses, so its proxy must.
    listening: Mutex<BTreeMap<NodeId, JoinSet<()>>>,
    wires: Arc<Mutex<JoinSet<io::Result<()>>>>,
}

impl Proxies {
    /// Proxies before replicas that are so far from each other, there and back.
    pub(super) fn new(round_trip: Duration) -> Proxies {
        Proxies { links: Links { usual: round_trip / 2, ..Links::default() }, ..Proxies::default() }
    }

    /// Refuses connections to a replica that has ended. Its open connections end by themselves.
    pub(super) async fn close(&self, node: NodeId) {
        let mut listening = self.listening.lock().remove(&node).unwrap_or_default();
        // Until then the port is taken.
        listening.shutdown().await;
    }

    /// The replica starts: connections are passed on to it.
    pub(super) async fn open(&self, node: NodeId, plan: &ReplicaPlan) -> io::Result<()> {
        self.close(node).await;
        let Some(behind) = plan.peer_listen else { return Ok(()) };
        let listener = TcpListener::bind(plan.peer).await?;
        let (links, wires) = (self.links.clone(), Arc::clone(&self.wires));
        self.listening.lock().entry(node).or_default().spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                let mut wires = wires.lock();
                // Whatever ends it, both ends learn of it when the wire is dropped.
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
    // A connection takes one way there and back before anything passes over it.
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
