//! The simulated network, as the world and its faults use it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_testkit::lock;

use super::pipes::{Due, Item, NetworkState, Pipe, PipeId};
pub(crate) use super::pipes::{HostId, Latency, Link};
use super::stream::{Nic, address};

/// The network. Clones are handles.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<NetworkState>>);

impl Net {
    pub(super) fn new(mut random: Random, latency: Latency) -> Net {
        let random = Random::fork(random.next(), 77);
        Net(Arc::new(Mutex::new(NetworkState { random, latency, ..NetworkState::default() })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        lock(&self.0)
    }

    /// Changes the state, then wakes whom that woke: a waker may drop a stream, which comes back here.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut NetworkState) -> T) -> T {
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
            while let Some(first) = state.due.first_entry().filter(|first| first.key().0 <= now) {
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
        self.state().hosts.entry(id).and_modify(|host| host.frozen = true);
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
        let link = state.link(from, to);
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
}
