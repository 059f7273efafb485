//! The faults of a run that judges messages. Each process has a schedule of its own, so faults coincide in every
//! combination: a master with its slave, with the leader, with a quorum.

use std::time::Duration;

use derive_more::Display;
use parking_lot::Mutex;
use signpost_client::Client;
use signpost_local::Error;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::Action::{CutFromAll, CutFromBrokers, CutFromReplicas, CutThenKill, Freeze, Kill, Stop};
use super::events::History;
use super::processes::{Processes, Program, Target};
use crate::faults::kind::MessageRunKind::{BrokerFailover, Consumers};
use crate::random::Random;

/// How long the name cluster may take to say whether a broker is a master.
const ROLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time from a cut to the kill that follows. It is too short for a master to give up on its slaves.
const CUT_BEFORE_KILL: Duration = Duration::from_millis(700);

/// What is done to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
enum Action {
    #[display("killed")]
    Kill,
    #[display("stopped")]
    Stop,
    #[display("frozen")]
    Freeze,
    #[display("cut off")]
    CutFromAll,
    #[display("cut off from brokers")]
    CutFromBrokers,
    #[display("cut off from name replicas")]
    CutFromReplicas,
    /// A master dies with messages that no slave has. If it has acknowledged them, they are lost.
    #[display("cut off from brokers, then killed")]
    CutThenKill,
}

/// What is done to the members of groups.
const OF_MEMBERS: [Action; 8] =
    [CutThenKill, CutThenKill, Kill, Stop, Freeze, CutFromAll, CutFromBrokers, CutFromReplicas];

/// A fault that was injected.
#[derive(Debug, Clone, Display)]
#[display("{:>6.1} s  {process}: {what}, for {:.1} s", began.as_secs_f64(), hold.as_secs_f64())]
pub struct Struck {
    /// When it began, measured from the start of the clients.
    pub(crate) began: Duration,
    /// How long it was planned to last.
    pub(crate) hold: Duration,
    pub(crate) process: String,
    /// Its role and what was done to it, such as "master killed".
    pub(crate) what: String,
}

/// Injects faults, and keeps the record of them.
pub(super) struct Injector<'a> {
    pub(super) processes: &'a Processes,
    pub(super) names: &'a Client,
    pub(super) history: &'a History,
    pub(super) told: fn(&Struck),
    pub(super) struck: Mutex<Vec<Struck>>,
    /// Ends the faults.
    pub(super) end: CancellationToken,
}

/// What can be done to a process, the range of the pause before a fault, and the range of its duration, in milliseconds.
type Choices = (&'static [Action], (u64, u64), (u64, u64));

impl Injector<'_> {
    fn choices(&self, target: &Target) -> Choices {
        let of_members: &[Action] = if self.processes.can_cut_brokers() {
            &OF_MEMBERS
        } else {
            &[Kill, Kill, Stop, Freeze]
        };
        match (&target.program, self.processes.kind) {
            (Program::Consumer(_), Consumers) => (&[Kill, Kill, Stop], (1000, 7000), (100, 2000)),
            (Program::Consumer(_), BrokerFailover) => (&[Kill], (5000, 25_000), (100, 2000)),
            (Program::Replica(_), Consumers) => (&[Kill], (1000, 12_000), (300, 3000)),
            (Program::Replica(_), BrokerFailover) => {
                (&[Kill, Freeze, CutFromAll], (2000, 18_000), (300, 3000))
            }
            // The longer ones outlast a lease.
            (Program::Broker(..), Consumers) => (&[Kill], (1500, 6000), (100, 3000)),
            // Most outlast the time after which a silent master or slave is given up.
            (Program::Broker(..), BrokerFailover) => (of_members, (1500, 12_000), (1000, 5000)),
        }
    }

    /// Injects faults into one process until `end` is cancelled, and leaves the process healthy. The first action is a
    /// kill, so that a short run has one too. Then the actions come in shuffled rounds.
    pub(super) async fn strike(&self, target: &Target, mut random: Random) -> Result<(), Error> {
        let (actions, gap, hold) = self.choices(target);
        let mut round = vec![actions[0]];
        loop {
            let waited = self.end.run_until_cancelled(sleep(random.millis(gap.0, gap.1))).await;
            self.revive(target).await?;
            let next = waited.and(random.deal(&mut round, actions));
            let Some(action) = next else { return Ok(()) };
            let what = format!("{} {action}", self.role(target).await);
            let (began, hold) = (self.history.now(), random.millis(hold.0, hold.1));
            let struck = Struck { began, hold, process: target.name.clone(), what };
            (self.told)(&struck);
            self.struck.lock().push(struck);
            self.make(target, action, hold).await?;
        }
    }

    /// No process may end by itself. One that has is recorded as a violation, and started again.
    pub(super) async fn revive(&self, target: &Target) -> Result<(), Error> {
        let ended = self.processes.cluster.reap(target.name.as_str());
        if ended.is_some() { self.processes.start(target).await } else { Ok(()) }
    }

    /// Begins a fault, lets it last for `hold`, and ends it.
    async fn make(&self, target: &Target, action: Action, hold: Duration) -> Result<(), Error> {
        let (processes, name) = (self.processes, target.name.as_str());
        let is_broker = |other: &Target| other.broker().is_some();
        match action {
            Kill => processes.kill(target).await,
            Stop => drop(processes.cluster.stop_process(name).await),
            Freeze => drop(processes.cluster.local.pause(name).await?),
            CutFromAll => processes.cut(target, |_| true).await?,
            CutFromBrokers => processes.cut(target, is_broker).await?,
            CutFromReplicas => processes.cut(target, |other| !is_broker(other)).await?,
            CutThenKill => {
                processes.cut(target, is_broker).await?;
                sleep(CUT_BEFORE_KILL).await;
                processes.kill(target).await;
            }
        }
        self.end.run_until_cancelled(sleep(hold)).await;
        match action {
            Kill | Stop => processes.start(target).await,
            Freeze => Ok(processes.cluster.local.resume(name)?),
            CutThenKill => {
                processes.cut(target, |_| false).await?;
                processes.start(target).await
            }
            _ => processes.cut(target, |_| false).await,
        }
    }

    /// The current role of a process. A member of a group is just a "broker" while the name cluster does not answer.
    async fn role(&self, target: &Target) -> &'static str {
        let address = match &target.program {
            Program::Replica(_) => return "name replica",
            Program::Consumer(_) => return "consumer",
            Program::Broker(..) if self.processes.kind == Consumers => return "broker",
            Program::Broker(_, plan) => plan.remoting.to_string(),
        };
        let Ok(Ok(groups)) = timeout(ROLE_TIMEOUT, self.processes.groups(self.names)).await else {
            return "broker";
        };
        let is_master = groups.iter().any(|group| {
            group.members.iter().any(|one| group.master == Some(one.id) && one.address == address)
        });
        if is_master { "master" } else { "slave" }
    }
}
