//! The search for an order: Wing and Gong's, with Lowe's memory of what was tried ("Testing for
//! linearizability", 2017), over one object's calls.
//!
//! What was tried is kept as a 128-bit sum over the calls taken, not as a set: two sets of one sum
//! would hide an order, once in about 2^100 searches.

use std::collections::{BTreeSet, HashSet};
use std::hash::Hash;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::random::Random;

/// One call of a history.
#[derive(Debug, Clone)]
pub(crate) struct Timed<C> {
    pub(crate) began: Duration,
    /// When its answer came. `None`: the outcome is unknown, so it may take effect at any later time, or never.
    pub(crate) ended: Option<Duration>,
    pub(crate) call: C,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    /// There is an order that explains all answers.
    Order,
    /// There is none. `stuck_at` is the place in the input of the first answer that the longest order cannot explain.
    NoOrder { stuck_at: usize },
    /// The search has reached its limit of steps.
    CutShort,
}

/// The start of a call, or its answer. At equal times starts sort first, so such calls overlap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    at: Duration,
    is_answer: bool,
    call: usize,
}

/// Looks for an order, in at most this many steps. The object begins in its default state. `step` returns its state after
/// a call, or `None` when it would not have answered so.
pub(crate) fn search<S: Clone + Default + Eq + Hash, C>(
    calls: &[Timed<C>],
    step: impl Fn(&S, &C) -> Option<S>,
    steps_max: u64,
) -> Found {
    let begin_of = |call: usize| Moment { at: calls[call].began, is_answer: false, call };
    let answer_of = |call: usize| calls[call].ended.map(|at| Moment { at, is_answer: true, call });
    let events_of = |call| [begin_of(call)].into_iter().chain(answer_of(call));
    // The events of the calls that are not taken.
    let mut events: BTreeSet<Moment> = (0..calls.len()).flat_map(events_of).collect();
    let mut state = S::default();
    let mut tried: HashSet<(u128, S)> = HashSet::new();
    let mut sum: u128 = 0;
    // The stack for backtracking: each call that was taken, and the state before it.
    let mut taken: Vec<(usize, S)> = Vec::new();
    let mut answers_left = calls.iter().filter(|call| call.ended.is_some()).count();
    let mut furthest = (usize::MAX, 0);
    let mut after = Unbounded;
    for _ in 0..steps_max {
        if answers_left == 0 {
            return Found::Order;
        }
        let event = *events.range((after, Unbounded)).next().expect("an answer is left");
        let call = event.call;
        if !event.is_answer {
            after = Excluded(event);
            if let Some(next) = step(&state, &calls[call].call)
                && tried.insert((sum ^ mark(call), next.clone()))
            {
                sum ^= mark(call);
                taken.push((call, std::mem::replace(&mut state, next)));
                answers_left -= usize::from(calls[call].ended.is_some());
                for event in events_of(call) {
                    events.remove(&event);
                }
                after = Unbounded;
            }
            continue;
        }
        // No further call can be taken before this answer, so the latest one is taken back.
        if answers_left < furthest.0 {
            furthest = (answers_left, call);
        }
        let Some((call, before)) = taken.pop() else {
            return Found::NoOrder { stuck_at: furthest.1 };
        };
        state = before;
        sum ^= mark(call);
        answers_left += usize::from(calls[call].ended.is_some());
        events.extend(events_of(call));
        after = Excluded(begin_of(call));
    }
    if answers_left == 0 { Found::Order } else { Found::CutShort }
}

/// A call's share of the sum.
fn mark(call: usize) -> u128 {
    let mut random = Random::fork(0, call as u64);
    u128::from(random.next()) << 64 | u128::from(random.next())
}
