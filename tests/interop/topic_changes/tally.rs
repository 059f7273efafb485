//! What a run has done, so that one in which too little happened is no proof.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::brokers::Trouble;
use super::clients::Outcome;
use super::model::View;
use super::operators::{Operator, Told};

#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) steps: u64,
    counts: BTreeMap<String, u64>,
    quiet_moments: u64,
    messages_read: usize,
    slowest: Duration,
}

impl Tally {
    pub(crate) fn count(&mut self, what: String) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn message(&mut self, outcome: &Outcome) {
        self.count(format!("messages {}", word(outcome)));
    }

    pub(crate) fn change(&mut self, by: Operator, told: &Told) {
        let least = told.values().find(|outcome| !outcome.is_done()).unwrap_or(&Outcome::Done);
        self.count(format!("changes by {by:?} {}", word(least)));
    }

    pub(crate) fn quiet_moment(&mut self, view: &View, took: Duration) {
        self.quiet_moments += 1;
        self.messages_read += view.messages.values().map(Vec::len).sum::<usize>();
        self.slowest = self.slowest.max(took);
    }

    /// What there was too little of, in so many steps.
    pub(crate) fn lacking(&self, operators: &[Operator]) -> Vec<String> {
        let mut required = BTreeMap::from([("messages done".to_owned(), self.steps / 5)]);
        for by in operators {
            required.insert(format!("changes by {by:?} done"), self.steps / 100);
        }
        required.extend(Trouble::ALL.map(|kind| (format!("brokers {kind:?}"), self.steps / 500)));
        let count = |what: &str| self.counts.get(what).copied().unwrap_or_default();
        let lacking = required.iter().filter(|(what, least)| count(what) < **least);
        lacking.map(|(what, least)| format!("{what}: {} of {least}", count(what))).collect()
    }
}

fn word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Done => "done",
        Outcome::Later(_) => "done later by a broker",
        Outcome::Failed(_) => "refused",
        Outcome::Unknown(_) => "of unknown outcome",
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} steps, {} quiet moments", self.steps, self.quiet_moments)?;
        write!(f, " (the slowest after {:.1} s)", self.slowest.as_secs_f64())?;
        write!(f, ", {} messages read", self.messages_read)?;
        self.counts.iter().try_for_each(|(what, count)| write!(f, "; {what} {count}"))
    }
}
