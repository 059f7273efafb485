//! The verdict on a run that judges messages. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::events::{Entry, Event};
use super::{GROUP, MessageRun, MessageRunKind};
use crate::checks::findings::{CheckResults, Judged};
use crate::checks::messages;
use crate::judge::{HISTORY_FULL, Judgement};
use crate::verdict::Counters;

/// What is promised, the checks of it, and what they judge. These promises have no numbers.
const PROMISES: [(&str, &[&str], &str); 8] = [
    (
        "an acknowledged message is where its broker said; a refused one is nowhere",
        &["kept"],
        "sends",
    ),
    ("no message is stored twice", &["once"], "messages in the logs"),
    ("nothing that a consumer saw disappears or changes", &["seen"], "deliveries"),
    (
        "the members of a group end with equal logs",
        &["copies"],
        "messages compared with another copy",
    ),
    ("every acknowledged message is handled at least once", &["handled"], "acknowledged messages"),
    (
        "a group's progress passes no message that was not handled",
        &["skips"],
        "offsets told by brokers",
    ),
    ("acknowledged progress is not lost", &["progress"], "offsets read back after a commit"),
    (
        "no process ends by itself, and all brokers serve again after the faults",
        &["recovery"],
        "faults",
    ),
];

/// Judges a run.
pub fn judge(run: &MessageRun) -> Judgement {
    let (history, logs) = (&run.history, &run.logs);
    let recovery = Judged { violations: run.violations.clone(), judged: run.faults.len() as u64 };
    let mut checks = vec![
        ("kept", messages::kept(history, logs)),
        ("once", messages::once(logs)),
        ("seen", messages::seen(history, logs)),
        ("handled", messages::handled(history, GROUP)),
        ("skips", messages::skips(history)),
        ("recovery", recovery),
    ];
    let mut coverage = coverage(run);
    let mut results = CheckResults::default();
    let (left_out, why) = match run.kind {
        MessageRunKind::Consumers => {
            checks.push(("progress", messages::progress(history)));
            ("copies", "these brokers have no slaves")
        }
        MessageRunKind::BrokerFailover => {
            checks.push(("copies", messages::copies(logs)));
            for cause in run.elections.replacements() {
                coverage.add("masters replaced", 1);
                coverage.add(&format!("masters replaced: {cause}"), 1);
            }
            if run.elections.replacements().next().is_none() {
                results.doubt("recovery", "no master was replaced");
            }
            ("progress", "a new master may have older progress than the former one")
        }
    };
    for (check, found) in checks {
        if found.judged == 0 {
            results.doubt(check, "there was nothing to judge");
        }
        results.add(check, found);
    }
    // `skips` must not pass on the pull consumers' progress alone.
    let is_progress = |entry: &Entry| matches!(&entry.event, Event::Progress { group, place } if group == GROUP && place.offset > 0);
    if !history.iter().any(is_progress) {
        results.doubt("skips", "no broker has told any progress of the consumer group");
    }
    if history.len() >= run.scenario.operations_max {
        results.doubt("recovery", HISTORY_FULL);
    }
    let struck: BTreeSet<&str> = run.faults.iter().map(|fault| &*fault.process).collect();
    if !logs.values().flat_map(BTreeMap::keys).any(|process| struck.contains(&**process)) {
        results.doubt("recovery", "the run was too short for a fault of a broker");
    }
    let not_made = BTreeMap::from([(left_out, why.to_owned())]);
    let rows = PROMISES.map(|(says, checks, of)| ("–", says, checks, of));
    Judgement { coverage, ..Judgement::new(&rows, results, &not_made) }
}

fn coverage(run: &MessageRun) -> Counters {
    let mut counts = Counters::default();
    let mut delivered = BTreeSet::new();
    for entry in &run.history {
        counts.add("operations", 1);
        let what = match &entry.event {
            Event::Acknowledged { .. } => "sends acknowledged",
            Event::Refused { .. } => "sends refused",
            Event::Unknown { .. } | Event::CommitUnknown { .. } => "unknown outcomes",
            Event::Handled { group, id, .. } if delivered.insert((group, id)) => {
                "deliveries, first"
            }
            Event::Handled { .. } => "deliveries, repeated",
            Event::Progress { .. } => "offsets read",
            Event::Committed { .. } => "offsets committed",
        };
        counts.add(what, 1);
    }
    for (number, fault) in run.faults.iter().enumerate() {
        counts.add_fault(&fault.what);
        if run.faults[..number].iter().rev().any(|other| other.began + other.hold > fault.began) {
            counts.add("faults that began during another one", 1);
        }
    }
    counts
}
