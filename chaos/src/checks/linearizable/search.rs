//! The search for an order: Wing and Gong's, with Lowe's memory of what was tried ("Testing for
//! linearizability", 2017), over one object's calls.
//!
//! What was tried is kept as a 128-bit sum over the calls taken, not as a set: two sets of one sum
//! would hide an order, once in about 2^100 searches.

use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;

use crate::random::Random;

/// One call of a history.
#[derive(Debug, Clone)]
pub(crate) struct Timed<C> {
    pub(crate) began: Duration,
    /// When its answer came; None: nobody knows, so it may take effect at any time since, or never.
    pub(crate) ended: Option<Duration>,
    pub(crate) call: C,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    /// There is an order that explains all answers.
    Order,
    /// There is none. `stuck_at` is the place in the input of the first answer that the longest order cannot explain.
    NoOrder { stuck_at: usize },
    /// So many steps were not enough.
    CutShort,
}

/// Looks for an order, in at most so many steps. The object begins in its default state. `step` returns its state after
/// a call, or `None` when it would not have answered so.
pub(crate) fn search<S: Clone + Default + Eq + Hash, C>(
    calls: &[Timed<C>],
    step: impl Fn(&S, &C) -> Option<S>,
    steps_max: u64,
) -> Found {
    let mut list = Events::new(calls);
    let mut state = S::default();
    let mut tried: HashSet<(u128, S)> = HashSet::new();
    let mut sum: u128 = 0;
    // What was taken, to be taken back: the call, and the state before it.
    let mut taken: Vec<(usize, S)> = Vec::new();
    let mut answers_left = calls.iter().filter(|call| call.ended.is_some()).count();
    let mut furthest = (usize::MAX, 0);
    let mut at = list.next[HEAD];
    for _ in 0..steps_max {
        if answers_left == 0 {
            return Found::Order;
        }
        let call = call_at(at);
        if at == begin_of(call) {
            if let Some(next) = step(&state, &calls[call].call)
                && tried.insert((sum ^ mark(call), next.clone()))
            {
                sum ^= mark(call);
                taken.push((call, std::mem::replace(&mut state, next)));
                answers_left -= usize::from(calls[call].ended.is_some());
                list.take(call);
                at = list.next[HEAD];
            } else {
                at = list.next[at];
            }
            continue;
        }
        // An answer, or the end, before which nothing more can be taken: take the latest back.
        if at != HEAD && answers_left < furthest.0 {
            furthest = (answers_left, call);
        }
        let Some((call, before)) = taken.pop() else {
            return Found::NoOrder { stuck_at: furthest.1 };
        };
        state = before;
        sum ^= mark(call);
        answers_left += usize::from(calls[call].ended.is_some());
        list.put_back(call);
        at = list.next[begin_of(call)];
    }
    if answers_left == 0 { Found::Order } else { Found::CutShort }
}

/// A call's share of the sum.
fn mark(call: usize) -> u128 {
    let mut random = Random::fork(0, call as u64);
    u128::from(random.next()) << 64 | u128::from(random.next())
}

/// The place in [`Events`] that is before the first event and behind the last one.
const HEAD: usize = 0;

/// The place of a call's begin. Its answer has the next one.
fn begin_of(call: usize) -> usize {
    2 * call + 1
}

/// The call whose begin or answer is at this place. [`HEAD`] belongs to no call, and gives 0.
fn call_at(place: usize) -> usize {
    place.saturating_sub(1) / 2
}

/// Begins and answers in the order of time, as a doubly linked ring without the calls taken. The place of an answer
/// that never came is linked only to itself.
struct Events {
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl Events {
    fn new<C>(calls: &[Timed<C>]) -> Events {
        // At one time begins come first: such calls overlap.
        let mut order: Vec<(Duration, u8, usize)> = Vec::new();
        for (number, call) in calls.iter().enumerate() {
            order.push((call.began, 0, begin_of(number)));
            order.extend(call.ended.map(|ended| (ended, 1, begin_of(number) + 1)));
        }
        order.sort_unstable();
        let mut next: Vec<usize> = (0..=2 * calls.len()).collect();
        let (mut previous, mut last) = (next.clone(), HEAD);
        for place in order.into_iter().map(|(_, _, place)| place).chain([HEAD]) {
            (next[last], previous[place]) = (place, last);
            last = place;
        }
        Events { next, previous }
    }

    fn take(&mut self, call: usize) {
        for place in [begin_of(call), begin_of(call) + 1] {
            let (previous, next) = (self.previous[place], self.next[place]);
            (self.next[previous], self.previous[next]) = (next, previous);
        }
    }

    /// Undoes the latest `take`: each place still knows its neighbours.
    fn put_back(&mut self, call: usize) {
        for place in [begin_of(call) + 1, begin_of(call)] {
            let (previous, next) = (self.previous[place], self.next[place]);
            (self.next[previous], self.previous[next]) = (place, place);
        }
    }
}
