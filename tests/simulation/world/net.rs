//! The simulated network, as hosts and their streams use it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use signpost_chaos::random::Random;
use signpost_testkit::lock;

use super::pipes::{Backlog, Due, Item, NetworkState, Pipe, PipeId};
pub(crate) use super::pipes::{HostId, Latency, Link};
use super::stream::{Nic, Stream, address};

/// Bytes on their way and unread, at most, in a pipe.
const WINDOW: usize = 64 * 1024;

/// The network. Clones are handles.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<NetworkState>>);

impl Net {
    pub(super) fn new(mut random: Random, latency: Latency) -> Net {
        let random = Random::fork(random.next(), 77);
        Net(Arc::new(Mutex::new(NetworkState {
            now: Duration::ZERO,
            random,
            latency,
            hosts: BTreeMap::new(),
            names: BTreeMap::new(),
            links: BTreeMap::new(),
            stalled: BTreeSet::new(),
            backlogs: BTreeMap::new(),
            pipes: BTreeMap::new(),
            due: BTreeMap::new(),
            numbers: 0,
            woken: Vec::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        lock(&self.0)
    }

    /// Changes the state, then wakes whom that woke: a waker may drop a stream, which comes back here.
    fn change<T>(&self, change: impl FnOnce(&mut NetworkState) -> T) -> T {
        let mut state = self.state();
        let changed = change(&mut state);
        let woken = std::mem::take(&mut state.woken);
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        changed
    }

    /// Delivers what has arrived by `now`.
    pub(super) fn advance(&self, now: Duration) {
        self.change(|state| {
            state.now = now;
            while let Some(first) = state.due.first_entry() {
                if first.key().0 > now {
                    break;
                }
                match first.remove() {
                    Due::Arrival(pipe) => state.deliver(pipe, self),
                    Due::GivingUp(pipe) => state.give_up(pipe),
                }
            }
        });
    }

    pub(super) fn power_on(&self, id: HostId, name: &str) -> Nic {
        let mut state = self.state();
        state.names.insert(name.to_owned(), id);
        state.names.insert(address(id, 0).ip().to_string(), id);
        let host = state.hosts.entry(id).or_default();
        host.powered = true;
        Nic { net: self.clone(), host: id, life: host.life }
    }

    /// The process has ended, and so have its streams.
    pub(super) fn end_life(&self, id: HostId) {
        let unaccepted = self.state().take_backlogs(id);
        // These are closed as the process's others were.
        drop(unaccepted);
        let asleep = self.state().next_life(id);
        drop(asleep);
    }

    /// The machine is gone with all that its kernel knew.
    pub(super) fn power_off(&self, id: HostId) {
        let gone = {
            let mut state = self.state();
            let state = &mut *state;
            let Some(host) = state.hosts.get_mut(&id) else { return };
            host.powered = false;
            for (number, pipe) in &mut state.pipes {
                if pipe.to == id {
                    pipe.reader_gone = true;
                    pipe.ready.clear();
                }
                if pipe.from == id {
                    pipe.writer_gone = true;
                    if state.stalled.remove(number) {
                        pipe.pending.clear();
                    }
                }
            }
            state.pipes.retain(|_, pipe| !pipe.is_over());
            (state.next_life(id), state.take_backlogs(id))
        };
        drop(gone);
    }

    pub(super) fn freeze(&self, id: HostId) {
        if let Some(host) = self.state().hosts.get_mut(&id) {
            host.frozen = true;
        }
    }

    pub(super) fn thaw(&self, id: HostId) -> Vec<Waker> {
        let mut state = self.state();
        let Some(host) = state.hosts.get_mut(&id) else { return Vec::new() };
        host.frozen = false;
        std::mem::take(&mut host.asleep)
    }

    /// Changes the link from one host to another.
    pub(crate) fn set_link(&self, from: HostId, to: HostId, change: impl FnOnce(&mut Link)) {
        let mut state = self.state();
        let usual = state.usual_link();
        let link = state.links.entry((from, to)).or_insert(usual);
        let was_cut = link.cut;
        change(link);
        if was_cut && !link.cut {
            state.resume(from, to);
        }
    }

    /// A firewall rule between two hosts: their connections end, and new ones are refused, until [`Net::repair`].
    pub(crate) fn refuse(&self, one: HostId, other: HostId) {
        for (from, to) in [(one, other), (other, one)] {
            self.set_link(from, to, |link| link.refuses = true);
        }
        self.change(|state| {
            let between =
                |pipe: &Pipe| [(one, other), (other, one)].contains(&(pipe.from, pipe.to));
            let pipes = state.pipes.iter().filter(|(_, pipe)| between(pipe));
            let pipes: Vec<PipeId> = pipes.map(|(number, _)| *number).collect();
            pipes.into_iter().for_each(|number| state.arrive(number, Item::Reset, self));
        });
    }

    /// Makes every link as it usually is.
    pub(crate) fn repair(&self) {
        let mut state = self.state();
        for ((from, to), link) in std::mem::take(&mut state.links) {
            if link.cut {
                state.resume(from, to);
            }
        }
    }

    /// Listens, in place of an earlier listener.
    pub(super) fn bind(&self, &Nic { host, life, .. }: &Nic, port: u16) {
        let backlog = Backlog { life, ..Backlog::default() };
        let former = self.state().backlogs.insert((host, port), backlog);
        drop(former);
    }

    /// Whoever dials it is refused from now on.
    pub(super) fn unbind(&self, &Nic { host, life, .. }: &Nic, port: u16) {
        let mut state = self.state();
        let own = state.backlogs.get(&(host, port)).is_some_and(|backlog| backlog.life == life);
        let backlog = if own { state.backlogs.remove(&(host, port)) } else { None };
        drop(state);
        drop(backlog);
    }

    pub(super) fn accept(
        &self,
        nic: &Nic,
        port: u16,
        waker: &Waker,
    ) -> Poll<io::Result<(Stream, HostId)>> {
        let mut state = self.state();
        let backlog = state.backlogs.get_mut(&(nic.host, port));
        let Some(backlog) = backlog.filter(|backlog| backlog.life == nic.life) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let Some(next) = backlog.streams.pop_front() else {
            backlog.waker = Some(waker.clone());
            return Poll::Pending;
        };
        Poll::Ready(Ok(next))
    }

    pub(super) fn dial(&self, nic: &Nic, name: &str, port: u16) -> io::Result<Stream> {
        let mut state = self.state();
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("no host {name}"));
        let to = state.names.get(name).copied().ok_or_else(unknown)?;
        let (there, back) = (state.next_number(), state.next_number());
        state.pipes.insert(there, Pipe::new(nic.host, to, back));
        state.pipes.insert(back, Pipe::new(to, nic.host, there));
        state.send(there, Item::Syn(port));
        Ok(Stream { nic: nic.clone(), incoming: back, outgoing: there })
    }

    /// Whether the other end has taken a connection.
    pub(super) fn connected(&self, incoming: PipeId, waker: &Waker) -> Poll<io::Result<()>> {
        let mut state = self.state();
        let Some(pipe) = state.pipes.get_mut(&incoming) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        match (pipe.accepted, pipe.reset) {
            (_, true) => Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into())),
            (true, _) => Poll::Ready(Ok(())),
            _ => {
                pipe.reader = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    /// Up to `most` bytes; none at the end.
    pub(super) fn read(
        &self,
        incoming: PipeId,
        most: usize,
        waker: &Waker,
    ) -> Poll<io::Result<Bytes>> {
        self.change(|state| {
            let Some(pipe) = state.pipes.get_mut(&incoming) else {
                return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
            };
            if pipe.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let Some(first) = pipe.ready.front_mut() else {
                if pipe.fin {
                    return Poll::Ready(Ok(Bytes::new()));
                }
                pipe.reader = Some(waker.clone());
                return Poll::Pending;
            };
            let taken = if first.len() > most {
                first.split_to(most)
            } else {
                pipe.ready.pop_front().unwrap_or_default()
            };
            pipe.bytes -= taken.len();
            let (from, writer) = (pipe.from, pipe.writer.take());
            state.wake(from, writer);
            Poll::Ready(Ok(taken))
        })
    }

    pub(super) fn write(
        &self,
        stream: &Stream,
        bytes: &[u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let Stream { incoming, outgoing, .. } = *stream;
        let mut state = self.state();
        let reset = state.pipes.get(&incoming).is_none_or(|pipe| pipe.reset);
        let pipe = state.pipes.get_mut(&outgoing).filter(|pipe| !pipe.writer_gone && !reset);
        let Some(pipe) = pipe else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        if pipe.bytes >= WINDOW {
            pipe.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let taken = bytes.len().min(WINDOW - pipe.bytes);
        if taken == 0 {
            return Poll::Ready(Ok(0));
        }
        pipe.bytes += taken;
        state.send(outgoing, Item::Data(Bytes::copy_from_slice(&bytes[..taken])));
        Poll::Ready(Ok(taken))
    }

    /// Nothing more will be written.
    pub(super) fn shut(&self, outgoing: PipeId) {
        let mut state = self.state();
        if state.pipes.get(&outgoing).is_some_and(|pipe| !pipe.writer_gone) {
            state.send(outgoing, Item::Fin);
            state.close(outgoing, |pipe| pipe.writer_gone = true);
        }
    }

    /// A stream is dropped.
    pub(super) fn close(&self, nic: &Nic, incoming: PipeId, outgoing: PipeId) {
        let mut state = self.state();
        if state.hosts.get(&nic.host).is_none_or(|host| host.life != nic.life) {
            return;
        }
        let unread = state.pipes.get(&incoming).is_some_and(|pipe| !pipe.ready.is_empty());
        let shut = state.pipes.get(&outgoing).is_none_or(|pipe| pipe.writer_gone);
        match (unread, shut) {
            (true, _) => state.send(outgoing, Item::Reset),
            (false, false) => state.send(outgoing, Item::Fin),
            (false, true) => {}
        }
        state.close(outgoing, |pipe| pipe.writer_gone = true);
        state.close(incoming, |pipe| {
            pipe.reader_gone = true;
            pipe.ready.clear();
        });
    }
}
