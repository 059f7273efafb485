use std::time::Duration;

use itertools::Itertools as _;
use signpost_namesrv::routes::command::RouteCommand;

use super::story::{self, put, put_if, read, register, saw, unknown, unregister, wrote};
use crate::checks::linearizable::search::{Found, Timed, search};
use crate::checks::linearizable::{STEPS_MAX, check};
use crate::history::{Operation, ReadTarget};
use crate::random::Random;

/// Asserts that each history has this many violations, and that no search is cut short.
#[track_caller]
fn assert_each_has(violations: usize, histories: &[Vec<Operation>]) {
    for history in histories {
        let (judged, cut_short) = check(history, STEPS_MAX);
        assert_eq!((judged.violations.len(), cut_short.len()), (violations, 0), "{history:#?}");
    }
}

fn listed(seq: Option<u64>, began: u64, ended: u64) -> Operation {
    story::listed(seq, 1, began, ended)
}

fn routed(began: u64, ended: u64) -> Operation {
    let broker = r#"{"brokerName":"b","cluster":"C","brokerAddrs":{"0":"b:1"}}"#;
    let body = format!(r#"{{"brokerDatas":[{broker}],"queueDatas":[]}}"#);
    saw(ReadTarget::Route("t".into()), Some(body), 1, began, ended)
}

#[test]
fn good_histories_of_a_key_pass_and_broken_ones_are_caught() {
    let a = || wrote(put("k", "a"), 2, 0, 10);
    let b = || wrote(put("k", "b"), 3, 20, 30);
    let delete = RouteCommand::DeleteKv { namespace: "n".into(), key: "k".into(), if_index: None };
    let histories = [
        vec![],
        vec![read(None, 1, 0, 1), a(), read(Some(("a", 2)), 2, 11, 12)],
        // Overlapping calls may take either order.
        vec![a(), read(None, 1, 5, 20)],
        vec![a(), read(Some(("a", 2)), 2, 5, 20)],
        vec![a(), b(), read(Some(("a", 2)), 2, 25, 40), read(Some(("b", 3)), 3, 25, 40)],
        // A write of unknown outcome may never happen, or happen late.
        vec![unknown(put("k", "a")), read(None, 1, 2, 3)],
        vec![unknown(put("k", "a")), read(None, 1, 2, 3), read(Some(("a", 2)), 2, 4, 5)],
        vec![a(), unknown(delete), read(None, 3, 11, 12)],
        // Version tokens.
        vec![a(), wrote(put_if("b", 2), 3, 20, 30), read(Some(("b", 3)), 3, 31, 32)],
        vec![wrote(put_if("a", 0), 2, 0, 1), wrote(put_if("b", 2), 3, 2, 3)],
    ];
    assert_each_has(0, &histories);
    let histories = [
        // A lost write, a stale read, a value from nowhere, one that came back.
        vec![a(), read(None, 1, 11, 12)],
        vec![a(), b(), read(Some(("a", 2)), 2, 31, 32)],
        vec![a(), read(Some(("x", 2)), 2, 11, 12)],
        vec![a(), b(), read(Some(("b", 3)), 3, 31, 32), read(Some(("a", 2)), 2, 33, 34)],
        // A read of what is written later only.
        vec![read(Some(("a", 2)), 2, 0, 1), wrote(put("k", "a"), 2, 2, 3)],
        // Two reads that overlap one write, the second one without it.
        vec![wrote(put("k", "a"), 2, 0, 99), read(Some(("a", 2)), 2, 5, 6), read(None, 1, 7, 8)],
        // An unknown write that was undone by nobody.
        vec![unknown(put("k", "a")), read(Some(("a", 2)), 2, 2, 3), read(None, 2, 4, 5)],
        // A conditional write that ignored its condition.
        vec![a(), wrote(put_if("b", 0), 3, 20, 30)],
        vec![a(), b(), wrote(put_if("c", 2), 4, 40, 50)],
        // The read reports a false index. This checker ignores indices, and still finds the stale read.
        vec![a(), read(None, 99, 11, 12)],
    ];
    assert_each_has(1, &histories);
}

#[test]
fn good_histories_of_a_broker_pass_and_broken_ones_are_caught() {
    let first = || wrote(register("b", 1), 3, 0, 10);
    let unregistered = |seq, began, ended| wrote(unregister(seq), 9, began, ended);
    let again = wrote(register("b", 2), 5, 13, 14);
    let histories = [
        vec![first(), listed(Some(1), 11, 12), routed(11, 12)],
        vec![first(), wrote(register("b", 1), 3, 11, 12)],
        // A lease may end.
        vec![first(), listed(None, 11, 12), listed(None, 13, 14)],
        vec![first(), listed(None, 11, 12), again, listed(Some(2), 15, 16)],
        vec![first(), unregistered(2, 11, 12), listed(None, 13, 14)],
        vec![unknown(register("b", 1)), listed(None, 2, 3), listed(Some(1), 4, 5)],
    ];
    assert_each_has(0, &histories);
    let second = || wrote(register("b", 2), 3, 20, 30);
    let histories = [
        // Claim 6: a removed broker is still in the list or in a route.
        vec![first(), unregistered(2, 11, 12), listed(Some(1), 13, 14)],
        vec![first(), unregistered(2, 11, 12), routed(13, 14)],
        vec![first(), listed(None, 11, 12), listed(Some(1), 13, 14)],
        vec![first(), listed(None, 11, 12), routed(13, 14)],
        // Claim 5: a late duplicate undoes a later write, or a removal.
        vec![first(), second(), listed(Some(1), 31, 32)],
        vec![second(), wrote(register("b", 1), 4, 40, 50)],
        vec![first(), unregistered(2, 11, 12), wrote(register("b", 1), 4, 40, 50)],
        vec![first(), listed(None, 11, 12), wrote(register("b", 1), 4, 40, 50)],
        vec![unknown(register("b", 1)), second(), unregistered(3, 31, 32), listed(Some(1), 33, 34)],
        // Nobody registered it yet, or ever.
        vec![listed(Some(1), 0, 1), wrote(register("b", 1), 3, 2, 3)],
    ];
    assert_each_has(1, &histories);
}

#[test]
fn a_search_cut_short_is_unknown_not_a_pass() {
    let writes = (0..20).map(|n| wrote(put("k", &n.to_string()), n + 1, 0, 100));
    let (judged, cut_short) = check(&writes.collect::<Vec<_>>(), 5);
    assert_eq!((judged.violations.len(), cut_short.len()), (0, 1));
}

#[derive(Debug, Clone, Copy)]
enum RegisterCall {
    Write(u64),
    Read(u64),
}

/// A register of numbers: reads answer the latest write.
fn step(state: &u64, call: &RegisterCall) -> Option<u64> {
    match *call {
        RegisterCall::Write(value) => Some(value),
        RegisterCall::Read(value) => (value == *state).then_some(value),
    }
}

/// A history of a correct register: each call takes effect at one moment between its start and its end. Some calls get no
/// answer, and some of those never take effect.
fn generated(random: &mut Random, length: u64) -> Vec<Timed<RegisterCall>> {
    let (mut state, mut calls) = (0, Vec::new());
    for n in 1..=length {
        let effect = 10 * n;
        let began = Duration::from_micros(effect.saturating_sub(random.below(40)));
        let ended = Some(Duration::from_micros(effect + 1 + random.below(40)));
        let writes = random.below(2) == 0;
        let (call, ended) = if writes {
            let lost = random.below(8) == 0;
            if !(lost && random.below(2) == 0) {
                state = n;
            }
            (RegisterCall::Write(n), ended.filter(|_| !lost))
        } else {
            (RegisterCall::Read(state), ended)
        };
        calls.push(Timed { began, ended, call });
    }
    calls
}

#[test]
fn what_a_true_object_answers_always_has_an_order_and_what_is_changed_mostly_has_none() {
    let (mut random, mut caught) = (Random::fork(11, 0), 0);
    for _ in 0..500 {
        let mut calls = generated(&mut random, 60);
        assert_eq!(search(&calls, step, STEPS_MAX), Found::Order, "{calls:?}");
        let reads = calls.iter().positions(|one| matches!(one.call, RegisterCall::Read(_)));
        let place = *random.pick(&reads.collect_vec());
        let RegisterCall::Read(told) = calls[place].call else { unreachable!() };
        // Another value that was written at some time.
        let other = (told + 1 + random.below(59)) % 60;
        calls[place].call = RegisterCall::Read(other);
        let found = search(&calls, step, STEPS_MAX);
        assert_ne!(found, Found::CutShort);
        caught += u64::from(found != Found::Order);
    }
    // The rest are still explained by another order.
    assert!(caught >= 400, "{caught} of 500 changed histories have no order");
}
