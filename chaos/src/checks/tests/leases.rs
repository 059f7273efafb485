use signpost_namesrv::routes::command::{ExpiryCause, RouteCommand, Unregister};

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
    early(history, Some(&expired(cause)), 0).violations.len()
}

#[test]
fn leases_that_last_are_fine() {
    let found = |history: &[Operation]| early(history, None, 0).violations;
    assert_eq!(found(&[registered(), listed(true, 500, 600)]), NOTHING);
    assert_eq!(found(&[registered(), listed(false, 950, 1_001)]), NOTHING, "it may have ended");
    assert_eq!(found(&[listed(false, 5, 7), registered()]), NOTHING, "not yet acknowledged");
    let history = [registered(), wrote(unregister(2), 4, 100, 110), listed(false, 200, 210)];
    assert_eq!(found(&history), NOTHING);
    // An expiry after the ttl; one of another epoch; one that nobody saw in time.
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(1_100)]), 0);
    assert_eq!(gone(ExpiryCause::Silent, &[wrote(register("b", 2), 6, 900, 990), seen(950)]), 0);
    assert_eq!(gone(ExpiryCause::Silent, &[registered()]), 0);
}

#[test]
fn a_quick_clock_may_end_a_lease_by_so_much_earlier() {
    let history = |at| [registered(), listed(false, at - 10, at)];
    assert_eq!(early(&history(950), None, 10).violations, NOTHING);
    assert_eq!(early(&history(900), None, 10).violations.len(), 1);
}

#[test]
fn leases_that_end_early_are_caught() {
    let left_later = [registered(), listed(false, 500, 600), wrote(unregister(2), 4, 700, 710)];
    assert_eq!(early(&left_later, None, 0).violations.len(), 1);
    let only_another = [wrote(register("c", 1), 3, 0, 10), listed(true, 500, 600)];
    assert_eq!(early(&only_another, None, 0).violations.len(), 1);
    let renewed = [registered(), beat(800, 810), listed(false, 1_500, 1_600)];
    assert_eq!(early(&renewed, None, 0).violations.len(), 1);
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(900)]), 1);
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), beat(500, 510), seen(1_300)]), 1);
    assert_eq!(gone(ExpiryCause::Closed, &[registered(), seen(100)]), 1);
    let left = RouteCommand::Unregister(Unregister { key: key("b"), claim: None, epoch: Some(3) });
    let (left, back) = (wrote(left, 4, 20, 30), wrote(register("b", 3), 5, 40, 50));
    assert_eq!(early(&[left, back, listed(false, 500, 600)], None, 0).violations.len(), 1);
    // The heartbeat is even acknowledged after the expiry was applied, which must never happen.
    assert_eq!(gone(ExpiryCause::Silent, &[registered(), seen(1_100), beat(1_050, 1_200)]), 1);
}

/// Violations, and silences judged. Each of the `steady` times is given in milliseconds: from, and to.
fn overdue(history: &[Operation], steady: &[(u64, u64)]) -> (usize, u64) {
    let steady: Vec<_> = steady.iter().map(|(from, to)| ms(*from)..ms(*to)).collect();
    let late = late(history, &steady, ms(250));
    (late.violations.len(), late.judged)
}

#[test]
fn silent_brokers_go_in_time_or_are_caught() {
    let (there, gone) = (|at| listed(true, at, at + 10), |at| listed(false, at, at + 10));
    let left = || wrote(unregister(2), 4, 100, 110);
    let lost = Operation { outcome: Outcome::Unknown("no answer".into()), ..beat(900, 910) };
    let back = wrote(register("b", 2), 5, 2_000, 2_010);
    let refused = Operation { outcome: Outcome::Refused("410".into()), ..beat(900, 910) };
    for (case, calls, found) in [
        ("it need not be gone yet", vec![there(1_200)], (0, 0)),
        ("it is gone", vec![gone(2_000)], (0, 1)),
        ("it has renewed", vec![beat(900, 910), there(2_000)], (0, 0)),
        ("one silence counts once", vec![gone(2_000), gone(3_000)], (0, 1)),
        ("one that has unregistered is not silent", vec![left(), gone(4_000)], (0, 0)),
        ("its last heartbeat may be under way", vec![lost.clone(), there(4_000)], (0, 0)),
        ("that heartbeat is of a former epoch", vec![lost, back, there(4_000)], (1, 1)),
        ("a former write is lost", vec![story::unknown(register("b", 0)), there(2_000)], (1, 1)),
        ("it stays", vec![there(2_000)], (1, 1)),
        ("a later heartbeat is no excuse", vec![there(2_000), beat(2_100, 2_110)], (1, 1)),
        ("it stays too long after a heartbeat", vec![beat(900, 910), there(2_200)], (1, 1)),
        ("a refused heartbeat renews nothing", vec![refused, there(2_200)], (1, 1)),
        ("it is back, and nobody registered it", vec![gone(2_000), there(3_000)], (1, 1)),
        ("it stays after it has unregistered", vec![left(), there(4_000)], (1, 0)),
    ] {
        assert_eq!(overdue(&[vec![registered()], calls].concat(), &[(0, 9_000)]), found, "{case}");
    }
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
