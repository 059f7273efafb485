//! A small world on one thread: hosts with clocks of their own, and a network between them.
//!
//! Each host has its own tokio runtime with a paused clock. A step moves the world's time on by one
//! tick: what has arrived by then is delivered, and each host runs until its own clock has advanced by
//! one tick, scaled by that clock's rate. A frozen host does nothing, as after SIGSTOP; when it
//! thaws its clock jumps by all that it missed, and its timers fire before the messages that waited,
//! or after them.
//!
//! | file | holds |
//! | --- | --- |
//! | [`net`] | the network with its faults, and what is on its way |
//! | [`proof`] | tests of this world |
//! | [`stream`] | what a program sees of it: streams, listeners, dialling |

pub(crate) mod net;
pub(crate) mod proof;
pub(crate) mod stream;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use signpost_chaos::random::Random;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, advance, sleep_until};

use self::net::{HostId, Net};
use self::stream::Nic;

/// The host that runs now. The log names it.
static RUNNING: AtomicU64 = AtomicU64::new(0);

/// Who runs now; 0 when nobody does.
pub(crate) fn running() -> HostId {
    RUNNING.load(Ordering::Relaxed)
}

/// How a fault ends a host's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// The process is killed; its kernel closes its connections.
    Killed,
    /// The machine loses its power. No connection is closed.
    PowerCut,
}

/// The result of a program that ends by itself.
pub(crate) type Ended = Result<(), String>;

/// All hosts, and the network between them.
pub(crate) struct World {
    now: Duration,
    tick: Duration,
    /// The hosts that live.
    hosts: BTreeMap<HostId, Process>,
    pub(crate) net: Net,
    random: Random,
}

impl World {
    /// An empty world, which moves on by `tick` (whole milliseconds) at a time.
    pub(crate) fn new(random: Random, tick: Duration, latency: net::Latency) -> World {
        let net = Net::new(random.clone(), latency);
        World { now: Duration::ZERO, tick, hosts: BTreeMap::new(), net, random }
    }

    /// The time since the world began.
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// Starts a process on a host that has none.
    pub(crate) fn boot<F>(&mut self, id: HostId, name: &str, program: impl FnOnce(Nic) -> F)
    where
        F: Future<Output = Ended> + 'static,
    {
        let nic = self.net.power_on(id, name);
        assert!(!self.is_alive(id), "host {id} lives");
        RUNNING.store(id, Ordering::Relaxed);
        self.hosts.insert(id, Process::start(program(nic)));
        RUNNING.store(0, Ordering::Relaxed);
    }

    /// Runs something beside the program of a host that lives.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        id: HostId,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.hosts[&id].runtime.spawn(work)
    }

    /// Ends a host's process, if it has one.
    pub(crate) fn kill(&mut self, id: HostId, death: Death) {
        RUNNING.store(id, Ordering::Relaxed);
        if death == Death::PowerCut {
            self.net.power_off(id);
        }
        if let Some(process) = self.hosts.remove(&id) {
            let _inside = process.runtime.enter();
            drop(process.program);
        }
        if death == Death::Killed {
            self.net.end_life(id);
        }
        RUNNING.store(0, Ordering::Relaxed);
    }

    pub(crate) fn is_alive(&self, id: HostId) -> bool {
        self.hosts.contains_key(&id)
    }

    /// Stops a host, as SIGSTOP does.
    pub(crate) fn freeze(&mut self, id: HostId) {
        self.net.state().host(id).frozen = true;
    }

    /// Resumes a frozen host, as SIGCONT does.
    pub(crate) fn thaw(&mut self, id: HostId) {
        let timers_first = self.random.percent(50);
        let mut state = self.net.state();
        state.host(id).frozen = false;
        if let Some(host) = self.hosts.get_mut(&id) {
            (host.woken, host.timers_first) = (state.host(id).asleep.split_off(0), timers_first);
        }
    }

    /// Sets the rate of a host's clock, in thousandths of the world's.
    pub(crate) fn set_rate(&mut self, id: HostId, permille: u64) {
        self.hosts.entry(id).and_modify(|host| host.rate_permille = permille);
    }

    /// Makes a host's clock jump ahead.
    pub(crate) fn jump(&mut self, id: HostId, by: Duration) {
        self.hosts.entry(id).and_modify(|host| host.clock_us += by.as_micros() as u64);
    }

    /// One tick. Returns whose programs ended by themselves in it.
    pub(crate) fn step(&mut self) -> Vec<(HostId, Ended)> {
        self.now += self.tick;
        self.net.advance(self.now);
        let mut ended = Vec::new();
        for (id, host) in &mut self.hosts {
            RUNNING.store(*id, Ordering::Relaxed);
            let frozen = self.net.state().host(*id).frozen;
            ended.extend(host.run(self.tick, frozen).map(|how| (*id, how)));
            RUNNING.store(0, Ordering::Relaxed);
        }
        for (id, _) in &ended {
            self.kill(*id, Death::Killed);
        }
        ended
    }
}

impl Drop for World {
    /// Hosts are dropped before the network that they use.
    fn drop(&mut self) {
        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        hosts.into_iter().for_each(|id| self.kill(id, Death::PowerCut));
    }
}

/// A host that is more than this many milliseconds behind its clock sees one jump: it was frozen, or its clock was
/// moved. Otherwise its clock passes through every millisecond.
const JUMP: u64 = 20;

/// The rate of a clock that is right, in thousandths.
pub(crate) const USUAL_RATE: u64 = 1000;

/// A process, from its start to its end.
struct Process {
    runtime: Runtime,
    rate_permille: u64,
    began: Instant,
    program: Pin<Box<dyn Future<Output = Ended>>>,
    /// The time on its clock, in microseconds since it began; and until which millisecond it has run.
    clock_us: u64,
    ran_ms: u64,
    /// The wakers for the messages that came while it was frozen; and whether its timers fire before them.
    woken: Vec<Waker>,
    timers_first: bool,
}

impl Process {
    fn start(program: impl Future<Output = Ended> + 'static) -> Process {
        // The runtime has no I/O, so no event ever comes from the operating system.
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime needs nothing of the system");
        Process {
            began: runtime.block_on(async { Instant::now() }),
            runtime,
            rate_permille: USUAL_RATE,
            program: Box::pin(program),
            clock_us: 0,
            ran_ms: 0,
            woken: Vec::new(),
            timers_first: false,
        }
    }

    /// Advances the clock by one tick, scaled by the clock's rate, and runs until then. Returns how the
    /// program ended, if it did.
    fn run(&mut self, tick: Duration, frozen: bool) -> Option<Ended> {
        self.clock_us += tick.as_micros() as u64 * self.rate_permille / 1000;
        let until_ms = self.clock_us / 1000;
        let behind_ms = until_ms - self.ran_ms;
        if frozen || behind_ms == 0 {
            return None;
        }
        if !self.timers_first {
            self.woken.drain(..).for_each(Waker::wake);
        }
        let jumps = behind_ms > JUMP;
        if jumps {
            // The clock moves before anything else runs, and all at once.
            self.runtime.block_on(async {
                advance(Duration::from_millis(behind_ms)).await;
                let_tasks_run().await;
            });
        }
        self.woken.drain(..).for_each(Waker::wake);
        if jumps {
            self.runtime.block_on(let_tasks_run());
        }
        self.ran_ms = until_ms;
        let until = self.began + Duration::from_millis(until_ms);
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                ended = &mut self.program => Some(ended),
                () = sleep_until(until) => None,
            }
        })
    }
}

/// Lets due timers fire, and lets the tasks that they wake run.
async fn let_tasks_run() {
    for _ in 0..4 {
        yield_now().await;
    }
}
