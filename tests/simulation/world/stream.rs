//! What a program sees of the network: streams, listeners, dialling.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::net::{Backlog, HostId, Item, Net, Pipe, PipeId};

/// The most bytes that a pipe holds, in flight or unread.
const WINDOW: usize = 64 * 1024;

/// A process's network interface.
#[derive(Clone)]
pub(crate) struct Nic {
    pub(super) net: Net,
    pub(super) host: HostId,
    pub(super) life: u64,
}

impl Nic {
    /// Listens on a port, in place of an earlier listener.
    pub(crate) fn bind(&self, port: u16) -> Listener {
        let former = self.net.state().host(self.host).backlogs.insert(port, Backlog::default());
        drop(former);
        Listener { nic: self.clone(), port }
    }

    /// A port of this host, whether anything listens there or not.
    pub(crate) fn address(&self, port: u16) -> SocketAddr {
        address(self.host, port)
    }

    /// Dials `name:port`.
    pub(crate) async fn dial(&self, address: &str) -> io::Result<Stream> {
        let ends = address.rsplit_once(':');
        let parsed = ends.and_then(|(name, port)| Some((name, port.parse::<u16>().ok()?)));
        let (name, port) = parsed.ok_or(ErrorKind::InvalidInput)?;
        let stream = self.send_syn(name, port)?;
        let accepted = poll_fn(|context| {
            let mut state = self.net.state();
            let pipe = state.pipes.get_mut(&stream.incoming).ok_or(ErrorKind::NotConnected)?;
            if !pipe.accepted && !pipe.reset {
                pipe.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(if pipe.reset { Err(ErrorKind::ConnectionRefused) } else { Ok(()) })
        });
        accepted.await?;
        Ok(stream)
    }

    fn send_syn(&self, name: &str, port: u16) -> io::Result<Stream> {
        let mut state = self.net.state();
        let unknown = || io::Error::new(ErrorKind::NotFound, format!("no host {name}"));
        let to = state.names.get(name).copied().ok_or_else(unknown)?;
        let (there, back) = (state.next_number(), state.next_number());
        state.pipes.insert(there, Pipe { from: self.host, to, twin: back, ..Pipe::default() });
        state.pipes.insert(back, Pipe { from: to, to: self.host, twin: there, ..Pipe::default() });
        state.send(there, Item::Syn(port));
        Ok(Stream { nic: self.clone(), incoming: back, outgoing: there })
    }
}

/// A bound port.
pub(crate) struct Listener {
    nic: Nic,
    port: u16,
}

impl Drop for Listener {
    /// Whoever dials it is refused from now on.
    fn drop(&mut self) {
        let backlog = self.nic.net.state().host(self.nic.host).backlogs.remove(&self.port);
        // Its streams lock the state when they are dropped.
        drop(backlog);
    }
}

impl Listener {
    pub(crate) async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        poll_fn(|context| {
            let mut state = self.nic.net.state();
            let backlog = state.host(self.nic.host).backlogs.get_mut(&self.port);
            let backlog = backlog.ok_or(ErrorKind::NotConnected)?;
            let Some((stream, from)) = backlog.streams.pop_front() else {
                backlog.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(Ok((stream, address(from, 0))))
        })
        .await
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.nic.address(self.port)
    }
}

pub(super) fn address(host: HostId, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host as u8], port))
}

/// One end of a connection.
pub(crate) struct Stream {
    pub(super) nic: Nic,
    pub(super) incoming: PipeId,
    pub(super) outgoing: PipeId,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.nic.net.change(|state| {
            let pipe = state.pipes.get_mut(&self.incoming).ok_or(ErrorKind::NotConnected)?;
            if pipe.reset {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
            let Some(first) = pipe.ready.front_mut() else {
                if pipe.fin {
                    return Poll::Ready(Ok(()));
                }
                pipe.reader = Some(context.waker().clone());
                return Poll::Pending;
            };
            let taken = first.split_to(first.len().min(buffer.remaining()));
            if first.is_empty() {
                pipe.ready.pop_front();
            }
            pipe.bytes -= taken.len();
            let (from, writer) = (pipe.from, pipe.writer.take());
            state.wake(from, writer);
            buffer.put_slice(&taken);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.nic.net.state();
        let reset = state.pipes.get(&self.incoming).is_none_or(|pipe| pipe.reset);
        let pipe = state.pipes.get_mut(&self.outgoing).filter(|pipe| !pipe.writer_gone && !reset);
        let pipe = pipe.ok_or(ErrorKind::BrokenPipe)?;
        if pipe.bytes >= WINDOW {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let taken = bytes.len().min(WINDOW - pipe.bytes);
        if taken == 0 {
            return Poll::Ready(Ok(0));
        }
        pipe.bytes += taken;
        state.send(self.outgoing, Item::Data(Bytes::copy_from_slice(&bytes[..taken])));
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.nic.net.state();
        if state.pipes.get(&self.outgoing).is_some_and(|pipe| !pipe.writer_gone) {
            state.send(self.outgoing, Item::Fin);
            state.close(self.outgoing, |pipe| pipe.writer_gone = true);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut state = self.nic.net.state();
        if state.host(self.nic.host).life != self.nic.life {
            return;
        }
        let unread = state.pipes.get(&self.incoming).is_some_and(|pipe| !pipe.ready.is_empty());
        let shut = state.pipes.get(&self.outgoing).is_none_or(|pipe| pipe.writer_gone);
        if unread || !shut {
            state.send(self.outgoing, if unread { Item::Reset } else { Item::Fin });
        }
        state.close(self.outgoing, |pipe| pipe.writer_gone = true);
        state.close(self.incoming, |pipe| {
            pipe.reader_gone = true;
            pipe.ready.clear();
        });
    }
}
