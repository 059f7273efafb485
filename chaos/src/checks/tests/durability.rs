use super::story::{journal, ms, put, truth, wrote};
use crate::checks::convergence::{Convergence, ReplicaState};
use crate::checks::durability::check;

/// `entries` is how many of the two commands the replica's tables hold.
fn found(applied: u64, entries: usize) -> usize {
    let commands = [(2, put("k", "a")), (3, put("k", "b"))];
    let (truth, digest) = (truth(&commands), journal(&commands)[entries - 1].digest);
    let standing = ReplicaState { node: 1, leader: Some(1), applied, digest };
    let rest =
        Convergence { when: "now".into(), at: ms(9), failed: None, replicas: vec![standing] };
    check(&truth, &[wrote(put("k", "b"), 3, 0, 1)], &[rest]).len()
}

#[test]
fn a_replica_at_rest_holds_the_whole_sequence() {
    assert_eq!(found(3, 2), 0);
    assert_eq!(found(7, 2), 0, "entries without a command follow");
    assert_eq!(found(2, 1), 1, "its end is lost");
    assert_eq!(found(3, 1), 1, "it has other tables");
}
