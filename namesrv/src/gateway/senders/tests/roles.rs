//! Each request code with each role.

use itertools::iproduct;

use super::*;
use crate::access::AccessChange;
use crate::gateway::handlers::handler_of;

/// The request codes that only read.
const READS: [i32; 17] =
    [101, 105, 106, 206, 219, 224, 304, 311, 312, 313, 319, 901, 1004, 1005, 1006, 1010, 1012];

#[test]
fn the_tables_of_these_tests_hold_every_code_that_is_served() {
    let served: Vec<i32> = (0..10_000).filter(|code| handler_of(*code).is_some()).collect();
    let mut listed: Vec<i32> = WRITES.iter().map(|(code, _)| *code).chain(READS).collect();
    listed.sort_unstable();
    assert_eq!(served, listed);
}

#[tokio::test]
async fn each_caller_changes_what_his_role_allows_and_no_more() {
    let modes = [AccessMode::Open, AccessMode::Observe, AccessMode::Enforced];
    for (mode, (code, allowed)) in iproduct!(modes, WRITES) {
        for (caller, allowed) in CALLERS.into_iter().zip(allowed) {
            let replica = SecuredReplica::trusting().await;
            prepare(&replica, code).await;
            replica.set_mode(mode, true).await;
            let before = replica.state();
            let answer = replica.ask(caller, write(code)).await;
            let is_done = replica.state() != before;
            let is_possible =
                ![code::UPDATE_NAMESRV_CONFIG, code::UPDATE_CONTROLLER_CONFIG].contains(&code);
            let expected = is_possible && (allowed || mode != AccessMode::Enforced);
            assert_eq!(is_done, expected, "{mode}: {caller:?} sent {code}: {answer:?}");
            // Brokers would treat an error as "unchanged", and would not register.
            let is_refused = !expected && code != code::QUERY_DATA_VERSION;
            assert_eq!(answer.code == response::NO_PERMISSION, is_refused, "{answer:?}");
            replica.end().await;
        }
    }
}

#[tokio::test]
async fn everybody_reads_unless_that_is_switched_off() {
    let replica = SecuredReplica::trusting().await;
    for (mode, anonymous_reads) in [
        (AccessMode::Open, false),
        (AccessMode::Observe, false),
        (AccessMode::Enforced, true),
        (AccessMode::Enforced, false),
    ] {
        replica.set_mode(mode, anonymous_reads).await;
        for (code, caller) in iproduct!(READS, CALLERS) {
            let answer = replica.ask(caller, command(code, &[("topic", "T")])).await;
            let is_refused = mode == AccessMode::Enforced && !anonymous_reads && caller.is_empty();
            let is_denied = answer.code == response::NO_PERMISSION;
            assert_eq!(is_denied, is_refused, "{mode} {anonymous_reads} {caller:?} {code}");
        }
    }
}

/// Only a broker that may be dialled takes the fast path. On loopback, that needs all replicas on one machine.
async fn enforcing_on_one_machine() -> SecuredReplica {
    let replica = SecuredReplica::trusting().await;
    replica.set_mode(AccessMode::Enforced, true).await;
    replica.log.set_status(|status| {
        status.members.iter_mut().for_each(|member| member.peer = "127.0.0.1:7876".into());
    });
    replica
}

fn member_heartbeat(address: &str) -> RemotingCommand {
    let member = [("clusterName", "C"), ("brokerName", "a"), ("brokerId", "1")];
    let log = [("brokerAddr", address), ("maxOffset", "0")];
    command(code::BROKER_HEARTBEAT, &[&member[..], &log].concat())
}

/// The second heartbeat on a connection takes a fast path. All callers here share one connection.
#[tokio::test]
async fn a_repeated_heartbeat_for_the_controller_is_judged_like_the_first() {
    let replica = enforcing_on_one_machine().await;
    let beat = || member_heartbeat(&replica.address);
    for (caller, may) in CALLERS.into_iter().zip(OF_A) {
        assert_eq!(replica.ask("of-a", beat()).await.code, response::SUCCESS);
        let expected = if may { response::SUCCESS } else { response::NO_PERMISSION };
        assert_eq!(replica.ask(caller, beat()).await.code, expected, "{caller:?}");
    }
    let wrongly = replica.signing("of-a", "another-secret");
    assert_eq!(replica.send(&wrongly, beat()).await.code, response::NO_PERMISSION);
    let (operator, deadline) = (replica.operator(), replica.deadline());
    let demoted = operator.put_credential("of-a".to_owned(), AccessRole::Reader, &[], deadline);
    demoted.await.expect("changed");
    assert_eq!(replica.ask("of-a", beat()).await.code, response::NO_PERMISSION);
    replica.end().await;
}

/// Repeated heartbeats of a group's members take a fast path, which remembers what their connection proves.
#[tokio::test]
async fn a_repeated_heartbeat_is_allowed_neither_by_an_earlier_signature_nor_after_a_revocation() {
    let replica = enforcing_on_one_machine().await;
    let codes = async |caller: &str| {
        let mut codes = Vec::new();
        for _ in 0..3 {
            codes.push(replica.ask(caller, member_heartbeat(&replica.address)).await.code);
        }
        codes
    };
    assert_eq!(codes("of-a").await, [response::SUCCESS; 3]);
    assert_eq!(codes("").await, [response::NO_PERMISSION; 3]);

    let (operator, deadline) = (replica.operator(), replica.deadline());
    let network = NewProof::Network("127.0.0.1".to_owned());
    operator.add_proof("of-a".to_owned(), network, deadline).await.expect("added");
    assert_eq!(codes("").await, [response::SUCCESS; 3]);
    let wrongly = replica.signing("of-a", "another-secret");
    let answer = replica.send(&wrongly, member_heartbeat(&replica.address)).await;
    assert_eq!(answer.code, response::NO_PERMISSION, "the network excuses no wrong signature");
    replica.change_access(AccessChange::RemoveCredential { name: "of-a".into() }).await;
    assert_eq!(codes("").await, [response::NO_PERMISSION; 3]);
    replica.end().await;
}
