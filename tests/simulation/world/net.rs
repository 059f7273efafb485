//! The simulated network: what is on its way between hosts, and what the world and its faults do to it.
//!
//! A connection is two pipes, one each way, and keeps its bytes in order. What a cut link holds back is not lost:
//! as with TCP's retransmissions, it arrives a moment after the link works again. Or the sender has given the
//! connection up meanwhile, which the seed decides.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use signpost_chaos::random::Random;

use super::stream::{Nic, Stream, address};

pub(crate) type HostId = u64;

pub(super) type PipeId = u64;

/// After how long a lost segment is sent again: at least, and at most.
const RETRANSMISSION_MS: (u64, u64) = (200, 400);

/// Within what time a link that works again sends what it held back.
const RESUMPTION_MS: u64 = 200;

/// How many of a hundred connections that a cut has stalled are given up, and after how long.
const GIVEN_UP_PERCENT: u64 = 20;
const GIVEN_UP_AFTER_MS: (u64, u64) = (200, 3_000);

/// How often a host without power is tried again.
const RETRY: Duration = Duration::from_millis(200);

/// How long a segment takes, in microseconds: at least, and at most.
pub(crate) type Latency = (u64, u64);

/// One direction between two hosts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) latency_us: Latency,
    /// This percentage of segments are lost, and sent again.
    pub(crate) loss_percent: u64,
    pub(crate) cut: bool,
    /// Whoever dials over it is refused.
    refuses: bool,
}

/// What travels over a pipe.
#[derive(Debug)]
pub(super) enum Item {
    /// The request for a connection to this port.
    Syn(u16),
    /// The answer to a `Syn`.
    Accepted,
    Data(Bytes),
    Fin,
    Reset,
}

#[derive(Default)]
pub(super) struct Pipe {
    pub(super) from: HostId,
    pub(super) to: HostId,
    pub(super) twin: PipeId,
    pub(super) pending: VecDeque<(Duration, Item)>,
    /// When the latest item arrives; and the time before which no item arrives.
    pub(super) last: Duration,
    pub(super) not_before: Duration,
    pub(super) bytes: usize,
    pub(super) ready: VecDeque<Bytes>,
    pub(super) accepted: bool,
    pub(super) fin: bool,
    pub(super) reset: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    pub(super) reader_gone: bool,
    pub(super) writer_gone: bool,
}

#[derive(Default)]
pub(super) struct HostState {
    /// Grows with each process.
    pub(super) life: u64,
    powered: bool,
    pub(super) frozen: bool,
    /// The wakers that messages would have woken if the host were not frozen.
    pub(super) asleep: Vec<Waker>,
    /// A backlog for each port on which the host listens.
    pub(super) backlogs: BTreeMap<u16, Backlog>,
}

/// Streams that nobody has accepted yet. A backlog ends with its process.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) streams: VecDeque<(Stream, HostId)>,
    pub(super) waker: Option<Waker>,
}

enum Due {
    Arrival(PipeId),
    GivingUp(PipeId),
}

#[derive(Default)]
pub(super) struct NetworkState {
    now: Duration,
    random: Random,
    latency: Latency,
    hosts: BTreeMap<HostId, HostState>,
    pub(super) names: BTreeMap<String, HostId>,
    links: BTreeMap<(HostId, HostId), Link>,
    stalled: BTreeSet<PipeId>,
    pub(super) pipes: BTreeMap<PipeId, Pipe>,
    due: BTreeMap<(Duration, u64), Due>,
    numbers: u64,
    /// Wakers to be woken after the lock on this state is released.
    woken: Vec<Waker>,
}

impl Pipe {
    fn is_over(&self) -> bool {
        self.reader_gone && self.writer_gone && self.pending.is_empty()
    }
}

impl NetworkState {
    pub(super) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn host(&mut self, id: HostId) -> &mut HostState {
        self.hosts.entry(id).or_default()
    }

    /// Begins the next life of a host. The streams of the former life are ignored from now on. Returns the former state,
    /// which must be dropped after the lock on this state is released.
    fn next_life(&mut self, id: HostId) -> HostState {
        let HostState { life, powered, .. } = *self.host(id);
        let next = HostState { life: life + 1, powered, ..HostState::default() };
        std::mem::replace(self.host(id), next)
    }

    fn link(&mut self, from: HostId, to: HostId) -> &mut Link {
        let usual = Link { latency_us: self.latency, loss_percent: 0, cut: false, refuses: false };
        self.links.entry((from, to)).or_insert(usual)
    }

    fn pipes_over(&self, links: &[(HostId, HostId)]) -> Vec<PipeId> {
        let pipes = self.pipes.iter().filter(|(_, pipe)| links.contains(&(pipe.from, pipe.to)));
        pipes.map(|(number, _)| *number).collect()
    }

    fn schedule(&mut self, at: Duration, due: Due) {
        let number = self.next_number();
        self.due.insert((at, number), due);
    }

    pub(super) fn wake(&mut self, host: HostId, waker: Option<Waker>) {
        let host = self.hosts.entry(host).or_default();
        let woken = if host.frozen { &mut host.asleep } else { &mut self.woken };
        woken.extend(waker);
    }

    fn draw_delay(&mut self, from: HostId, to: HostId) -> Duration {
        let Link { latency_us: (least, most), loss_percent, .. } = *self.link(from, to);
        let mut takes = Duration::from_micros(least + self.random.below(most - least + 1));
        if loss_percent > 0 && self.random.percent(loss_percent) {
            takes += self.random.millis(RETRANSMISSION_MS.0, RETRANSMISSION_MS.1);
        }
        takes
    }

    pub(super) fn send(&mut self, number: PipeId, item: Item) {
        let Some(pipe) = self.pipes.get(&number) else { return };
        let takes = self.draw_delay(pipe.from, pipe.to);
        let Some(pipe) = self.pipes.get_mut(&number) else { return };
        let arrives = pipe.last.max(self.now + takes);
        pipe.last = arrives;
        pipe.pending.push_back((arrives, item));
        self.schedule(arrives, Due::Arrival(number));
    }

    fn deliver(&mut self, number: PipeId, net: &Net) {
        while let Some(pipe) = self.pipes.get_mut(&number)
            && pipe.pending.front().is_some_and(|(arrives, _)| *arrives <= self.now)
            && pipe.not_before <= self.now
        {
            if self.links.get(&(pipe.from, pipe.to)).is_some_and(|link| link.cut) {
                return self.stall(number);
            }
            if !self.hosts[&pipe.to].powered {
                return self.schedule(self.now + RETRY, Due::Arrival(number));
            }
            let (_, item) = pipe.pending.pop_front().expect("one is due");
            self.arrive(number, item, net);
        }
    }

    fn arrive(&mut self, number: PipeId, item: Item, net: &Net) {
        let Some(pipe) = self.pipes.get_mut(&number) else { return };
        let (from, to, twin) = (pipe.from, pipe.to, pipe.twin);
        match item {
            Item::Syn(port) => {
                let host = self.hosts.entry(to).or_default();
                let refuses = self.links.get(&(from, to)).is_some_and(|link| link.refuses);
                let Some(backlog) = host.backlogs.get_mut(&port).filter(|_| !refuses) else {
                    pipe.reader_gone = true;
                    self.send(twin, Item::Reset);
                    self.close(twin, |pipe| pipe.writer_gone = true);
                    return;
                };
                let nic = Nic { net: net.clone(), host: to, life: host.life };
                let stream = Stream { nic, incoming: number, outgoing: twin };
                backlog.streams.push_back((stream, from));
                let waker = backlog.waker.take();
                self.wake(to, waker);
                self.send(twin, Item::Accepted);
                return;
            }
            Item::Accepted => pipe.accepted = true,
            Item::Data(_) if pipe.reader_gone => {
                // Nobody is there to read it.
                self.send(twin, Item::Reset);
                return self.close(number, |_| {});
            }
            Item::Data(bytes) => pipe.ready.push_back(bytes),
            Item::Fin => pipe.fin = true,
            Item::Reset => {
                pipe.reset = true;
                pipe.ready.clear();
            }
        }
        let reader = pipe.reader.take();
        let reset = pipe.reset;
        self.wake(to, reader);
        if reset {
            let writer = self.pipes.get_mut(&twin).and_then(|twin| twin.writer.take());
            self.wake(to, writer);
        }
        self.close(number, |_| {});
    }

    /// Notes that a cut link holds back an item of this pipe. Some stalled connections are given up later.
    fn stall(&mut self, number: PipeId) {
        if self.stalled.insert(number) && self.random.percent(GIVEN_UP_PERCENT) {
            let after = self.random.millis(GIVEN_UP_AFTER_MS.0, GIVEN_UP_AFTER_MS.1);
            self.schedule(self.now + after, Due::GivingUp(number));
        }
    }

    /// The sender's kernel gives a stalled connection up.
    fn give_up(&mut self, number: PipeId, net: &Net) {
        if !self.stalled.remove(&number) {
            return;
        }
        let Some(pipe) = self.pipes.get_mut(&number) else { return };
        pipe.pending.clear();
        pipe.writer_gone = true;
        let (from, twin, writer) = (pipe.from, pipe.twin, pipe.writer.take());
        self.wake(from, writer);
        self.arrive(twin, Item::Reset, net);
        self.close(twin, |pipe| pipe.reader_gone = true);
        self.close(number, |_| {});
    }

    /// Schedules the delivery of what a cut link has held back, now that the link works again.
    fn resume(&mut self, from: HostId, to: HostId) {
        for number in self.pipes_over(&[(from, to)]) {
            if !self.stalled.remove(&number) {
                continue;
            }
            let at = self.now + self.draw_delay(from, to) + self.random.millis(0, RESUMPTION_MS);
            if let Some(pipe) = self.pipes.get_mut(&number) {
                pipe.not_before = at;
                pipe.last = pipe.last.max(at);
            }
            self.schedule(at, Due::Arrival(number));
        }
    }

    pub(super) fn close(&mut self, number: PipeId, change: impl FnOnce(&mut Pipe)) {
        let Some(pipe) = self.pipes.get_mut(&number) else { return };
        change(pipe);
        if pipe.is_over() {
            self.pipes.remove(&number);
            self.stalled.remove(&number);
        }
    }
}

/// The network. Clones are handles.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<NetworkState>>);

impl Net {
    pub(super) fn new(mut random: Random, latency: Latency) -> Net {
        let random = Random::fork(random.next(), 77);
        Net(Arc::new(Mutex::new(NetworkState { random, latency, ..NetworkState::default() })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    /// Changes the state, and wakes tasks only after unlocking it: a waker may drop a stream, which locks the state.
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
                    Due::GivingUp(pipe) => state.give_up(pipe, self),
                }
            }
        });
    }

    pub(super) fn power_on(&self, id: HostId, name: &str) -> Nic {
        let mut state = self.state();
        state.names.insert(name.to_owned(), id);
        state.names.insert(address(id, 0).ip().to_string(), id);
        let host = state.host(id);
        host.powered = true;
        Nic { net: self.clone(), host: id, life: host.life }
    }

    /// The process has ended, and so have its streams.
    pub(super) fn end_life(&self, id: HostId) {
        let unaccepted = std::mem::take(&mut self.state().host(id).backlogs);
        // Dropping the unaccepted streams before the next life begins closes them like the process's other streams.
        drop(unaccepted);
        let _former = self.state().next_life(id);
    }

    /// The machine loses its power, and its kernel forgets all connections without closing them.
    pub(super) fn power_off(&self, id: HostId) {
        self.change(|state| {
            state.host(id).powered = false;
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
            state.next_life(id)
        });
    }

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
        let ways = [(one, other), (other, one)];
        self.change(|state| {
            ways.into_iter().for_each(|(from, to)| state.link(from, to).refuses = true);
            state.pipes_over(&ways).iter().for_each(|pipe| state.arrive(*pipe, Item::Reset, self));
        });
    }

    /// Resets every link to its normal state.
    pub(crate) fn repair(&self) {
        let mut state = self.state();
        for ((from, to), link) in std::mem::take(&mut state.links) {
            if link.cut {
                state.resume(from, to);
            }
        }
    }
}
