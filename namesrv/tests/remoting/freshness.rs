//! Fallback to local reads; writes that wait for a leader.

use std::time::Duration;

use signpost_namesrv::config::RemotingReads;
use signpost_namesrv::fake_log::{Calls, Proposals, Rounds};
use signpost_raft::status::Role;
use tokio::time::{Instant, timeout};

use crate::kv::put;
use crate::replica::{DEADLINE, Replica, consistency, look_up, remark, request};

const NEVER: Duration = Duration::from_hours(1);

fn lose_the_leader(replica: &Replica) {
    replica.log.set_status(|status| (status.leader, status.role) = (None, Role::Follower));
}

#[tokio::test]
async fn without_a_leader_a_read_is_local_at_once_and_says_so() {
    let replica = Replica::start_with(|config| config.remoting.read_patience = NEVER).await;
    replica.master("a", &["T"]);
    let fresh = replica.ask(look_up("T")).await;
    assert_eq!(consistency(&fresh), None);
    lose_the_leader(&replica);
    let local = timeout(DEADLINE, replica.ask(look_up("T"))).await.expect("no patience needed");
    assert_eq!((local.code, &local.body), (0, &fresh.body));
    assert_eq!(consistency(&local), Some("local"));
    for (code, expected) in [(105, 17), (106, 0), (101, 22), (206, 0)] {
        let answer = replica.ask(request(code, &[])).await;
        assert_eq!((answer.code, consistency(&answer)), (expected, Some("local")));
    }
    replica.log.begin_term(2, 1);
    assert_eq!(consistency(&replica.ask(look_up("T")).await), None, "a leader again");
}

#[tokio::test]
async fn without_a_quorum_a_read_is_local_after_a_moment() {
    let patience = Duration::from_millis(100);
    let replica = Replica::start_with(|config| config.remoting.read_patience = patience).await;
    replica.master("a", &["T"]);
    replica.log.set_rounds(Rounds::Hold);
    let begun = Instant::now();
    let local = replica.ask(look_up("T")).await;
    assert!(begun.elapsed() >= patience);
    assert_eq!((local.code, consistency(&local)), (0, Some("local")));
}

#[tokio::test]
async fn a_read_waits_for_its_round() {
    let replica = Replica::start_with(|config| config.remoting.read_patience = NEVER).await;
    replica.master("a", &["T"]);
    replica.log.set_rounds(Rounds::Hold);
    let mut peer = replica.dial().await;
    peer.send(look_up("T")).await;
    let early = timeout(Duration::from_millis(100), peer.hear()).await;
    assert!(early.is_err(), "no round has confirmed it");
    replica.log.set_rounds(Rounds::Confirm);
    let answer = peer.hear().await.expect("an answer");
    assert_eq!((answer.code, consistency(&answer)), (0, None));
}

#[tokio::test]
async fn reads_can_be_told_to_be_linearizable_or_nothing() {
    let replica = Replica::start_with(|config| {
        config.remoting.reads = RemotingReads::Linearizable;
        config.remoting.read_patience = Duration::from_millis(50);
    })
    .await;
    replica.master("a", &["T"]);
    assert_eq!(replica.ask(look_up("T")).await.code, 0);
    replica.log.set_rounds(Rounds::Hold);
    let refused = replica.ask(look_up("T")).await;
    assert_eq!((refused.code, consistency(&refused)), (1, None));
    assert!(refused.remark.expect("a remark").contains("quorum"));
    lose_the_leader(&replica);
    assert_eq!(replica.ask(look_up("T")).await.code, 1);
}

#[tokio::test]
async fn reads_can_be_told_to_be_local_and_then_ask_nobody() {
    let replica = Replica::start_with(|config| config.remoting.reads = RemotingReads::Local).await;
    replica.master("a", &["T"]);
    replica.log.set_rounds(Rounds::Hold);
    let answer = replica.ask(look_up("T")).await;
    assert_eq!((answer.code, consistency(&answer)), (0, Some("local")));
}

#[tokio::test]
async fn a_write_waits_for_a_leader() {
    let replica = Replica::start().await;
    lose_the_leader(&replica);
    let mut peer = replica.dial().await;
    peer.send(put("N", "K", "V")).await;
    assert_eq!(timeout(Duration::from_millis(100), peer.hear()).await.ok().flatten(), None);
    replica.log.begin_term(2, 1);
    assert_eq!(peer.hear().await.expect("an answer").code, 0);
    assert_eq!(replica.log.proposed().len(), 1);
}

#[tokio::test]
async fn a_write_that_nobody_can_do_is_an_error_in_time() {
    let patience = Duration::from_millis(100);
    let replica = Replica::start_with(|config| config.remoting.write_patience = patience).await;
    lose_the_leader(&replica);
    let begun = Instant::now();
    assert!(remark(replica.ask(put("N", "K", "V")).await, 1).contains("no leader"));
    // A leader elsewhere who cannot be reached is as good as none.
    replica.log.begin_term(2, 2);
    replica.log.set_calls(Calls::Refuse);
    assert_eq!(replica.ask(put("N", "K", "V")).await.code, 1);
    assert!(begun.elapsed() < DEADLINE / 2);
    assert_eq!(replica.log.proposed(), []);
}

#[tokio::test]
async fn a_write_whose_outcome_is_unknown_is_not_done_again_and_too_many_are_told_to_come_later() {
    let replica = Replica::start().await;
    replica.log.set_proposals(Proposals::ApplyAndForget);
    assert!(remark(replica.ask(put("N", "K", "V")).await, 1).contains("unknown"));
    assert_eq!(replica.log.proposed().len(), 1);
    replica.log.set_proposals(Proposals::Overload);
    let busy = remark(replica.ask(put("N", "K", "V")).await, 2);
    assert!(busy.starts_with("[OVERLOAD]"), "SYSTEM_BUSY: {busy}");
}
