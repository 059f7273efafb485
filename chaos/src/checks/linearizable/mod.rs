//! Claim 1, from outside: is there one order of all writes and linearizable reads that respects real time and explains
//! every answer? This checker knows nothing of logs, journals, or what an index means, so it also guards against a journal
//! that is wrong.
//!
//! | file | holds |
//! | --- | --- |
//! | [`search`] | the search, over one object's calls |
//! | `kv`, `broker` | the objects: KV keys; brokers' identities |
//!
//! It is enough to check one object at a time (Herlihy and Wing, "Linearizability", 1990, theorem 1). The queues of topics
//! are not judged here, because which of them a registration writes depends on what the leader compared it with. The module
//! `answers` judges them.

mod broker;
mod kv;
pub(super) mod search;

use self::search::{Found, Timed, search};
use super::findings::Judged;
use crate::history::Operation;

/// Enough for tens of thousands of calls to one object, with some unknown outcomes among them.
pub(super) const STEPS_MAX: u64 = 5_000_000;

/// The calls of one object, each with the operation that it stands for.
type Calls<'a, C> = Vec<Timed<(C, &'a Operation)>>;

/// A call at the time of its operation. Without an answer it has no end.
fn timed<C>(call: C, operation: &Operation) -> Timed<(C, &Operation)> {
    let ended = operation.answer().map(|_| operation.ended);
    Timed { began: operation.began, ended, call: (call, operation) }
}

/// Checks every KV key and every broker, each in at most `steps_max` steps. Also returns the searches that were cut short.
pub(super) fn check(operations: &[Operation], steps_max: u64) -> (Judged, Vec<String>) {
    let (mut judged, mut cut_short) = (Judged::default(), Vec::new());
    let mut add = |name: String, found, calls: Vec<&Operation>| {
        let count = calls.len();
        judged.judged += count as u64;
        match found {
            Found::Order => {}
            Found::CutShort => {
                cut_short.push(format!("{name}: no order in {steps_max} steps, of {count} calls"));
            }
            Found::NoOrder { stuck_at } => judged.violations.push(format!(
                "{name}: no order of its {count} calls explains all answers; the longest ends \
                 before\n    {}",
                calls[stuck_at].line()
            )),
        }
    };
    for ((namespace, key), calls) in kv::by_key(operations) {
        let found = search(&calls, |held, (call, _)| kv::step(held, call), steps_max);
        add(format!("key {namespace}/{key}"), found, calls.iter().map(|one| one.call.1).collect());
    }
    for (key, calls) in broker::by_key(operations) {
        let found = search(&calls, |state, (call, _)| broker::step(state, call), steps_max);
        let name = format!("broker {}/{}/{}", key.cluster, key.name, key.id);
        add(name, found, calls.iter().map(|one| one.call.1).collect());
    }
    (judged, cut_short)
}
