//! Who may ask for a command is judged again when it is applied.

use signpost_namesrv::routes::command::*;

use crate::build::*;

const WRITTEN: RouteOutcome = RouteOutcome::Written { changed: 1 };

/// A log in which the rules are enforced. `ops` is an administrator, and `broker-a` may speak for C/a.
fn enforced() -> Log {
    let mut log = Log::default();
    log.apply(RouteCommand::SetClusterVersion(2));
    let pattern: BrokerPattern = "C/a".parse().expect("a pattern");
    for (name, role, brokers) in
        [("ops", AccessRole::Admin, vec![]), ("broker-a", AccessRole::Broker, vec![pattern])]
    {
        log.change_access(AccessChange::PutCredential { name: name.into(), role, brokers });
        let proof = Proof::Certificate { name: name.into() };
        log.change_access(AccessChange::AddProof { credential: name.into(), proof });
    }
    set_mode(&mut log, AccessMode::Enforced);
    log
}

fn set_mode(log: &mut Log, mode: AccessMode) {
    log.change_access(AccessChange::SetMode { mode: Some(mode), anonymous_reads: None });
}

fn credential(name: &str) -> Identity {
    Identity::Credential { name: name.into(), proof: format!("cert:{name}").into() }
}

fn denied(log: &mut Log, identity: Identity, command: RouteCommand) -> Denial {
    match log.refused(by(identity, command)) {
        Refusal::Denied(denial) => denial,
        other => panic!("refused for another reason: {other:?}"),
    }
}

#[test]
fn a_write_that_was_proposed_before_its_credential_was_removed_changes_nothing() {
    let (name, role) = (|| "ops".to_owned(), AccessRole::Reader);
    let demoted = Denial::Role { has: role, needs: AccessRole::Admin };
    let label = "cert:ops".to_owned();
    for (removal, expected) in [
        (AccessChange::RemoveCredential { name: name() }, Denial::Removed),
        (AccessChange::RemoveProof { credential: name(), label }, Denial::Removed),
        (AccessChange::PutCredential { name: name(), role, brokers: vec![] }, demoted),
    ] {
        let mut log = enforced();
        let ops = || credential("ops");
        assert_eq!(log.apply(by(ops(), put_kv("n", "k", "1"))), WRITTEN);
        log.change_access(removal.clone());
        assert_eq!(denied(&mut log, ops(), put_kv("n", "k", "2")), expected);
        assert_eq!(&*log.tables.kv("n", "k").expect("as it was").value, "1");
        set_mode(&mut log, AccessMode::Open);
        assert_eq!(log.apply(by(ops(), put_kv("n", "k", "3"))), WRITTEN);
        let still = denied(&mut log, ops(), RouteCommand::ChangeAccess(removal));
        assert_eq!(still, expected, "access control itself needs an administrator in every mode");
    }
}

#[test]
fn a_broker_is_registered_only_by_whoever_may_speak_for_it() {
    let mut log = enforced();
    let of_a = || credential("broker-a");
    let register = |name: &str| RouteCommand::Register(broker(name, 0, &["T"]));
    let foreign =
        |of: &str, name: &str| Denial::Broker { cluster: Some(of.into()), name: name.into() };
    std::assert_matches!(log.apply(by(of_a(), register("a"))), RouteOutcome::Registered { .. });
    assert_eq!(denied(&mut log, of_a(), register("b")), foreign("C", "b"));
    assert_eq!(denied(&mut log, of_a(), unregistration(key("b", 0))), foreign("C", "b"));
    let anonymous = Denial::Role { has: AccessRole::Anonymous, needs: AccessRole::Broker };
    assert_eq!(denied(&mut log, Identity::Anonymous, register("a")), anonymous);

    // Brokers list their topics without their cluster. The name then stands for all brokers that have it.
    assert_eq!(log.apply(by(of_a(), put_topic("U", "a"))), WRITTEN);
    // Only brokers that speak RocketMQ's protocol may have the name of a broker in another cluster.
    let mut namesake = broker("a", 1, &["T", "U"]);
    (namesake.protocol, namesake.claim) = (Protocol::Remoting, None);
    namesake.key.cluster = "D".into();
    log.apply(by(OPERATOR, RouteCommand::Register(namesake)));
    assert_eq!(denied(&mut log, of_a(), put_topic("U", "a")), foreign("D", "a"));
    let nobody = Denial::Broker { cluster: None, name: "b".into() };
    assert_eq!(denied(&mut log, of_a(), put_topic("U", "b")), nobody);
}

#[test]
fn only_leases_end_without_a_caller_once_the_rules_are_enforced() {
    let mut log = enforced();
    let register = || RouteCommand::Register(broker("a", 0, &["T"]));
    assert_eq!(log.refused(register()), Refusal::Denied(Denial::Unnamed));
    log.apply(by(OPERATOR, register()));
    let epoch = log.index;
    let expiry = || expiry(key("a", 0), epoch);
    assert_eq!(denied(&mut log, OPERATOR, expiry()), Denial::Unnamed, "nobody asks for this");
    assert_eq!(log.apply(expiry()), RouteOutcome::Expired);
    set_mode(&mut log, AccessMode::Observe);
    log.begin(&with_claim(&broker("a", 0, &["T"]), 2, 1));
    let mode = AccessChange::SetMode { mode: Some(AccessMode::Open), anonymous_reads: None };
    assert_eq!(log.refused(RouteCommand::ChangeAccess(mode)), Refusal::Denied(Denial::Unnamed));
}

#[test]
fn access_control_that_is_taken_back_leaves_no_row() {
    let mut log = Log::of(&broker("a", 0, &["T"]));
    log.apply(RouteCommand::SetClusterVersion(2));
    let digest = log.tables.digest();
    let name = || "x".to_owned();
    let role = AccessRole::Reader;
    log.change_access(AccessChange::PutCredential { name: name(), role, brokers: vec![] });
    let secret = SealedSecret::from(vec![1, 2, 3]);
    let access_key = "ak".to_owned();
    log.change_access(AccessChange::SetBrokersKey(Some(BrokersKey { access_key, secret })));
    set_mode(&mut log, AccessMode::Observe);
    assert_ne!(log.tables.digest(), digest);
    set_mode(&mut log, AccessMode::Open);
    log.change_access(AccessChange::SetBrokersKey(None));
    log.change_access(AccessChange::RemoveCredential { name: name() });
    assert_eq!(log.tables.digest(), digest);
    assert_eq!(log.tables.recompute_digest(), digest);
}
