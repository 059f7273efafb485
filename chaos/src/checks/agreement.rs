//! Claim 9: all replicas apply one sequence, and hold equal tables at equal index.
//!
//! The union of the journals is that sequence: what one replica skipped by installing a snapshot,
//! another one applied. Replayed here, each entry must give the outcome and the digest that every
//! replica recorded, before and after restarts and snapshots.

use std::collections::BTreeMap;

use signpost_namesrv::routes::command::{RouteCommand, RouteOutcome};
use signpost_raft::codec;
use signpost_raft::machine::{Index, NodeId};
use signpost_raft::store::journal::JournalRecord;

use super::truth::Truth;

/// Each applied command with the first replica that recorded it.
type Union<'a> = BTreeMap<Index, (NodeId, &'a JournalRecord)>;

/// What all replicas applied together; an error where two of them did not apply the same.
pub fn union(journals: &BTreeMap<NodeId, Vec<JournalRecord>>) -> Result<Union<'_>, String> {
    let mut union = Union::new();
    for (node, journal) in journals {
        for record in journal {
            let (first, known) = *union.entry(record.index).or_insert((*node, record));
            if known != record {
                return Err(format!(
                    "at index {} replica {first} applied {}, and replica {node} {}",
                    record.index,
                    describe(known),
                    describe(record)
                ));
            }
        }
    }
    Ok(union)
}

/// The true sequence, or why there is none.
pub fn check(journals: &BTreeMap<NodeId, Vec<JournalRecord>>) -> Result<Truth, String> {
    let mut truth = Truth::default();
    for (index, (node, record)) in union(journals)? {
        let unreadable = |error| format!("replica {node}'s record {index} is unreadable: {error}");
        let command: RouteCommand = codec::decode(&record.command).map_err(unreadable)?;
        let recorded: RouteOutcome = codec::decode(&record.outcome).map_err(unreadable)?;
        let (outcome, digest) = truth.apply(index, command);
        if outcome != recorded || digest != record.digest {
            return Err(format!(
                "at index {index} the replay gives {outcome:?} and digest {digest:032x}, replica \
                 {node} recorded {}",
                describe(record)
            ));
        }
    }
    Ok(truth)
}

fn describe(record: &JournalRecord) -> String {
    let command = codec::decode::<RouteCommand>(&record.command);
    let outcome = codec::decode::<RouteOutcome>(&record.outcome);
    format!("{command:?} -> {outcome:?}, digest {:032x}", record.digest)
}
