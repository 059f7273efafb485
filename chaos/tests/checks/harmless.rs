use signpost_chaos::checks::harmless::check;
use signpost_chaos::faults::kind::FaultKind;
use signpost_chaos::faults::record::FaultRecord;
use signpost_chaos::history::Operation;
use signpost_chaos::roles::RoleChange;

use crate::story::{listed, ms, put, read, wrote};

fn fault(kind: FaultKind, began: u64, ended: u64) -> FaultRecord {
    FaultRecord {
        kind,
        nodes: Vec::new(),
        leader: Some((1, 1)),
        began: ms(began),
        ended: Some(ms(ended)),
        note: String::new(),
        failed: false,
    }
}

fn role_changes(at: u64, term: u64) -> RoleChange {
    RoleChange { at: ms(at), node: 1, role: "leader".into(), term }
}

/// A write each 500 ms, but none between these times.
fn writes(silent: std::ops::Range<u64>) -> Vec<Operation> {
    let times = (0..20_000).step_by(500).filter(|at| !silent.contains(at));
    times.map(|at| wrote(put("k", "a"), at, at, at + 10)).collect()
}

/// Violations, and troubles judged.
fn found(
    faults: &[FaultRecord],
    role_changes: &[RoleChange],
    operations: &[Operation],
) -> (usize, u64) {
    let calm = check(faults, role_changes, operations, 32 << 20);
    (calm.violations.len(), calm.judged)
}

#[test]
fn a_steady_leader_and_steady_writes_are_fine() {
    let large = fault(FaultKind::LargeRegistration, 5_000, 9_000);
    assert_eq!(found(std::slice::from_ref(&large), &[role_changes(0, 1)], &writes(0..0)), (0, 1));
    assert_eq!(
        found(&[large], &[role_changes(0, 1), role_changes(9_500, 2)], &writes(9_000..12_000)),
        (0, 1)
    );
}

#[test]
fn a_lost_leader_and_writes_that_wait_are_caught() {
    let large = [fault(FaultKind::LargeRegistration, 5_000, 9_000)];
    assert_eq!(found(&large, &[role_changes(0, 1), role_changes(6_000, 2)], &writes(0..0)), (1, 1));
    let restart = [fault(FaultKind::BalancerRestart, 5_000, 9_000)];
    assert_eq!(found(&restart, &[role_changes(0, 1)], &writes(5_500..8_500)), (1, 1));
    // Beside a registration of this size they may wait for two more seconds.
    let large = [fault(FaultKind::LargeRegistration, 5_000, 12_000)];
    assert_eq!(found(&large, &[role_changes(0, 1)], &writes(5_500..8_500)), (0, 1));
    assert_eq!(found(&large, &[role_changes(0, 1)], &writes(5_500..9_500)), (1, 1));
}

#[test]
fn a_read_that_a_large_registration_holds_up_for_a_second_is_caught() {
    let large = [fault(FaultKind::LargeRegistration, 5_000, 9_000)];
    for (operation, violations) in [
        (read(None, 1, 6_000, 6_999), 0),
        (read(None, 1, 6_000, 7_000), 1),
        (read(None, 1, 9_000, 11_000), 0),
        (listed(None, 1, 6_000, 7_500), 0),
    ] {
        let operations = [writes(0..0), vec![operation]].concat();
        assert_eq!(found(&large, &[role_changes(0, 1)], &operations), (violations, 1));
    }
}

#[test]
fn what_another_fault_may_have_done_is_not_judged() {
    let large = fault(FaultKind::LargeRegistration, 5_000, 9_000);
    for (began, ended, judged) in
        [(6_000, 6_100, 0), (3_000, 3_500, 0), (500, 1_000, 1), (9_500, 9_900, 1)]
    {
        let faults = [large.clone(), fault(FaultKind::KillLeader, began, ended)];
        assert_eq!(found(&faults, &[role_changes(0, 1)], &writes(0..0)).1, judged, "{began}");
    }
    let faults = [large, fault(FaultKind::BalancerRestart, 6_000, 6_500)];
    assert_eq!(found(&faults, &[role_changes(0, 1)], &writes(0..0)), (0, 2));
}
