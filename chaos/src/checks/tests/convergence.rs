use super::story::ms;
use crate::checks::convergence::{Convergence, ReplicaState, check, is_uniform};

fn found(second: ReplicaState, failed: Option<&str>) -> usize {
    let replicas = vec![standing(), second];
    let failed = failed.map(str::to_owned);
    check(&[Convergence { when: "now".into(), at: ms(0), failed, replicas }]).len()
}

fn standing() -> ReplicaState {
    ReplicaState { node: 1, leader: Some(2), applied: 7, digest: 9 }
}

#[test]
fn alike_under_one_leader_is_fine() {
    assert_eq!(found(ReplicaState { node: 2, ..standing() }, None), 0);
}

#[test]
fn each_difference_is_caught() {
    assert_eq!(found(ReplicaState { digest: 8, ..standing() }, None), 1);
    assert_eq!(found(ReplicaState { applied: 8, ..standing() }, None), 1);
    assert_eq!(found(ReplicaState { leader: Some(1), ..standing() }, None), 1);
    assert_eq!(found(ReplicaState { leader: None, ..standing() }, None), 1);
    assert_eq!(found(standing(), Some("no registration was acknowledged")), 1);
    assert!(!is_uniform(&[]), "there is nobody at all");
}
