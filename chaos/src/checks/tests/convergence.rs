use super::story::ms;
use crate::checks::convergence::{Convergence, ReplicaState, check, is_uniform};

const FIRST: ReplicaState = ReplicaState { node: 1, leader: Some(2), applied: 7, digest: 9 };

fn found(second: ReplicaState, failed: Option<&str>) -> usize {
    let replicas = vec![FIRST, second];
    let failed = failed.map(str::to_owned);
    check(&[Convergence { when: "now".into(), at: ms(0), failed, replicas }]).len()
}

#[test]
fn each_difference_between_replicas_is_caught() {
    assert_eq!(found(ReplicaState { node: 2, ..FIRST }, None), 0);
    assert_eq!(found(ReplicaState { digest: 8, ..FIRST }, None), 1);
    assert_eq!(found(ReplicaState { applied: 8, ..FIRST }, None), 1);
    assert_eq!(found(ReplicaState { leader: Some(1), ..FIRST }, None), 1);
    assert_eq!(found(ReplicaState { leader: None, ..FIRST }, None), 1);
    assert_eq!(found(FIRST, Some("no registration was acknowledged")), 1);
    assert!(!is_uniform(&[ReplicaState { leader: None, ..FIRST }]), "all agree that nobody leads");
    assert!(!is_uniform(&[]), "there is nobody at all");
}
