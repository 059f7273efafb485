//! Counts what a run has done. A run in which too little happened proves nothing, and fails.

use std::time::Duration;

use signpost_chaos::verdict::Counters;
use strum::VariantArray as _;

use super::brokers::Trouble;
use super::clients::Outcome;
use super::operators::{Operator, Told};

#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) steps: u64,
    counts: Counters,
    slowest_agreement: Duration,
}

impl Tally {
    pub(crate) fn count(&mut self, what: String) {
        self.counts.add(&what, 1);
    }

    pub(crate) fn change(&mut self, by: Operator, told: &Told) {
        let least = told.values().find(|outcome| !outcome.is_done()).unwrap_or(&Outcome::Done);
        self.count(format!("changes by {by:?} {least}"));
    }

    pub(crate) fn quiet_moment(&mut self, took: Duration) {
        self.count("quiet moments".to_owned());
        self.slowest_agreement = self.slowest_agreement.max(took);
    }

    /// Prints the counts. It panics if there was too little of something for this many steps.
    pub(crate) fn assert_enough(&self) {
        eprintln!("{self:#?}");
        let at_least =
            |what: &str, least| assert!(self.counts.get(what) >= least, "too few {what}");
        at_least("messages done", self.steps / 5);
        for by in Operator::VARIANTS {
            at_least(&format!("changes by {by:?} done"), self.steps / 100);
        }
        // A short run may lack one kind of fault by chance.
        let had_fault = self.counts.0.keys().any(|what| what.starts_with("brokers"));
        assert!(had_fault || self.steps < super::STEPS, "no broker had a fault");
        for kind in Trouble::VARIANTS {
            at_least(&format!("brokers {kind:?}"), self.steps / 500);
        }
    }
}
