//! Claim 4: an acknowledged write survives. When all faults are healed, and again when all replicas have lost their power
//! and come back, every replica has applied every acknowledged index, and its tables equal the replay of the whole
//! sequence.
//!
//! (An acknowledged write that another one displaced from its index is found by `agreement` or
//! `answers`.)

use super::agreement::Truth;
use super::convergence::{Convergence, ReplicaState};
use crate::history::Operation;

/// Checks each replica at each convergence against the replay and against the writes acknowledged until then.
pub(super) fn check(
    truth: &Truth,
    operations: &[Operation],
    convergences: &[Convergence],
) -> Vec<String> {
    let mut violations = Vec::new();
    // Without convergence a write may still be on its way. The module `convergence` judges that case.
    for Convergence { when, at, replicas, .. } in
        convergences.iter().filter(|one| one.failed.is_none())
    {
        let written = operations.iter().filter(|one| one.ended <= *at && one.write().is_some());
        let Some(highest) = written.max_by_key(|one| one.index()) else { continue };
        for ReplicaState { node, applied, .. } in replicas {
            if highest.index().is_some_and(|index| *applied < index) {
                violations.push(format!(
                    "{when}: replica {node} has applied {applied} only, and this was \
                     acknowledged:\n    {}",
                    highest.line()
                ));
            }
        }
    }
    let replicas = convergences.iter().flat_map(|rest| {
        rest.replicas.iter().map(move |replica| (replica.applied, (rest, replica)))
    });
    truth.at_each(replicas, |tables, (rest, replica)| {
        let digest = tables.digest();
        if replica.digest != digest {
            violations.push(format!(
                "{}: replica {} at index {} holds tables of digest {:032x}, the replay's is \
                 {digest:032x}",
                rest.when, replica.node, replica.applied, replica.digest
            ));
        }
    });
    violations
}
