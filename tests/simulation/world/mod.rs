//! A small world on one thread: hosts with clocks of their own, and a network between them.
//!
//! Each host has its own tokio runtime with a paused clock. A step moves the world's time on by one
//! tick: what has arrived by then is delivered, and each host runs until its own clock says what the
//! world's says, or what its clock makes of it. A frozen host does nothing, as after SIGSTOP; when it
//! thaws its clock jumps by all that it missed, and its timers fire before the messages that waited,
//! or after them.
//!
//! | file | holds |
//! | --- | --- |
//! | [`host`] | a host: runtime, clock, lives |
//! | [`net`], `pipes` | the network as hosts use it, and what is on its way |
//! | [`proof`] | tests of this world |
//! | [`stream`] | what a program sees of it: streams, listeners, dialling |

pub(crate) mod host;
pub(crate) mod net;
mod pipes;
pub(crate) mod proof;
pub(crate) mod stream;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use host::Host;
use net::{HostId, Net};
use signpost_chaos::random::Random;
use stream::Nic;
use tokio::task::JoinHandle;

/// The host that runs now. The log names it.
static RUNNING: AtomicU64 = AtomicU64::new(0);

/// Who runs now; 0 when nobody does.
pub(crate) fn running() -> HostId {
    RUNNING.load(Ordering::Relaxed)
}

/// How a life ends from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// The process is killed; its kernel closes its connections.
    Killed,
    /// The machine loses its power. No connection is closed.
    PowerCut,
}

/// What a program ends with by itself.
pub(crate) type Ended = Result<(), String>;

/// All hosts, and the network between them.
pub(crate) struct World {
    now: Duration,
    tick: Duration,
    hosts: BTreeMap<HostId, Host>,
    net: Net,
    random: Random,
}

impl World {
    /// An empty world, which moves on by `tick` (whole milliseconds) at a time.
    pub(crate) fn new(random: Random, tick: Duration, latency: net::Latency) -> World {
        let net = Net::new(random.clone(), latency);
        World { now: Duration::ZERO, tick, hosts: BTreeMap::new(), net, random }
    }

    /// Since it began.
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    pub(crate) fn net(&self) -> &Net {
        &self.net
    }

    fn host(&mut self, id: HostId) -> &mut Host {
        self.hosts.get_mut(&id).expect("a host that was booted")
    }

    /// Begins a life of a host, which is made if there is none of this number.
    pub(crate) fn boot<F>(&mut self, id: HostId, name: &str, program: impl FnOnce(Nic) -> F)
    where
        F: Future<Output = Ended> + 'static,
    {
        let nic = self.net.power_on(id, name);
        let host = self.hosts.entry(id).or_insert_with(|| Host::new(id));
        RUNNING.store(id, Ordering::Relaxed);
        host.boot(program(nic));
        RUNNING.store(0, Ordering::Relaxed);
    }

    /// Runs something beside the program of a host that lives.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        id: HostId,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.hosts[&id].spawn(work)
    }

    /// Ends a host's life, if it has one.
    pub(crate) fn kill(&mut self, id: HostId, death: Death) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        RUNNING.store(id, Ordering::Relaxed);
        if death == Death::PowerCut {
            self.net.power_off(id);
        }
        host.kill();
        if death == Death::Killed {
            self.net.end_life(id);
        }
        RUNNING.store(0, Ordering::Relaxed);
    }

    pub(crate) fn is_alive(&self, id: HostId) -> bool {
        self.hosts.get(&id).is_some_and(Host::is_alive)
    }

    /// Stops a host, as SIGSTOP does.
    pub(crate) fn freeze(&mut self, id: HostId) {
        self.net.freeze(id);
        self.host(id).freeze();
    }

    /// Lets it go on.
    pub(crate) fn thaw(&mut self, id: HostId) {
        let timers_first = self.random.percent(50);
        let woken = self.net.thaw(id);
        self.host(id).thaw(woken, timers_first);
    }

    /// Sets the rate of its clock, in thousandths of the world's.
    pub(crate) fn set_rate(&mut self, id: HostId, permille: u64) {
        self.host(id).set_rate(permille);
    }

    /// Its clock jumps ahead.
    pub(crate) fn jump(&mut self, id: HostId, by: Duration) {
        self.host(id).jump(by);
    }

    /// One tick. Returns whose programs ended by themselves in it.
    pub(crate) fn step(&mut self) -> Vec<(HostId, Ended)> {
        self.now += self.tick;
        self.net.advance(self.now);
        let mut ended = Vec::new();
        for (id, host) in &mut self.hosts {
            RUNNING.store(*id, Ordering::Relaxed);
            ended.extend(host.run(self.tick).map(|how| (*id, how)));
            RUNNING.store(0, Ordering::Relaxed);
        }
        for (id, _) in &ended {
            self.kill(*id, Death::Killed);
        }
        ended
    }
}

impl Drop for World {
    /// Hosts go before the network that they use.
    fn drop(&mut self) {
        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        hosts.into_iter().for_each(|id| self.kill(id, Death::PowerCut));
    }
}
