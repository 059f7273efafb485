//! Checkers, one invariant each. Inputs: the clients' history, the replicas' apply journals, and how
//! the replicas stood when the faults were gone. All are pure.
//!
//! | file | claim of docs/GUARANTEES.md |
//! | --- | --- |
//! | [`agreement`] | claim 9: one sequence, equal tables at equal index; makes the [`Truth`](truth::Truth) |
//! | [`answers`] | claims 1, 2: every answer equals the replay of the log up to its index |
//! | [`order`] | claims 1, 2: indices follow real time |
//! | [`min_index`] | claim 3: no answer below the index asked for |
//! | [`outcomes`] | what was refused never happens, and nothing happens twice |
//! | [`durability`] | claim 4: nothing acknowledged is lost in the end |
//! | [`linearizable`] | claim 1, from client histories alone: a search for an order |
//! | [`leases`] | claims 7, 8: from client clocks, neither early nor late |
//! | [`stock`] | claims 7, 8: of stock brokers, whose processes the run starts and ends |
//! | [`sends`] | an acknowledged message is in its broker's log |
//! | [`messages`] | in runs of their own: no message is lost, stored twice or skipped, and no progress is lost |
//! | [`access`] | while access control is enforced, nobody changes anything who may not, and nobody else is refused |
//! | [`harmless`] | faults that must neither cost the leader its place nor delay clients |
//! | [`findings`] | what every checker reports |
//! | `moments` | when an index was applied, as clients saw it |
//! | [`convergence`] | claim 10: faults gone, one leader and equal tables soon |

pub mod access;
pub mod agreement;
pub mod answers;
pub mod convergence;
pub mod durability;
pub mod findings;
pub mod harmless;
pub mod leases;
pub mod linearizable;
pub mod messages;
pub mod min_index;
mod moments;
pub mod order;
pub mod outcomes;
pub mod sends;
pub mod stock;
pub mod truth;

use std::collections::BTreeMap;

use signpost_raft::machine::NodeId;
use signpost_raft::store::journal::JournalRecord;

pub use self::findings::told;
use self::findings::{CheckResults, TOLD_MAX, Violation};
use crate::history::{BrokerLifetime, Operation, identity};

/// All that is known of a run.
#[derive(Debug, Default)]
pub struct Evidence {
    /// What clients did.
    pub operations: Vec<Operation>,
    /// What each replica applied, in all its lives.
    pub journals: BTreeMap<NodeId, Vec<JournalRecord>>,
    /// The state of the replicas after the last fault was healed, and again after all were restarted.
    pub convergences: Vec<convergence::Convergence>,
    /// The processes of stock brokers.
    pub lifetimes: Vec<BrokerLifetime>,
    /// By how much a replica's clock may have been too quick, in percent.
    pub clocks_quick_percent: u32,
}

/// Runs every checker that needs nothing but this evidence: [`leases::late`], [`stock::late`], [`harmless`] and
/// [`sends`] need more than that.
#[must_use]
pub fn all(evidence: &Evidence) -> CheckResults {
    let operations = &evidence.operations;
    let (truth, mut violations) = agreement::check(&evidence.journals);
    // Without journals nothing is known of the log.
    let truth = truth.filter(|_| !evidence.journals.is_empty());
    let mut searched = linearizable::check(operations, linearizable::STEPS_MAX);
    searched.unknown.truncate(TOLD_MAX);
    let mut add = |found: Vec<Violation>| violations.extend(told(found));
    add(order::check(operations));
    add(min_index::check(operations));
    add(searched.violations);
    add(leases::early(operations, truth.as_ref(), evidence.clocks_quick_percent));
    add(stock::early(operations, &evidence.lifetimes, truth.as_ref()));
    add(convergence::check(&evidence.convergences));
    let mut judged = searched.judged;
    judged.extend(how_often(evidence, truth.is_some()));
    if let Some(truth) = truth {
        add(answers::check(&truth, operations));
        add(outcomes::check(&truth, operations));
        add(durability::check(&truth, operations, &evidence.convergences));
        let access = access::check(&truth, operations);
        add(access.violations);
        judged.insert("access", access.judged);
    }
    CheckResults { violations, unknown: searched.unknown, judged }
}

/// How often each check had something to judge.
fn how_often(evidence: &Evidence, has_replay: bool) -> [(&'static str, u64); 9] {
    let count = |is: &dyn Fn(&Operation) -> bool| {
        evidence.operations.iter().filter(|operation| is(operation)).count() as u64
    };
    let answered = |operation: &Operation| operation.index().is_some();
    let has_min_index = |one: &Operation| one.read().is_some_and(|read| read.min_index.is_some());
    let replayed: u64 = evidence.journals.values().map(|journal| journal.len() as u64).sum();
    let at_rest: u64 = evidence.convergences.iter().map(|rest| rest.replicas.len() as u64).sum();
    let (leases, live_brokers) = leases::count(&evidence.operations);
    // Those that need a replay judge nothing without one.
    let with_replay = |count: u64| if has_replay { count } else { 0 };
    [
        ("agreement", replayed),
        ("answers", with_replay(count(&answered))),
        ("order", count(&|one| answered(one) && one.read().is_none_or(|read| read.linearizable))),
        ("min_index", count(&|one| answered(one) && has_min_index(one))),
        ("outcomes", with_replay(count(&|one| one.write().and_then(identity).is_some()))),
        ("durability", with_replay(at_rest)),
        ("leases", leases),
        ("live_brokers", live_brokers),
        ("convergence", evidence.convergences.len() as u64),
    ]
}
