//! The kinds of faults. "The leader" is any voter while nobody leads.

use derive_more::Display;
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident in $group:ident, $lane:ident, $from:literal .. $to:literal;)*) => {
        /// A kind of fault. It is displayed as it is written on the command line and in scenarios.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, Serialize, Deserialize)]
        #[display(rename_all = "kebab-case")]
        #[serde(rename_all = "kebab-case")]
        pub enum FaultKind {
            $($(#[$doc])* $kind,)*
        }

        impl FaultKind {
            pub(crate) const ALL: &[FaultKind] = &[$(FaultKind::$kind,)*];

            pub(crate) fn group(self) -> Group {
                match self { $(FaultKind::$kind => Group::$group,)* }
            }

            /// Faults of one lane follow each other. Faults of different lanes may overlap.
            pub(crate) fn lane(self) -> Lane {
                match self { $(FaultKind::$kind => Lane::$lane,)* }
            }

            /// How long it lasts, in milliseconds: from, and to.
            pub(crate) fn hold_ms(self) -> (u64, u64) {
                match self { $(FaultKind::$kind => ($from, $to),)* }
            }
        }
    };
}

kinds! {
    /// kill -9 of the leader.
    KillLeader in Kill, Cluster, 300 .. 1500;
    /// kill -9 of a follower.
    KillFollower in Kill, Cluster, 300 .. 1500;
    /// kill -9 of the leader and as many followers as make a majority.
    KillMajority in Kill, Cluster, 300 .. 1200;
    /// kill -9 of all replicas at once.
    KillAll in Restart, Cluster, 100 .. 600;
    /// One replica after the other stops gracefully and starts again.
    RollingRestart in Restart, Cluster, 50 .. 100;
    /// Leadership is handed to another voter.
    Transfer in Transfer, Cluster, 50 .. 200;
    /// SIGSTOP of the leader for longer than an election takes.
    PauseLeader in Pause, Cluster, 900 .. 2000;
    /// SIGSTOP of the leader for less time than an election takes.
    PauseLeaderShort in Pause, Cluster, 40 .. 120;
    /// SIGSTOP of a follower.
    PauseFollower in Pause, Cluster, 600 .. 1800;
    /// The leader reaches no other replica, and none reaches it.
    MinorityLeader in Network, Cluster, 800 .. 2000;
    /// A follower reaches no other replica, and none reaches it.
    IsolatedFollower in Network, Cluster, 600 .. 2000;
    /// The replicas fall into two halves, the leader in the smaller one.
    Split in Network, Cluster, 800 .. 2000;
    /// What the leader sends to the others is lost.
    MuteLeader in Network, Cluster, 800 .. 2000;
    /// What the others send to the leader is lost.
    DeafLeader in Network, Cluster, 800 .. 2000;
    /// What the others send to a follower is lost.
    DeafFollower in Network, Cluster, 600 .. 1800;
    /// Two halves that do not reach each other, and one replica that both reach.
    Bridge in Network, Cluster, 800 .. 2000;
    /// Each replica reaches a majority, no two the same one.
    Ring in Network, Cluster, 800 .. 2000;
    /// The leader is cut off and comes back, again and again.
    Flapping in Network, Cluster, 2000 .. 3000;
    /// Everything between replicas takes long.
    SlowLinks in Network, Cluster, 1000 .. 2500;
    /// A part of what replicas send to each other is lost.
    LossyLinks in Network, Cluster, 1000 .. 2500;
    /// The round trip between replicas takes 80 ms.
    FarLinks in Network, Cluster, 1000 .. 2500;
    /// A replica's log goes to a full file system. The replica must keep working, and stop when it is asked to.
    LogFull in Logs, Cluster, 1000 .. 2000;
    /// Like `LogFull`, with a log that goes to a pipe whose reader has ended.
    LogClosed in Logs, Cluster, 1000 .. 2000;
    /// Like `LogFull`, with a pipe that is full and that nobody reads.
    LogStalled in Logs, Cluster, 1000 .. 2000;
    /// A replica starts again on other ports.
    NewAddress in Addresses, Cluster, 100 .. 400;
    /// Several replicas, or all, start again on other ports at once.
    NewAddresses in Addresses, Cluster, 100 .. 400;
    /// A replica's file system is full.
    DiskFull in Disk, Cluster, 800 .. 1500;
    /// A stopped replica's files are damaged. It is started again, and then replaced.
    DiskDamaged in Disk, Members, 100 .. 300;
    /// A replica dies for ever, and another one takes its place.
    ReplaceDead in Members, Members, 100 .. 300;
    /// The leader is removed from the cluster while it leads, and another replica is added.
    ReplaceLeader in Members, Members, 100 .. 300;
    /// A replica is added, and removed again.
    Grow in Members, Members, 500 .. 1500;
    /// A replica is removed, and another one added later.
    Shrink in Members, Members, 500 .. 1500;
    /// A follower is away until the log that it lacks is gone, and needs a snapshot.
    Starve in Snapshot, Cluster, 200 .. 500;
    /// Like `Starve`, but for much longer, so that other faults can crash brokers meanwhile.
    LongAway in Snapshot, Cluster, 7000 .. 10000;
    /// A replica starts again on a monotonic clock that has jumped ahead by hours.
    ClockJump in Clock, Cluster, 100 .. 400;
    /// An embedded broker is killed and comes back, before or after its lease has ended.
    BrokerChurn in Brokers, Brokers, 300 .. 4000;
    /// The leader is killed, and hundreds of brokers register at once.
    RegisterStorm in Brokers, Members, 300 .. 800;
    /// A stock broker's process ends, and starts again at once or when its route has gone.
    StockBrokerCrash in Brokers, Brokers, 100 .. 600;
    /// The load balancer in front of port 9876 ends with all its connections, and starts again.
    BalancerRestart in Brokers, Brokers, 100 .. 1500;
    /// A stock broker registers so many topics that they take megabytes.
    LargeRegistration in Brokers, Members, 300 .. 800;
    /// Access control is not enforced for a while.
    AccessMode in Access, Access, 200 .. 2000;
}

/// Kinds of faults that can be requested by one name. The list above says which belong to each group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display(rename_all = "lowercase")]
pub(crate) enum Group {
    Kill,
    Restart,
    #[display("leader-transfer")]
    Transfer,
    Pause,
    Network,
    Disk,
    Members,
    Snapshot,
    Clock,
    Brokers,
    Logs,
    Addresses,
    Access,
}

/// Faults of different lanes go on at the same time, those of one lane one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Processes, their links and disks.
    Cluster,
    /// Faults that take long: changes of membership, storms.
    Members,
    /// Brokers and their load balancer. These faults leave the replicas alone.
    Brokers,
    /// Changes of the access mode by an operator.
    Access,
}

impl Lane {
    pub(crate) const ALL: [Lane; 4] = [Lane::Cluster, Lane::Members, Lane::Brokers, Lane::Access];
}

impl FaultKind {
    /// Whether such a fault must neither cause a change of leader nor delay clients.
    pub(crate) fn is_harmless(self) -> bool {
        let others = [Self::AccessMode, Self::FarLinks, Self::LargeRegistration];
        self.lane() == Lane::Brokers || others.contains(&self)
    }

    /// The kinds that a name stands for. It is the name of a kind or of a group, or `all` or `none`. The error says which
    /// names there are.
    pub(crate) fn named(name: &str) -> Result<Vec<FaultKind>, String> {
        let is_meant =
            |kind: &Self| ["all", &kind.to_string(), &kind.group().to_string()].contains(&name);
        let meant: Vec<FaultKind> = FaultKind::ALL.iter().copied().filter(is_meant).collect();
        if !meant.is_empty() || name == "none" {
            return Ok(meant);
        }
        let groups = FaultKind::ALL.iter().map(|kind| kind.group()).sorted().dedup().join(", ");
        Err(format!(
            "there is no fault {name:?}; the groups are all, none, {groups}; the kinds are {}; \
             consumers and broker-failover are runs of their own",
            FaultKind::ALL.iter().join(", ")
        ))
    }
}

/// What a run that judges messages is about. It is displayed as its name in `--faults`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
#[display(rename_all = "kebab-case")]
pub enum MessageRunKind {
    /// Brokers without slaves, name replicas and consumers are killed.
    Consumers,
    /// Groups of brokers replicate synchronously. They and the name replicas are killed, frozen and cut off.
    BrokerFailover,
}

impl MessageRunKind {
    /// The kind that these faults name, if they name one.
    pub fn of(faults: &[String]) -> Option<Self> {
        let is_named = |kind: &Self| faults.contains(&kind.to_string());
        [Self::Consumers, Self::BrokerFailover].into_iter().find(is_named)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written_and_none_is_ambiguous() {
        for kind in FaultKind::ALL {
            assert_eq!(FaultKind::named(&kind.to_string()), Ok(vec![*kind]));
            let json = serde_json::to_value(kind).expect("JSON");
            assert_eq!(json, kind.to_string());
        }
        assert_eq!(FaultKind::named("none"), Ok(Vec::new()));
        assert_eq!(FaultKind::named("all").as_deref(), Ok(FaultKind::ALL));
        let said = FaultKind::named("kil").expect_err("no such fault");
        assert!(said.contains("kill-leader"), "{said}");
        assert!(said.contains("none, kill, restart, leader-transfer, pause, "), "{said}");
    }
}
