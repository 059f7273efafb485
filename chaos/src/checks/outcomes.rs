//! Outcomes mean what they say (docs/GUARANTEES.md, "Outcomes"): a refused write never happens, an
//! unknown one at most once, and a retry changes nothing (claim 5).
//!
//! Only writes that carry something unique are judged. All attempts with one identity count together.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use signpost_raft::machine::Index;

use super::agreement::Truth;
use crate::history::{Operation, Outcome, has_effect, identity};

/// Checks each write in the log against the calls that asked for it.
pub(super) fn check(truth: &Truth, operations: &[Operation]) -> Vec<String> {
    let mut effects: BTreeMap<String, Vec<Index>> = BTreeMap::new();
    for (index, entry) in truth.entries() {
        if let Some(identity) = identity(&entry.command).filter(|_| has_effect(&entry.outcome)) {
            effects.entry(identity).or_default().push(index);
        }
    }
    let tries = operations.iter().filter_map(|one| Some((identity(one.write()?)?, one)));
    let tries = tries.into_group_map();
    // A broker that no client has written for does not belong to the workload. It may be an embedded one.
    let owned: BTreeSet<&str> = tries.keys().map(|identity| owner(identity)).collect();
    let mut violations = Vec::new();
    for (identity, at) in &effects {
        let tries = tries.get(identity).map_or(&[][..], Vec::as_slice);
        let lines = || tries.iter().map(|one| format!("\n    {}", one.line())).collect::<String>();
        if at.len() > 1 {
            violations.push(format!("{identity} took effect at each of {at:?}{}", lines()));
        }
        let ours = identity.starts_with("put ") || owned.contains(owner(identity));
        if tries.is_empty() && ours {
            violations.push(format!("{identity} took effect at {at:?}, and nobody asked for it"));
        } else if !tries.is_empty()
            && tries.iter().all(|one| matches!(one.outcome, Outcome::Refused(_)))
        {
            violations.push(format!("{identity} was refused and took effect at {at:?}{}", lines()));
        }
    }
    violations
}

/// The broker or key that an identity is about.
fn owner(identity: &str) -> &str {
    identity.split(' ').nth(1).unwrap_or_default()
}
