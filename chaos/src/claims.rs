//! The ten claims of docs/GUARANTEES.md, and how often a run put each to the test. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::checks::findings::Violation;

/// A claim, and its result in a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Its number in docs/GUARANTEES.md, or `–` for what is promised beside them.
    pub number: String,
    /// A summary of the claim.
    pub says: String,
    /// Which checks judge it, and how often each had something to judge.
    pub judged: BTreeMap<String, u64>,
    /// A description of what they judge.
    pub of: String,
    /// Violations that these checks found.
    pub violations: u64,
    /// Why it was not judged, if it was not.
    pub not_made: Option<String>,
}

/// The checks that could not be made, each with the reason.
pub(crate) type NotMade = BTreeMap<&'static str, String>;

/// Number, summary, checks, and what they judge.
pub(crate) type Row = (&'static str, &'static str, &'static [&'static str], &'static str);

/// The claims that a run of the name service tests.
pub(crate) const CLAIMS: [Row; 14] = [
    (
        "1",
        "writes and linearizable reads behave as one atomic table in real time",
        &["linearizable"],
        "calls that must fit into one order",
    ),
    (
        "2",
        "every answer equals the replay of the log up to its index; indices follow real time",
        &["answers", "order"],
        "answers compared with a replay; answers in the order of time",
    ),
    ("3", "no answer below the min_index asked for", &["min_index"], "reads that asked for one"),
    (
        "4",
        "an acknowledged write survives, the crash of all replicas too",
        &["durability"],
        "replicas compared with the whole sequence, at rest",
    ),
    (
        "5",
        "a retry changes nothing; what was refused never happens, nothing happens twice",
        &["outcomes"],
        "writes looked for in the log",
    ),
    (
        "6",
        "what was removed stays removed",
        &["answers", "order"],
        "the same answers: each names the registrations at its index",
    ),
    (
        "7",
        "a lease never ends early",
        &["leases", "live_brokers"],
        "acknowledged heartbeats and registrations, against expiries and lists",
    ),
    (
        "8",
        "nor late: under a steady leader a silent broker is soon gone, one whose port refuses at once",
        &["late", "dead_brokers"],
        "silent and dead brokers whose time was up at a later read",
    ),
    (
        "9",
        "equal index, equal tables, at all replicas",
        &["agreement", "digests"],
        "applied entries compared and replayed; digests compared while running",
    ),
    (
        "10",
        "faults gone: soon one leader, equal tables, a new registration acknowledged",
        &["convergence"],
        "moments of rest",
    ),
    (
        "–",
        "an acknowledged message is in its broker's log, a refused one in none",
        &["sends"],
        "sends looked for in the brokers' logs",
    ),
    (
        "–",
        "crashed brokers, large registrations and a balancer's end cost nobody the leader",
        &["calm"],
        "such troubles that came alone",
    ),
    (
        "–",
        "a replica whose log cannot be written starts, leads, and stops when it is asked to",
        &["logs"],
        "starts and stops of such replicas",
    ),
    (
        "–",
        "with access control enforced nobody writes who may not, and nobody else is refused",
        &["access"],
        "calls of intruders that were refused",
    ),
];

/// The claims of these rows, by what each check has judged and found.
pub(crate) fn table(
    rows: &[Row],
    judged: &BTreeMap<&'static str, u64>,
    found: &[Violation],
    not_made: &NotMade,
) -> Vec<Claim> {
    let claim = |&(number, says, checks, of): &Row| {
        let count = |check: &&str| ((*check).to_owned(), judged.get(check).copied().unwrap_or(0));
        let made = checks.iter().filter(|check| !not_made.contains_key(*check));
        let judged: BTreeMap<String, u64> = made.map(count).collect();
        let found = found.iter().filter(|one| checks.contains(&&*one.check));
        let violations = found.map(|one| one.omitted.unwrap_or(1) as u64).sum();
        let not_made = not_made.get(checks[0]).filter(|_| judged.is_empty()).cloned();
        let [number, says, of] = [number, says, of].map(str::to_owned);
        Claim { number, says, judged, of, violations, not_made }
    };
    rows.iter().map(claim).collect()
}

/// Sums the claims of several runs. A claim counts as not judged only if no run has judged it.
pub(crate) fn total<'c>(claims: impl Iterator<Item = &'c Claim>) -> Vec<Claim> {
    let mut total: Vec<Claim> = Vec::new();
    for claim in claims {
        match total.iter_mut().find(|known| known.says == claim.says) {
            None => total.push(claim.clone()),
            Some(known) => {
                for (check, count) in &claim.judged {
                    *known.judged.entry(check.clone()).or_default() += count;
                }
                known.violations += claim.violations;
                known.not_made = known.not_made.take().and(claim.not_made.clone());
            }
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::findings::{CheckResults, Judged};

    #[test]
    fn all_ten_are_there_and_a_claim_is_not_made_only_when_none_of_its_checks_was() {
        let judged = BTreeMap::from([("digests", 7), ("order", 3), ("sends", 2)]);
        let not_made = ["agreement", "answers", "durability"].map(|check| (check, "x".to_owned()));
        let mut found = CheckResults::default();
        found.add("order", Judged { violations: vec!["y".into(); 20], judged: 3 });
        let table = table(&CLAIMS, &judged, &found.violations, &not_made.into());
        let numbers: Vec<&str> = table.iter().map(|claim| claim.number.as_str()).collect();
        assert_eq!(numbers.join(" "), "1 2 3 4 5 6 7 8 9 10 – – – –");
        let of = |number: usize| &table[number - 1];
        assert_eq!(of(9).judged, BTreeMap::from([("digests".to_owned(), 7)]));
        assert_eq!((of(9).not_made.as_deref(), of(4).not_made.as_deref()), (None, Some("x")));
        assert_eq!((of(2).violations, of(6).violations, of(9).violations), (20, 20, 0));

        let twice = total(table.iter().chain(&table));
        assert_eq!(twice[8].judged["digests"], 14);
        assert_eq!(twice[3].not_made.as_deref(), Some("x"));
        let once_made = super::table(&CLAIMS, &judged, &[], &BTreeMap::new());
        assert_eq!(total(table.iter().chain(&once_made))[3].not_made, None);
    }
}
