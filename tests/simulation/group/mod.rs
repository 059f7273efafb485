//! A broker group of three, in a third of the seeds. Its members speak to the replicas as to a controller, over
//! RocketMQ's protocol, and copy a log of numbered messages among themselves, in memory. Beside all other faults they are
//! killed, frozen, cut off from each other and started without their logs, and an operator elects masters.
//!
//! | file | holds |
//! | --- | --- |
//! | this file | the faults of the members |
//! | [`logs`] | the members' logs and roles, when a message is acknowledged, and what must hold of them (pure) |
//! | [`process`] | what a member says to the replicas |

mod logs;
mod process;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use signpost_chaos::random::Random;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::logs::check;
use self::logs::{Logs, MEMBERS, Message};
use self::process::MemberProcess;
use crate::faults::Targets;
use crate::operator;

/// The brokers' name.
const NAME: &str = "group";
/// The time between two faults of members, and how long one lasts. With these ranges faults sometimes overlap.
const GAP_MS: (u64, u64) = (500, 5_000);
const HOLDS_MS: (u64, u64) = (20, 4_000);
/// The first stream of random numbers for processes. Others have lower ones.
const FIRST_STREAM: u64 = 1_000_000;

pub(crate) struct BrokerGroup {
    seed: u64,
    random: Random,
    logs: Arc<Mutex<Logs>>,
    processes: [Option<AbortOnDropHandle<()>>; MEMBERS],
    /// When each member's fault ends. `None` means that it has no fault.
    until: [Option<Duration>; MEMBERS],
    /// The log that a member was started without, and when its volume is mounted again.
    unmounted: [Option<(Vec<Message>, Duration)>; MEMBERS],
    starts: u64,
    next: Duration,
}

impl BrokerGroup {
    /// None in seeds without a group. Its members start at `first`.
    pub(crate) fn of(seed: u64, first: Duration) -> Option<BrokerGroup> {
        seed.is_multiple_of(3).then(|| BrokerGroup {
            seed,
            random: Random::fork(seed, 21),
            logs: Arc::default(),
            processes: Default::default(),
            until: [Some(first); MEMBERS],
            unmounted: Default::default(),
            starts: 0,
            next: first + Duration::from_secs(3),
        })
    }

    pub(crate) fn logs(&self) -> MutexGuard<'_, Logs> {
        self.logs.lock()
    }

    /// Does what is due.
    pub(crate) fn step(&mut self, targets: &mut Targets) {
        let now = targets.world.now();
        self.heal(targets, now);
        if now < self.next {
            return;
        }
        self.next = now + self.random.millis(GAP_MS.0, GAP_MS.1);
        let master = self.logs.lock().master().filter(|_| self.random.percent(60));
        let number = master.unwrap_or_else(|| self.random.below(MEMBERS));
        let until = now + self.random.millis(HOLDS_MS.0, HOLDS_MS.1);
        self.until[number] = self.until[number].max(Some(until));
        let fault = match self.random.below(10) {
            0..3 => {
                self.kill(number);
                "group member killed"
            }
            3..5 => {
                self.logs().members[number].is_frozen = true;
                "group member frozen"
            }
            5..7 => {
                self.logs().members[number].is_cut_off = true;
                "group member cut off"
            }
            7..9 if self.unmounted[number].is_none() => {
                self.kill(number);
                let log = std::mem::take(&mut self.logs().members[number].log);
                let mounted = until + self.random.millis(HOLDS_MS.0, HOLDS_MS.1);
                self.unmounted[number] = Some((log, mounted));
                "group member without its log"
            }
            _ => {
                let replica = *self.random.pick(&targets.cluster.present());
                let (path, body) = (format!("/v1/groups/{NAME}/election"), serde_json::json!({}));
                targets.spawn(operator::post(targets.clients.clone(), replica, path, body));
                "operator elects"
            }
        };
        targets.counters.add_fault(fault);
    }

    fn kill(&mut self, number: usize) {
        self.processes[number] = None;
        self.logs().end_process(number);
    }

    /// Ends the faults that are due to end at or before `by`.
    pub(crate) fn heal(&mut self, targets: &mut Targets, by: Duration) {
        for number in 0..MEMBERS {
            // A member that has copied a master's log meanwhile keeps that one.
            if let Some((log, at)) = self.unmounted[number].take_if(|(_, at)| *at <= by)
                && self.logs().members[number].log.is_empty()
            {
                self.kill(number);
                self.logs().members[number].log = log;
                self.until[number].get_or_insert(at);
            }
            if self.until[number].take_if(|until| *until <= by).is_none() {
                continue;
            }
            let member = &mut self.logs.lock().members[number];
            (member.is_frozen, member.is_cut_off) = (false, false);
            if self.processes[number].is_some() {
                continue;
            }
            if self.starts == 0 {
                targets.spawn(operator::finish_upgrade(targets.clients.clone()));
            }
            self.starts += 1;
            let (logs, shared) = (Arc::clone(&self.logs), targets.clients.clone());
            let process = MemberProcess { number, logs, shared };
            let run = process.run(Random::fork(self.seed, FIRST_STREAM + self.starts));
            self.processes[number] = Some(AbortOnDropHandle::new(targets.spawn(run)));
        }
    }
}
