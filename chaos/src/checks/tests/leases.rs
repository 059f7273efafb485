use signpost_namesrv::routes::command::ExpiryCause;

use super::story::{self, NOTHING, expired, key, ms, operation, register, seen, unregister, wrote};
use crate::checks::leases::{early, late};
use crate::history::{Answer, Call, Heartbeat, Operation, Outcome};

/// Registered at 0 ms, index and epoch 3, with a ttl of 1 s.
fn registered() -> Operation {
    wrote(register("b", 1), 3, 0, 10)
}

fn beat(began: u64, ended: u64) -> Operation {
    let beat = Heartbeat { key: key("b"), incarnation: 1, epoch: 3 };
    let answer = Answer { lease_ttl_ms: Some(1_000), found: true, ..Answer::default() };
    operation(Call::Heartbeat(beat), Outcome::Answered(answer), began, ended)
}

fn listed(there: bool, began: u64, ended: u64) -> Operation {
    story::listed(there.then_some(1), 4, began, ended)
}

fn gone(cause: ExpiryCause, history: &[Operation]) -> usize {
    early(history, Some(&expired(cause)), 0).len()
}

#[test]
fn leases_that_last_are_fine() {
    let found = |history: &[Operation]| early(history, None, 0);
    assert_eq!(found(&[registered(), listed(true, 500, 600)]), NOTHING);
    assert_eq!(found(&[registered(), listed(false, 950, 1_001)]), NOTHING, "it may have ended");
    assert_eq!(found(&[listed(false, 5, 7), registered()]), NOTHING, "not yet acknowledged");
    let history = [registered(), wrote(unregister(2), 4, 100, 110), listed(false, 200, 210)];
    assert_eq!(found(&history), NOTHING);
    // An expiry after the ttl; one of another epoch; one that nobody saw in time.
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(1_100)]), 0);
    assert_eq!(gone(ExpiryCause::Silent, &[registered()]), 0);
    assert_eq!(gone(ExpiryCause::Closed, &[registered(), seen(100)]), 0);
}

#[test]
fn a_quick_clock_may_end_a_lease_by_so_much_earlier() {
    let history = |at| [registered(), listed(false, at - 10, at)];
    assert_eq!(early(&history(950), None, 10), NOTHING);
    assert_eq!(early(&history(900), None, 10).len(), 1);
}

#[test]
fn leases_that_end_early_are_caught() {
    assert_eq!(early(&[registered(), listed(false, 500, 600)], None, 0).len(), 1);
    let renewed = [registered(), beat(800, 810), listed(false, 1_500, 1_600)];
    assert_eq!(early(&renewed, None, 0).len(), 1);
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(900)]), 1);
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), beat(500, 510), seen(1_300)]), 1);
    // Acknowledged after the expiry had been applied, even: nobody may be told so.
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(1_100), beat(1_050, 1_200)]), 1);
}

/// Violations, and silences judged. Each of the `steady` times is given in milliseconds: from, and to.
fn overdue(history: &[Operation], steady: &[(u64, u64)]) -> (usize, u64) {
    let steady: Vec<_> = steady.iter().map(|(from, to)| ms(*from)..ms(*to)).collect();
    let late = late(history, &steady, ms(250));
    (late.violations.len(), late.judged)
}

#[test]
fn silent_brokers_that_go_in_time_are_fine() {
    let found = |history: &[Operation]| overdue(history, &[(0, 9_000)]);
    assert_eq!(found(&[registered(), listed(true, 1_200, 1_210)]), (0, 0), "not yet");
    assert_eq!(found(&[registered(), listed(false, 2_000, 2_010)]), (0, 1));
    assert_eq!(found(&[registered(), beat(900, 910), listed(true, 2_000, 2_010)]), (0, 0));
    let twice = [registered(), listed(false, 2_000, 2_010), listed(false, 3_000, 3_010)];
    assert_eq!(found(&twice), (0, 1), "one silence");
    // One that has unregistered is no silent one.
    let history = [registered(), wrote(unregister(2), 4, 100, 110), listed(false, 4_000, 4_010)];
    assert_eq!(found(&history), (0, 0));
    // The last heartbeat of this broker may still be under way.
    let lost =
        Operation { outcome: Outcome::Unknown("no answer in time".into()), ..beat(900, 910) };
    assert_eq!(found(&[registered(), lost, listed(true, 4_000, 4_010)]), (0, 0));
}

#[test]
fn silent_brokers_that_stay_are_caught() {
    let found = |history: &[Operation]| overdue(history, &[(0, 9_000)]);
    assert_eq!(found(&[registered(), listed(true, 2_000, 2_010)]), (1, 1));
    assert_eq!(found(&[registered(), beat(900, 910), listed(true, 2_200, 2_210)]), (1, 1));
    // A refused heartbeat renews nothing.
    let refused = Operation { outcome: Outcome::Refused("410".into()), ..beat(900, 910) };
    assert_eq!(found(&[registered(), refused, listed(true, 2_200, 2_210)]), (1, 1));
    // It comes back although nobody registered it.
    let back = [registered(), listed(false, 2_000, 2_010), listed(true, 3_000, 3_010)];
    assert_eq!(found(&back), (1, 1));
    let left = [registered(), wrote(unregister(2), 4, 100, 110), listed(true, 4_000, 4_010)];
    assert_eq!(found(&left).0, 1, "after it has unregistered, too");
}

#[test]
fn nothing_is_late_without_a_steady_leader() {
    let history = [registered(), listed(true, 2_000, 2_010), listed(true, 2_400, 2_410)];
    let found = |steady: &[(u64, u64)]| overdue(&history, steady);
    assert_eq!(found(&[(0, 9_000)]), (2, 1));
    assert_eq!(found(&[(1_000, 9_000)]), (1, 1), "a new leader grants the ttl anew");
    assert_eq!(found(&[(1_500, 9_000)]), (0, 0));
    assert_eq!(found(&[(0, 2_005)]), (0, 0), "it may have changed during the first read");
    assert_eq!(found(&[(0, 900), (1_000, 9_000)]), (1, 1));
}
