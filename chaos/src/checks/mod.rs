//! Checkers, one invariant each. Inputs: the clients' history, the replicas' apply journals, and the state of the replicas
//! when the faults were gone. All are pure.
//!
//! | file | claim of docs/GUARANTEES.md |
//! | --- | --- |
//! | [`agreement`] | claim 9: one sequence, equal tables at equal index; makes the [`Truth`](agreement::Truth) |
//! | `answers` | claims 1, 2: every answer equals the replay of the log up to its index |
//! | `order` | claims 1, 2: indices follow real time |
//! | `min_index` | claim 3: no answer below the index asked for |
//! | `outcomes` | what was refused never happens, and nothing happens twice |
//! | `durability` | claim 4: nothing acknowledged is lost in the end |
//! | `linearizable` | claim 1, from client histories alone: a search for an order |
//! | `leases` | claims 7, 8: from client clocks, neither early nor late |
//! | [`stock`] | claims 7, 8: of stock brokers, whose processes the run starts and ends |
//! | `messages` | no acknowledged message is lost (`sends`); in runs of their own, none is stored twice or skipped, and no progress is lost |
//! | `access` | while access control is enforced, no unauthorized caller changes anything, and no other is refused |
//! | `harmless` | faults that must neither cause a change of leader nor delay clients |
//! | [`findings`] | what every checker reports |
//! | [`convergence`] | claim 10: faults gone, one leader and equal tables soon |

mod access;
pub mod agreement;
mod answers;
pub mod convergence;
mod durability;
pub mod findings;
pub(crate) mod harmless;
pub mod leases;
mod linearizable;
pub(crate) mod messages;
mod min_index;
mod order;
mod outcomes;
pub mod stock;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use signpost_raft::machine::NodeId;
use signpost_raft::store::journal::JournalRecord;

use self::findings::{CheckResults, Judged, TOLD_MAX};
use crate::history::{BrokerLifetime, Operation, identity};

/// All that is known of a run.
#[derive(Debug, Default)]
pub struct Evidence {
    /// What clients did.
    pub operations: Vec<Operation>,
    /// What each replica applied, across all its restarts.
    pub journals: BTreeMap<NodeId, Vec<JournalRecord>>,
    /// The state of the replicas after the last fault was healed, and again after all were restarted.
    pub convergences: Vec<convergence::Convergence>,
    /// The processes of stock brokers.
    pub lifetimes: Vec<BrokerLifetime>,
    /// By how much a replica's clock may have run fast, in percent.
    pub clocks_quick_percent: u32,
}

/// Runs every checker that needs nothing but this evidence: `leases::late`, [`stock::late`], `harmless` and
/// `sends` need more than that. The cluster began with the replicas 1 to `first_replicas`.
pub fn all(evidence: &Evidence, first_replicas: u64) -> CheckResults {
    let Evidence { operations, journals, convergences, lifetimes, clocks_quick_percent } = evidence;
    let mut results = CheckResults::default();
    let mut add = |check, violations, judged| results.add(check, Judged { violations, judged });
    let answers = |is: fn(&Operation) -> bool| {
        operations.iter().filter(|one| one.index().is_some() && is(one)).count() as u64
    };
    let replay = agreement::check(journals);
    let replayed = journals.values().flatten().count() as u64;
    add("agreement", Vec::from_iter(replay.as_ref().err().cloned()), replayed);
    // Without journals nothing is known of the log.
    let truth = replay.as_ref().ok().filter(|_| !journals.is_empty());
    let ordered = answers(|one| one.read().is_none_or(|read| read.linearizable));
    add("order", order::check(operations), ordered);
    let with_min_index =
        answers(|one| one.read().and_then(|of| of.min_index.or(of.after)).is_some());
    add("min_index", min_index::check(operations), with_min_index);
    let (searched, cut_short) = linearizable::check(operations, linearizable::STEPS_MAX);
    add("linearizable", searched.violations, searched.judged);
    let early = leases::early(operations, truth, *clocks_quick_percent);
    add("leases", early.violations, early.judged);
    let early = stock::early(operations, lifetimes, truth);
    add("live_brokers", early.violations, early.judged);
    add("convergence", convergence::check(convergences), convergences.len() as u64);
    if let Some(truth) = truth {
        add("answers", answers::check(truth, operations), answers(|_| true));
        let unique_writes = operations.iter().filter_map(|one| identity(one.write()?));
        add("outcomes", outcomes::check(truth, operations), unique_writes.count() as u64);
        let at_rest = convergences.iter().flat_map(|rest| &rest.replicas).count() as u64;
        add("durability", durability::check(truth, operations, convergences), at_rest);
        results.add("access", access::check(truth, operations, first_replicas));
    }
    cut_short.into_iter().take(TOLD_MAX).for_each(|why| results.doubt("linearizable", why));
    results
}
