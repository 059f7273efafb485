//! One seed: builds the cluster, runs clients and injects faults for 60 virtual seconds, ends the faults,
//! cuts the power of all replicas, and judges.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_chaos::checks::convergence::{Convergence, ReplicaState, is_uniform};
use signpost_chaos::checks::findings::Violation;
use signpost_chaos::checks::stock::{self, REFUSED, RemovalBounds, SILENT};
use signpost_chaos::checks::{self, Evidence, agreement, leases};
use signpost_chaos::history::Operation;
use signpost_chaos::random::Random;
use signpost_chaos::verdict::Counters;
use signpost_raft::machine::{Index, NodeId, Term};

use crate::cluster::Cluster;
use crate::faults::{CLOCKS_QUICK_PERCENT, Faults, Targets};
use crate::network::{http_address, remoting_address};
use crate::node::{BOOTSTRAPPING, ELECTION_MAX};
use crate::report::{Report, count_calls, count_entries, fingerprint};
use crate::workload::{CLIENTS_HOST, Shared};
use crate::world::World;
use crate::{access, group, logs};

const CLIENTS: u64 = 5;

/// The environment variable that names a file for the history of a seed.
const HISTORY: &str = "SIGNPOST_HISTORY";

/// How long clients work and faults are injected.
const WORK: Duration = Duration::from_secs(60);

const TICKS_MS: [u64; 4] = [1, 2, 2, 2];

const LOOK_EVERY_MS: u128 = 20;

/// Usually the cluster has been bootstrapped by then.
const FIRST_FAULT: Duration = Duration::from_millis(1_500);

/// From here on nothing else goes wrong, so that all replicas are at work when their power is cut.
const CALM: Duration = Duration::from_millis(58_000);
/// The power is cut in this time, as soon as an entry is applied: a sync that comes too late has not come yet.
const LAST_POWER_CUT: Range<Duration> =
    Duration::from_millis(59_000)..Duration::from_millis(59_500);

/// Claim 10: ten election times after the last fault all is well.
const REST_WITHIN: Duration = ELECTION_MAX.saturating_mul(10);

/// This long after the last fault all replicas have the same state and answer linearizable reads. It exceeds `REST_WITHIN`,
/// because a connection to a machine that lost its power must be found dead first.
const REST_AT_LAST: Duration = Duration::from_secs(20);

/// Over slow links a removal may take longer than [`REFUSED`]: the grace, an entry's syncs, and this many messages in turn.
const GRACE_AND_SYNCS: Duration = Duration::from_millis(1_200);
const MESSAGES_UNTIL_GONE: u32 = 16;

/// How long access control is enforced before the first fault. Until all replicas know the credentials, some would refuse
/// those who have them.
const ENFORCED_BEFORE: Duration = Duration::from_millis(500);

/// How long after the last fault an operator may need to replace a replica, or to have access control enforced again.
const OPERATED_WITHIN: Duration = Duration::from_secs(30);

/// After this time, the calls that were in flight when the work ended have been answered or given up.
const LAST_CALLS: Duration = Duration::from_secs(3);

/// Runs a seed to its verdict.
pub(crate) fn run(seed: u64) -> Report {
    let mut running = Running::start(seed);
    let stopped = running.drive().err();
    running.wrong.extend(stopped);
    let mut report = running.judge();
    report.violations.extend(logs::complaints().iter().map(|line| Violation::new("logs", line)));
    report
}

struct Running {
    seed: u64,
    targets: Targets,
    faults: Faults,
    convergences: Vec<Convergence>,
    leader: Option<(Term, NodeId)>,
    steady: Steady,
    /// The longest time that a message takes while all is well.
    latency: Duration,
    /// Violations that the run itself has noticed, such as a replica that ended unexpectedly.
    wrong: Vec<String>,
}

impl Running {
    fn start(seed: u64) -> Running {
        let mut random = Random::fork(seed, 0);
        let latency_us = *random.pick(&[(100, 3_000), (500, 10_000), (1_000, 30_000)]);
        let tick = Duration::from_millis(*random.pick(&TICKS_MS));
        let mut world = World::new(Random::fork(seed, 5), tick, latency_us);
        let cluster = Cluster::start(&mut world, seed);
        let members = [cluster.members_at(http_address), cluster.members_at(remoting_address)];
        let (tell, told) = mpsc::channel();
        world.boot(CLIENTS_HOST, "clients", |nic| async move {
            let _ = tell.send(Shared::new(seed, members, nic));
            std::future::pending().await
        });
        assert_eq!(world.step(), [], "programs have ended at once");
        let clients = told.try_recv().expect("the clients' host has started");
        for id in 1..=CLIENTS {
            world.spawn(CLIENTS_HOST, clients.client(id).work(WORK));
        }
        Running {
            seed,
            wrong: Vec::new(),
            targets: Targets { world, cluster, clients, counters: Counters::default() },
            faults: Faults::new(seed, FIRST_FAULT),
            convergences: Vec::new(),
            leader: None,
            steady: Steady::default(),
            latency: Duration::from_micros(latency_us.1),
        }
    }

    fn now(&self) -> Duration {
        self.targets.world.now()
    }

    fn drive(&mut self) -> Result<(), String> {
        if access::is_enforced(self.seed) {
            self.enforce_access()?;
        }
        // Every other run ends in the midst of its faults, so that connections which a cut has
        // stalled are still there afterwards.
        let calm = if self.seed.is_multiple_of(2) { WORK } else { CALM };
        while self.now() < calm {
            self.faults.step(&mut self.targets);
            self.step();
        }
        self.faults.heal(&mut self.targets);
        if calm < WORK {
            self.work_until(LAST_POWER_CUT.start);
            let applied = self.highest_applied();
            while self.highest_applied() <= applied && self.now() < LAST_POWER_CUT.end {
                self.step();
            }
            self.faults.cut_power(&mut self.targets);
            self.work_until(WORK);
            self.faults.heal(&mut self.targets);
        }
        self.await_operators()?;
        self.rest("after the last fault", CLIENTS + 1);
        self.faults.cut_power(&mut self.targets);
        self.faults.heal(&mut self.targets);
        self.rest("after a power cut at rest", CLIENTS + 2);
        let count = |faults: &Faults| faults.group.as_ref().map(|group| group.logs().count());
        let (before, deadline) = (count(&self.faults), self.now() + REST_AT_LAST);
        while before.is_some() && count(&self.faults) == before {
            if self.now() > deadline {
                return Err("the broker group acknowledges nothing, although all is well".into());
            }
            self.step();
        }
        Ok(())
    }

    /// Goes on until the operators have made their changes. They need a leader, so this wait must not hide a late election.
    fn await_operators(&mut self) -> Result<(), &'static str> {
        let (healed, mut was_led) = (self.now(), false);
        while !self.faults.operators_are_done() {
            was_led = was_led || self.targets.cluster.leader().is_some();
            if !was_led && self.now() > healed + REST_WITHIN {
                return Err("nobody leads ten election times after the last fault");
            } else if self.now() > healed + OPERATED_WITHIN {
                return Err("an operator could not complete a change");
            }
            self.step();
        }
        Ok(())
    }

    /// Has an operator enforce access control, and then starts the intruders.
    fn enforce_access(&mut self) -> Result<(), String> {
        let operator = self.targets.spawn(access::enforce(self.targets.clients.clone()));
        while !operator.is_finished() {
            self.step();
        }
        operator.now_or_never().expect("it has finished").map_err(|panic| panic.to_string())??;
        self.work_until(self.now() + ENFORCED_BEFORE);
        for intruder in self.targets.clients.intruders() {
            self.targets.spawn(intruder.work(WORK));
        }
        let lasts = WORK.saturating_sub(self.now());
        let broker = access::intrude_as_stock_broker(self.targets.clients.clone(), lasts);
        self.targets.spawn(broker);
        Ok(())
    }

    fn work_until(&mut self, until: Duration) {
        while self.now() < until {
            self.step();
        }
    }

    fn highest_applied(&self) -> Option<Index> {
        self.targets.cluster.states().iter().map(|replica| replica.applied).max()
    }

    /// Reading the state of the replicas is too slow to do in every tick.
    fn is_time_to_look(&self) -> bool {
        self.now().as_millis().is_multiple_of(LOOK_EVERY_MS)
    }

    fn step(&mut self) {
        for (id, how) in self.targets.world.step() {
            tracing::info!(host = id, ?how, "a program ended");
            let unexpected = how.err().filter(|_| !logs::is_excused(id));
            self.wrong.extend(unexpected.map(|why| format!("replica {id} ended: {why}")));
        }
        self.faults.replacement.step(&mut self.targets, false);
        if !self.is_time_to_look() {
            return;
        }
        let (now, leader) = (self.now(), self.targets.cluster.leader());
        let disturbed = self.faults.disturb(now, leader) || self.targets.cluster.brake_holds();
        self.steady.look(now, leader, disturbed);
        if self.leader < leader {
            self.leader = leader;
            self.targets.counters.add("leader changes", 1);
        }
    }

    /// Waits until a new registration is acknowledged and all replicas have the same state; `auditor`
    /// then reads everything at each of them.
    fn rest(&mut self, when: &str, auditor: u64) {
        let begun = self.now();
        let client = self.targets.clients.client(auditor);
        let audit = client.audit(begun + REST_WITHIN, begun + REST_AT_LAST);
        let (mut audit, mut is_answered) = (self.targets.spawn(audit), None);
        let deadline = begun + REST_AT_LAST + LAST_CALLS;
        // Writes may go on, so replicas need only reach the highest index that one had when all knew the leader.
        let (mut goal, mut is_caught_up) = (None, false);
        let failed = loop {
            self.step();
            if !self.is_time_to_look() {
                continue;
            }
            let now = self.now();
            let replicas = self.targets.cluster.states();
            if !is_caught_up && self.is_led(&replicas) {
                let applied = || replicas.iter().map(|replica| replica.applied);
                is_caught_up = applied().min() >= *goal.get_or_insert(applied().max());
            }
            if !is_caught_up && now > begun + REST_WITHIN {
                break Some(
                    "after ten election times not all replicas follow one leader and have its entries",
                );
            }
            let still =
                now > begun + LAST_CALLS && replicas.len() == self.targets.cluster.members().len();
            is_answered = is_answered
                .or_else(|| (&mut audit).now_or_never().map(|ended| ended.unwrap_or(false)));
            match is_answered {
                Some(false) => break Some("the audit's calls were not answered"),
                Some(true) if still && is_uniform(&replicas) => break None,
                _ if now > deadline => break Some("the replicas did not reach the same state"),
                _ => {}
            }
        };
        let (at, replicas) = (self.now(), self.targets.cluster.states());
        let failed = failed.map(str::to_owned);
        self.convergences.push(Convergence { when: when.to_owned(), at, failed, replicas });
    }

    /// Whether all members run, and name the same leader.
    fn is_led(&self, replicas: &[ReplicaState]) -> bool {
        let leader = self.targets.cluster.leader().map(|(_, leader)| leader);
        replicas.len() == self.targets.cluster.members().len()
            && replicas.iter().all(|replica| leader.is_some() && replica.leader == leader)
    }

    fn judge(self) -> Report {
        let Targets { cluster, clients, mut counters, .. } = self.targets;
        let evidence = Evidence {
            operations: clients.settings.recorder.take(),
            journals: cluster.journals(),
            convergences: self.convergences,
            lifetimes: clients.settings.recorder.lifetimes.lock().clone(),
            clocks_quick_percent: CLOCKS_QUICK_PERCENT,
        };
        if let Ok(path) = std::env::var(HISTORY) {
            let lines: Vec<String> = evidence.operations.iter().map(Operation::line).collect();
            std::fs::write(path, lines.join("\n")).expect("the history's file can be written");
        }
        let mut results = checks::all(&evidence, *BOOTSTRAPPING.end());
        let refused = REFUSED.max(GRACE_AND_SYNCS + MESSAGES_UNTIL_GONE * self.latency);
        let (steady, all_stopped) = (self.steady.times, self.faults.power_cuts);
        let bounds = RemovalBounds { steady, all_stopped, refused, silent: SILENT };
        let (late, _) = stock::late(&evidence.operations, &evidence.lifetimes, &bounds);
        count_calls(&evidence.operations, &mut counters);
        counters.add("dead brokers looked for in steady times", late.judged);
        results.add("dead_brokers", late);
        let late = leases::late(&evidence.operations, &bounds.steady, SILENT);
        counters.add("silent brokers looked for in steady times", late.judged);
        results.add("late", late);
        counters.add("silent brokers", clients.silences.load(Ordering::Relaxed));
        counters.add("access control enforced", access::is_enforced(self.seed).into());
        if let Ok(truth) = agreement::check(&evidence.journals) {
            count_entries(&evidence, &truth, &mut counters);
            if let Some(logs) = self.faults.group.as_ref().map(group::BrokerGroup::logs) {
                results.add("groups", group::check(&truth, &logs, &mut counters));
                counters.add("messages that a group acknowledged", logs.count());
            }
        }
        // A search for a linearization that is cut short fails the seed too, because a seed's histories are small.
        let mut violations = [results.violations, results.unknown].concat();
        violations.extend(self.wrong.into_iter().map(|why| Violation::new("run", why)));
        Report { seed: self.seed, counters, violations, fingerprint: fingerprint(&evidence) }
    }
}

/// How long after a fault a leader may lack its quorum, or give leases their full ttl again.
const RECOVERY: Duration = Duration::from_millis(1_500);

/// The times so far in which the cluster was steady, as claim 8 means it: one leader that a quorum hears, with a clock
/// that is right and a mass-expiry brake that does not hold. The cluster is sampled so often that no fault is missed.
#[derive(Default)]
struct Steady {
    /// The last moment that was not steady.
    disturbed: Duration,
    leader: Option<(Term, NodeId)>,
    times: Vec<Range<Duration>>,
}

impl Steady {
    /// Records the present state. `disturbed`: an active fault may cost the leader its quorum, or the brake holds.
    fn look(&mut self, now: Duration, leader: Option<(Term, NodeId)>, disturbed: bool) {
        if disturbed || leader.is_none() || leader != self.leader {
            self.disturbed = now;
            self.leader = leader;
        } else if now >= self.disturbed + RECOVERY {
            match self.times.last_mut() {
                Some(present) if present.start > self.disturbed => present.end = now,
                _ => self.times.push(now..now),
            }
        }
    }
}
