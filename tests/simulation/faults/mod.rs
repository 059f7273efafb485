//! What goes wrong in a run, at times and on replicas that the seed chooses. Several things go on side by
//! side: one fault of the cluster after the other, one clock that is wrong after the other, a
//! change of members, and changes of access control.
//!
//! | file | holds |
//! | --- | --- |
//! | [`kind`] | the kinds of faults of the cluster |
//! | [`inject`] | how each kind begins |
//! | [`clocks`] | clocks that run fast or slow, or jump |
//! | [`stock`] | stock brokers die, and their connections close |
//! | [`members`] | a replica is lost or removed, and another takes its place |

mod clocks;
mod inject;
mod kind;
mod members;
mod stock;

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_chaos::verdict::Counters;
use signpost_raft::disk::simulated::Loss;
use signpost_raft::machine::{NodeId, Term};
use tokio::task::JoinHandle;

use self::clocks::Clocks;
pub(crate) use self::clocks::QUICK_PERCENT as CLOCKS_QUICK_PERCENT;
use self::kind::FaultKind;
use self::members::Replacement;
use self::stock::StockBrokers;
use crate::access::ModeChanges;
use crate::cluster::Cluster;
use crate::group::BrokerGroup;
use crate::workload::{CLIENTS_HOST, Shared};
use crate::world::net::HostId;
use crate::world::{Death, World};

/// The time between two faults. It is sometimes so short that a fault begins before the cluster has recovered.
const GAP_MS: (u64, u64) = (50, 1_200);

/// These kinds come twice as often as the others.
const TWICE: &[FaultKind] =
    &[FaultKind::LeaderKilled, FaultKind::LeaderIsolated, FaultKind::LeaderPaused];

const GENTLE_EVERY: u64 = 8;
const GENTLE_GAP_MS: (u64, u64) = (4_000, 9_000);

/// How long a flapping link stays as it is.
const FLAP_MS: (u64, u64) = (100, 500);

/// A cut can leave a connection that looks open to a replica, although its broker has given it up. The replicas know
/// that once the broker has spoken on another one, 5 s later. A real broker's next registration is later than that, but
/// these brokers register more often.
const HALF_OPEN_FOR: Duration = Duration::from_secs(5);

/// The pause between two replicas of a rolling restart.
const ROLL_MS: (u64, u64) = (0, 500);
/// A graceful stop that takes longer counts as a hang. It may wait 5 s for open requests.
const STOPS_WITHIN: Duration = Duration::from_millis(5_500);

/// In one run of [`GENTLE_EVERY`] the faults of the cluster are rare, clocks are right, and the mass-expiry brake never holds:
/// the promises for steady times can be checked only if there are such times.
pub(crate) fn is_gentle(seed: u64) -> bool {
    seed % GENTLE_EVERY == 1
}

/// What faults happen to, and where they and their effects are counted.
pub(crate) struct Targets {
    pub(crate) world: World,
    pub(crate) cluster: Cluster,
    pub(crate) clients: Shared,
    pub(crate) counters: Counters,
}

impl Targets {
    /// Runs something on the clients' host.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.world.spawn(CLIENTS_HOST, work)
    }

    /// The leader in this percentage of cases, if there is one. Otherwise any member.
    fn victim(&self, random: &mut Random, leader_percent: u64) -> NodeId {
        let leader = self.cluster.leader().map(|(_, leader)| leader);
        let any = *random.pick(&self.cluster.present());
        if random.percent(leader_percent) { leader.unwrap_or(any) } else { any }
    }
}

/// What a fault does while it lasts. At its end that is undone.
enum Course {
    Nothing,
    Killed(Vec<NodeId>),
    Frozen(Vec<NodeId>),
    BadLinks,
    BadDisk(NodeId, Loss),
    /// These links are cut and repaired in turn.
    Flapping {
        links: Vec<(HostId, HostId)>,
        cut: bool,
        next: Duration,
    },
    /// The replicas in `left` are still to be restarted. One that is still `stopping` when the fault ends is killed.
    Rolling {
        left: Vec<NodeId>,
        stopping: Option<(NodeId, Duration)>,
        next: Duration,
    },
}

struct Active {
    kind: FaultKind,
    until: Duration,
    course: Course,
    /// Term and number of the leader when the fault began.
    leader: Option<(Term, NodeId)>,
}

pub(crate) struct Faults {
    random: Random,
    /// The kinds that are still to come before the list of kinds is shuffled again.
    deck: Vec<FaultKind>,
    gap_ms: (u64, u64),
    next: Duration,
    active: Option<Active>,
    half_open_until: Duration,
    /// When the power of all replicas was cut.
    pub(crate) power_cuts: Vec<Duration>,
    clocks: Clocks,
    stock: StockBrokers,
    pub(crate) group: Option<BrokerGroup>,
    pub(crate) replacement: Replacement,
    modes: ModeChanges,
}

impl Faults {
    pub(crate) fn new(seed: u64, first: Duration) -> Faults {
        let is_gentle = is_gentle(seed);
        let first_clock = if is_gentle { Duration::MAX } else { first };
        Faults {
            random: Random::fork(seed, 2),
            deck: Vec::new(),
            gap_ms: if is_gentle { GENTLE_GAP_MS } else { GAP_MS },
            next: first,
            active: None,
            half_open_until: Duration::ZERO,
            power_cuts: Vec::new(),
            clocks: Clocks::new(Random::fork(seed, 3), first_clock),
            stock: StockBrokers::new(seed, first),
            group: BrokerGroup::of(seed, first),
            replacement: Replacement::new(Random::fork(seed, 4)),
            modes: ModeChanges::new(seed, first),
        }
    }

    /// Begins and ends what is due.
    pub(crate) fn step(&mut self, targets: &mut Targets) {
        let now = targets.world.now();
        self.go_on(targets);
        if self.active.as_ref().is_some_and(|active| active.until <= now) {
            self.end(targets);
        }
        if self.active.is_none() && self.next <= now {
            let kind = self.random.deal(&mut self.deck, &[FaultKind::ALL, TWICE].concat());
            self.inject(kind.expect("there are kinds"), targets);
        }
        self.clocks.step(targets);
        self.stock.step(targets);
        if let Some(group) = &mut self.group {
            group.step(targets);
        }
        self.modes.step(targets);
        self.replacement.step(targets, true);
    }

    /// Whether no operator is changing members or access control.
    pub(crate) fn operators_are_done(&self) -> bool {
        !self.replacement.is_under_way() && !self.modes.is_under_way()
    }

    /// Whether a fault is active that may cost this leader its quorum, or make its clock wrong. One follower that
    /// is away does not count.
    pub(crate) fn disturb(&self, now: Duration, leader: Option<(Term, NodeId)>) -> bool {
        let one_away = |active: &Active| {
            matches!(active.kind, FaultKind::FollowerAway | FaultKind::FollowerKilled)
                && active.leader.is_some()
                && active.leader == leader
        };
        self.replacement.is_under_way()
            || self.clocks.are_wrong(now)
            || now < self.half_open_until
            || self.active.as_ref().is_some_and(|active| !one_away(active))
    }

    /// Cuts the power of all, until [`Faults::heal`].
    pub(crate) fn cut_power(&mut self, targets: &mut Targets) {
        self.end(targets);
        self.inject(FaultKind::PowerCut, targets);
    }

    /// Ends all active faults, except for changes that operators are making.
    pub(crate) fn heal(&mut self, targets: &mut Targets) {
        self.end(targets);
        self.clocks.heal(targets);
        self.stock.start(targets, Duration::MAX);
        if let Some(group) = &mut self.group {
            group.heal(targets, Duration::MAX);
        }
    }

    fn inject(&mut self, kind: FaultKind, targets: &mut Targets) {
        let now = targets.world.now();
        let leader = targets.cluster.leader();
        let course = self.begin(kind, leader, targets);
        let (from, to) = kind.holds_ms();
        let until = now + self.random.millis(from, to);
        targets.counters.add_fault(kind.name());
        targets.counters.add("faults of the cluster", 1);
        self.active = Some(Active { kind, until, course, leader });
        tracing::info!(fault = kind.name(), ?leader, "fault begins");
    }

    fn end(&mut self, targets: &mut Targets) {
        let Some(Active { kind, course, leader, .. }) = self.active.take() else { return };
        let Targets { world, cluster, counters, .. } = targets;
        self.next = world.now() + self.random.millis(self.gap_ms.0, self.gap_ms.1);
        if kind == FaultKind::ClientsCut {
            self.half_open_until = world.now() + HALF_OPEN_FOR;
        }
        let now_leads = cluster.leader();
        let deposed = leader.is_some_and(|was| now_leads.is_some_and(|now| now.0 > was.0));
        if let Some(effect) = effect(kind, leader.is_some(), deposed) {
            counters.add(effect, 1);
        }
        match course {
            Course::Rolling { stopping: Some((id, since)), .. } => {
                assert!(world.now() < since + STOPS_WITHIN, "replica {id} hangs while it stops");
                world.kill(id, Death::Killed);
                cluster.restart(world, id);
            }
            Course::Nothing | Course::Rolling { .. } => {}
            Course::Killed(nodes) => nodes.into_iter().for_each(|id| cluster.restart(world, id)),
            Course::Frozen(nodes) => nodes.into_iter().for_each(|node| world.thaw(node)),
            Course::BadLinks | Course::Flapping { .. } => world.net.repair(),
            Course::BadDisk(node, loss) => {
                if cluster.heal(world, node, loss) {
                    counters.add(&format!("{} that struck", kind.name()), 1);
                }
                if kind != FaultKind::SlowDisk {
                    crate::logs::end_excuse(node);
                }
            }
        }
        tracing::info!(fault = kind.name(), deposed, "fault ends");
    }

    /// Advances the active fault if it has several steps: flapping, or a rolling restart.
    fn go_on(&mut self, targets: &mut Targets) {
        let Some(active) = &mut self.active else { return };
        let Targets { world, cluster, counters, .. } = targets;
        let now = world.now();
        match &mut active.course {
            Course::Flapping { links, cut, next } if *next <= now => {
                *cut = !*cut;
                *next = now + self.random.millis(FLAP_MS.0, FLAP_MS.1);
                for (from, to) in links {
                    world.net.set_link(*from, *to, |link| link.cut = *cut);
                }
            }
            Course::Rolling { left, stopping, next } => {
                if let Some((id, _)) = stopping.take_if(|(id, _)| !world.is_alive(*id)) {
                    counters.add("graceful stops", 1);
                    cluster.restart(world, id);
                    *next = now + self.random.millis(ROLL_MS.0, ROLL_MS.1);
                } else if stopping.is_none() && *next <= now {
                    *stopping = left.pop().map(|id| (id, now));
                    match *stopping {
                        Some((id, _)) => cluster.stop(id),
                        None => active.until = now,
                    }
                }
            }
            _ => {}
        }
    }
}

/// The name of the coverage counter for a fault's effect, if it has one.
fn effect(kind: FaultKind, struck_a_leader: bool, deposed_it: bool) -> Option<&'static str> {
    Some(match kind {
        FaultKind::LeaderKilled | FaultKind::MajorityKilled if struck_a_leader => "leader killed",
        FaultKind::LeaderPaused if deposed_it => "leader paused past its election time",
        FaultKind::LeaderIsolated | FaultKind::LeaderIsolatedShortly if deposed_it => {
            "leader in a minority"
        }
        FaultKind::LeaderMute | FaultKind::LeaderDeaf | FaultKind::FollowerDeaf => "one-way cuts",
        FaultKind::Flapping => "flapping",
        FaultKind::PowerCut => "full restarts",
        FaultKind::Transfer if deposed_it => "leadership handed over",
        _ => return None,
    })
}
