use signpost_namesrv::routes::command::{
    AccessChange, AccessMode, AccessRole, Caller, Identity, Proof, Protocol, RouteCommand,
};

use super::story::{key, ms, operation, put, refused, register, truth, wrote};
use crate::checks::access::check;
use crate::history::{Call, FIRST_INTRUDER, Operation, Outcome, Renewal};

const OPERATOR: Identity = Identity::Operator { replica: 1 };

/// A caller who has presented the certificate of this credential.
fn certified(name: &str) -> Identity {
    Identity::Credential { name: name.into(), proof: format!("cert:{name}").into() }
}

/// A caller who has presented a token that this credential does not have any more.
fn outdated(name: &str) -> Identity {
    Identity::Credential { name: name.into(), proof: "token:0".into() }
}

fn by(identity: Identity, command: RouteCommand) -> RouteCommand {
    let caller = Caller { identity, role: AccessRole::Admin, address: None, call: "test".into() };
    RouteCommand::By { caller, time_ms: 0, command: Box::new(command) }
}

fn change(change: AccessChange) -> RouteCommand {
    by(OPERATOR, RouteCommand::ChangeAccess(change))
}

fn set_mode(mode: AccessMode) -> RouteCommand {
    change(AccessChange::SetMode { mode: Some(mode), anonymous_reads: None })
}

/// Judges these writes and this history. Access control was enforced before. The credential of the former operator was not
/// removed, so that the tables accept its writes, as if they had a bug.
fn found(written: Vec<RouteCommand>, history: &[Operation]) -> (usize, u64) {
    let mut commands = vec![RouteCommand::SetClusterVersion(2)];
    for name in ["operators", "former-operator"].map(str::to_owned) {
        let (credential, proof) = (name.clone(), Proof::Certificate { name: name.clone() });
        let (role, brokers) = (AccessRole::Admin, Vec::new());
        commands.push(change(AccessChange::PutCredential { name, role, brokers }));
        commands.push(change(AccessChange::AddProof { credential, proof }));
    }
    commands.push(set_mode(AccessMode::Enforced));
    commands.extend(written);
    let log: Vec<_> = (1..).zip(commands).collect();
    let judged = check(&truth(&log), history, 3);
    (judged.violations.len(), judged.judged)
}

pub(super) fn of_intruder(operation: Operation) -> Operation {
    Operation { client: FIRST_INTRUDER, ..operation }
}

pub(super) fn denied(command: RouteCommand) -> Operation {
    let outcome = Outcome::Refused("401 \"unauthorized\" \"no\"".into());
    Operation { outcome, ..refused(command) }
}

#[test]
fn who_may_write_writes_and_the_others_are_refused() {
    let own = by(certified("operators"), put("k", "a"));
    let history = [wrote(put("k", "a"), 10, 5, 6), of_intruder(denied(put("k", "b")))];
    assert_eq!(found(vec![own.clone(), own], &history), (0, 1), "the second one has no effect");
    // The tables refuse a write that the leader has accepted.
    let raced = by(outdated("former-operator"), put("k", "b"));
    assert_eq!(found(vec![raced], &history[1..]), (0, 1));
}

#[test]
fn a_write_that_nobody_may_make_is_caught_by_its_caller() {
    let removed = by(certified("former-operator"), put("k", "a"));
    let open = AccessChange::SetMode { mode: Some(AccessMode::Open), anonymous_reads: None };
    let tried = by(Identity::Anonymous, RouteCommand::ChangeAccess(open));
    assert_eq!(found(vec![tried, removed.clone()], &[]), (1, 0), "a refused change opens nothing");
    let opened = vec![set_mode(AccessMode::Open), removed.clone()];
    assert_eq!(found(opened, &[]), (0, 0), "everybody may, in open mode");
    let closed = vec![set_mode(AccessMode::Observe), set_mode(AccessMode::Enforced), removed];
    assert_eq!(found(closed, &[]), (1, 0));
}

#[test]
fn an_intruders_write_under_another_name_is_caught_by_the_history() {
    let stolen = || vec![by(certified("operators"), put("k", "a"))];
    assert_eq!(found(stolen(), &[of_intruder(denied(put("k", "a")))]), (1, 1));
    let deletion =
        RouteCommand::DeleteKv { namespace: "n".into(), key: "k".into(), if_index: None };
    let log =
        || [put("k", "a"), deletion.clone()].map(|write| by(certified("operators"), write)).into();
    for (index, violations) in [(8, 1), (7, 0)] {
        let told = of_intruder(super::story::wrote(deletion.clone(), index, 0, 1));
        assert_eq!(found(log(), &[told]), (violations, 0), "{index}");
    }
    let RouteCommand::Register(mut write) = register("b", 1) else { unreachable!() };
    (write.claim, write.protocol) = (None, Protocol::Remoting);
    let stock = || vec![by(certified("operators"), RouteCommand::Register(write.clone()))];
    let renewal = |name| {
        let call = Call::Renewal(Renewal { key: key(name), lease_ttl_ms: 1_000 });
        of_intruder(operation(call, Outcome::Unknown("no answer in time".into()), 0, 1))
    };
    assert_eq!(found(stock(), &[renewal("b")]), (1, 0));
    assert_eq!(found(stock(), &[renewal("c")]), (0, 0), "that is another broker");
}

#[test]
fn who_may_write_must_not_be_refused() {
    let refused_by_tables = by(outdated("operators"), put("k", "a"));
    let for_another_reason = of_intruder(refused(put("k", "b")));
    assert_eq!(found(vec![refused_by_tables], &[for_another_reason]), (1, 0));
    let at =
        |moment| Operation { began: ms(moment), ended: ms(moment + 1), ..denied(put("k", "a")) };
    let intruder = of_intruder(Operation { call: Call::Write(put("k", "b")), ..at(20) });
    assert_eq!(found(Vec::new(), &[intruder.clone(), at(30)]), (1, 1));
    let at_fifth = [intruder.clone(), Operation { replica: 5, ..at(30) }];
    assert_eq!(check(&truth(&[]), &at_fifth, 5).violations.len(), 1, "the cluster began with five");
    assert_eq!(found(Vec::new(), &at_fifth), (0, 1), "that replica has joined later");
    let balanced = [Operation { replica: 0, ..at(30) }];
    assert_eq!(found(Vec::new(), &[&at_fifth[..1], &balanced].concat()), (1, 1));
    assert_eq!(
        found(Vec::new(), &[&at_fifth[..], &balanced].concat()),
        (0, 1),
        "it may lead there"
    );
    assert_eq!(found(Vec::new(), &[intruder, at(10)]), (0, 1), "access control was being set up");
}
