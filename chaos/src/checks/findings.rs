//! What every checker reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// At most this many violations of one kind are reported.
pub(super) const TOLD_MAX: usize = 5;

/// An invariant that did not hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The name of the check that found it.
    pub check: String,
    /// What was found.
    pub text: String,
    /// The line "N more of this kind" stores N here.
    #[serde(skip)]
    pub(crate) omitted: Option<usize>,
}

impl Violation {
    /// A violation that the check with this name has found.
    pub fn new(check: &str, text: impl Into<String>) -> Violation {
        Violation { check: check.to_owned(), text: text.into(), omitted: None }
    }
}

/// What one check found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Judged {
    /// What did not hold.
    pub violations: Vec<String>,
    /// How often there was something to judge.
    pub judged: u64,
}

/// The results of checkers, of which some may give up before they have an answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckResults {
    /// What did not hold.
    pub violations: Vec<Violation>,
    /// What could not be judged, and why. A run with such an entry does not pass.
    pub unknown: Vec<Violation>,
    /// How often each check had something to judge, by its name. A check that judged nothing proves nothing.
    pub judged: BTreeMap<&'static str, u64>,
}

impl CheckResults {
    /// Adds what a check has found, and how often it had something to judge.
    pub fn add(&mut self, check: &'static str, Judged { violations, judged }: Judged) {
        self.judged.insert(check, judged);
        let mut found = violations.into_iter().map(|text| Violation::new(check, text));
        self.violations.extend(found.by_ref().take(TOLD_MAX));
        if let more @ 1.. = found.len() {
            let rest = Violation::new(check, format!("{more} more of this kind"));
            self.violations.push(Violation { omitted: Some(more), ..rest });
        }
    }

    /// Notes why a check cannot be trusted to have held.
    pub(crate) fn doubt(&mut self, check: &str, why: impl Into<String>) {
        self.unknown.push(Violation::new(check, why));
    }
}
