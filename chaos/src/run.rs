//! What is known of a run at its end.

use std::time::{Duration, SystemTime};

use crate::checks::Evidence;
use crate::checks::findings::Violation;
use crate::claims::NotMade;
use crate::faults::kind::FaultKind;
use crate::faults::record::FaultRecord;
use crate::messages::events::Logs;
use crate::resources::ResourceUsage;
use crate::scenario::Scenario;
use crate::watch::Seen;

/// All that is known of a run.
#[derive(Debug, Default)]
pub struct Run {
    /// What the run consisted of.
    pub scenario: Scenario,
    /// The seed of its faults.
    pub seed: u64,
    /// How the network was made.
    pub network: String,
    /// Kinds of faults that are injected.
    pub(crate) kinds: Vec<FaultKind>,
    /// Kinds of faults that this machine does not allow, and why.
    pub left_out: Vec<(FaultKind, String)>,
    /// What the checkers judge. These processes share one clock, so none runs fast.
    pub evidence: Evidence,
    /// When it began, since 1970.
    pub(crate) started: Duration,
    pub(crate) faults: Vec<FaultRecord>,
    pub(crate) seen: Seen,
    /// When the faults began, and when they ended.
    pub(crate) struck: (Duration, Duration),
    /// When the run ended.
    pub(crate) ended: Duration,
    /// The results of checking the replicas whose log could not be written.
    pub(crate) log_checks: Vec<Result<(), String>>,
    /// The messages in each broker's log.
    pub(crate) stored: Logs,
    /// Memory and descriptors of the replicas.
    pub(crate) used: Vec<ResourceUsage>,
    /// How often brokers of the fleet lost their registration.
    pub(crate) fleet_lost: u64,
    pub(crate) not_made: NotMade,
    /// What else was found while it ran.
    pub(crate) violations: Vec<Violation>,
    /// Problems of the run itself, because of which less can be said.
    pub(crate) doubts: Vec<Violation>,
}

impl Run {
    pub(crate) fn begin(scenario: Scenario, seed: u64) -> Run {
        let started = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Run { scenario, seed, started, ..Run::default() }
    }
}
