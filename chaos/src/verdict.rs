//! The verdict on a run: pass, violation, or unknown. Evidence that is missing is no pass.

use std::collections::BTreeMap;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::checks::findings::Violation;

/// The verdict on a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Display, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[display(rename_all = "lowercase")]
pub enum Verdict {
    /// Every claim held, and enough faults happened to test them.
    Pass,
    /// A claim did not hold.
    Violation,
    /// Nothing was found, but not everything could be judged, or too little happened.
    #[default]
    Unknown,
}

impl Verdict {
    /// What it means.
    pub fn meaning(self) -> &'static str {
        match self {
            Verdict::Pass => "every check held",
            Verdict::Violation => "a promise was broken",
            Verdict::Unknown => "not enough is known to say",
        }
    }
}

/// The name of a counter, and the least that it must reach. With less, a run proves little.
pub type Required = (&'static str, u64);

/// A counter that stayed below its required value.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize)]
#[display("too little: {name}: {counted} of at least {least}")]
pub struct Shortfall {
    name: String,
    counted: u64,
    least: u64,
}

/// How often things have happened, by their names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Counters(pub BTreeMap<String, u64>);

impl Counters {
    /// Sums the counters of several runs.
    pub fn total<'c>(all: impl Iterator<Item = &'c Counters>) -> Counters {
        let mut total = Counters::default();
        all.flat_map(|counters| &counters.0).for_each(|(name, times)| total.add(name, *times));
        total
    }

    /// How often this has happened.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Counts something this many times.
    pub fn add(&mut self, name: &str, times: u64) {
        *self.0.entry(name.to_owned()).or_default() += times;
    }

    /// Counts a fault, among all and by its kind.
    pub fn add_fault(&mut self, kind: &str) {
        self.add("faults", 1);
        self.add(&format!("fault: {kind}"), 1);
    }

    /// What has not happened as often as required.
    pub fn shortfalls(&self, required: &[Required]) -> Vec<Shortfall> {
        let counts = required.iter().map(|&(name, least)| (name.to_owned(), self.get(name), least));
        let all = counts.map(|(name, counted, least)| Shortfall { name, counted, least });
        all.filter(|one| one.counted < one.least).collect()
    }
}

/// A violation outweighs all else; whatever was not judged, or did not happen, forbids a pass.
pub(crate) fn verdict(found: &[Violation], unjudged: &[Violation], short: &[Shortfall]) -> Verdict {
    match (found, unjudged, short) {
        ([_, ..], _, _) => Verdict::Violation,
        ([], [], []) => Verdict::Pass,
        _ => Verdict::Unknown,
    }
}
