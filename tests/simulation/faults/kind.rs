//! The kinds of faults. "The leader" is any replica while nobody leads.

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $from:literal .. $to:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum FaultKind {
            $($(#[$doc])* $kind,)*
        }

        impl FaultKind {
            pub(super) const ALL: &[FaultKind] = &[$(FaultKind::$kind,)*];

            /// The name under which this kind is counted.
            pub(crate) fn name(self) -> &'static str {
                match self { $(FaultKind::$kind => $name,)* }
            }

            /// How long the fault lasts, in milliseconds: at least, and at most.
            pub(super) fn holds_ms(self) -> (u64, u64) {
                match self { $(FaultKind::$kind => ($from, $to),)* }
            }
        }
    };
}

kinds! {
    LeaderKilled = "leader killed", 50 .. 1500;
    FollowerKilled = "follower killed", 50 .. 1500;
    /// A follower crashes, and is away until the others have long forgotten the entries that it lacks.
    FollowerAway = "follower away", 4000 .. 8000;
    /// The leader and as many followers as make a majority crash at once.
    MajorityKilled = "majority killed", 50 .. 1200;
    /// All crash at once, and what was not synchronised is lost.
    PowerCut = "power cut", 50 .. 1000;
    /// One replica after the other stops gracefully and starts again.
    RollingRestart = "rolling restart", 6000 .. 8000;
    /// An operator hands leadership to a follower.
    Transfer = "leader transfer", 200 .. 600;
    /// The leader is frozen for longer than an election takes.
    LeaderPaused = "leader paused", 700 .. 2000;
    /// The leader is frozen for a time that is too short for an election.
    LeaderPausedShortly = "leader paused shortly", 40 .. 250;
    FollowerPaused = "follower paused", 300 .. 1500;
    /// The leader and as many followers as make a majority are frozen.
    MajorityPaused = "majority paused", 300 .. 1500;
    /// The leader is cut off from the other replicas in both directions. Clients reach all replicas.
    LeaderIsolated = "leader isolated", 400 .. 2000;
    /// Like `LeaderIsolated`, but only for a moment.
    LeaderIsolatedShortly = "leader isolated shortly", 50 .. 400;
    /// Like `LeaderIsolated`, but for a follower.
    FollowerIsolated = "follower isolated", 50 .. 1500;
    /// What the leader sends to its peers is held back.
    LeaderMute = "leader mute", 50 .. 3000;
    /// What its peers send to the leader is held back.
    LeaderDeaf = "leader deaf", 50 .. 3000;
    /// What its peers send to a follower is held back.
    FollowerDeaf = "follower deaf", 50 .. 3000;
    /// A firewall rule closes and refuses the connections between the leader and one follower.
    FollowerRefused = "follower refused", 50 .. 1500;
    /// Leader and one follower do not reach each other; the other one reaches both.
    Bridge = "bridge", 50 .. 3000;
    /// The leader is cut off and comes back, again and again.
    Flapping = "flapping", 1500 .. 3000;
    /// Everything between replicas takes long.
    SlowLinks = "slow links", 500 .. 2000;
    /// A part of what replicas send to each other is lost, and sent again.
    LossyLinks = "lossy links", 500 .. 2000;
    /// Clients do not reach the leader, or its answers do not reach them.
    ClientsCut = "clients cut off", 200 .. 1500;
    /// A replica's syncs take long.
    SlowDisk = "slow disk", 200 .. 1500;
    FailingWrite = "failing write", 200 .. 1200;
    FailingSync = "failing sync", 200 .. 1200;
    DiskFull = "disk full", 200 .. 1200;
}
