//! Registrations over HTTP and their heartbeats, as docs/GUARANTEES.md describes them. `routes_model` tests any other
//! sequence of registrations, and those on 9876.

use signpost_namesrv::routes::command::*;
use signpost_namesrv::routes::{Admission, RegistrationEvent};

use crate::build::*;

/// The latest write of the broker that lives, or has lived.
const HIGHEST: Claim = Claim { incarnation: 5, seq: 3 };
const SUPERSEDED: RouteOutcome = RouteOutcome::Refused(Refusal::Superseded { highest: HIGHEST });
const STALE: RouteOutcome = RouteOutcome::Refused(Refusal::Stale { highest: HIGHEST });

fn put(incarnation: u64, seq: u64, topic: &str) -> Register {
    with_claim(&broker("a", 0, &[topic]), incarnation, seq)
}

fn by_hand(topic: &str) -> Register {
    Register { claim: None, ..broker("a", 0, &[topic]) }
}

fn elsewhere(register: Register) -> Register {
    Register { address: "new:1".into(), ..register }
}

fn registered(epoch: u64, new_epoch: bool, changed: bool) -> RouteOutcome {
    RouteOutcome::Registered { epoch, new_epoch, changed, master: None }
}

/// The rows of the table in "Registrations", and the sentences after it about registrations by hand.
#[test]
fn a_registration_of_a_live_broker_is_what_the_documentation_says() {
    let (unchanged, changed) = (|| registered(1, false, false), || registered(1, false, true));
    let new_epoch = || registered(2, true, true);
    let lives_elsewhere =
        || RouteOutcome::Refused(Refusal::LiveElsewhere { address: "a-0:10911".into() });
    let mut of_other_cluster = put(1, 1, "T");
    of_other_cluster.key.cluster = "D".into();
    let in_other_cluster = Refusal::NameInOtherCluster { cluster: "C".into() };
    for (register, expected) in [
        (put(4, 9, "T"), SUPERSEDED),
        (put(5, 2, "T"), STALE),
        (put(5, 3, "T"), unchanged()),
        (put(5, 3, "U"), STALE),
        (put(5, 4, "U"), changed()),
        (put(5, 4, "T"), changed()),
        (elsewhere(put(5, 4, "T")), changed()),
        (put(6, 1, "T"), new_epoch()),
        (elsewhere(put(6, 1, "T")), lives_elsewhere()),
        (Register { takeover: true, ..elsewhere(put(6, 1, "T")) }, new_epoch()),
        (of_other_cluster, RouteOutcome::Refused(in_other_cluster)),
        (by_hand("T"), unchanged()),
        (by_hand("U"), changed()),
        (elsewhere(by_hand("T")), lives_elsewhere()),
    ] {
        let mut log = Log::of(&put(5, 3, "T"));
        assert_eq!(log.register(&register), expected, "{register:?}");
    }
}

#[test]
fn a_registration_of_a_removed_broker_is_what_the_documentation_says() {
    let new_epoch = || registered(3, true, true);
    for (register, expected) in [
        (put(4, 9, "T"), SUPERSEDED),
        (put(5, 2, "T"), STALE),
        (put(5, 3, "T"), RouteOutcome::Refused(Refusal::NotRegistered)),
        (put(5, 4, "T"), new_epoch()),
        (elsewhere(put(6, 1, "T")), new_epoch()),
        (by_hand("T"), new_epoch()),
    ] {
        let mut log = Log::of(&put(5, 3, "T"));
        log.apply(expiry(key("a", 0), 1));
        assert_eq!(log.register(&register), expected, "{register:?}");
    }
}

#[test]
fn a_new_process_at_the_same_address_is_told_to_who_holds_leases_and_to_no_reader() {
    let register = broker("a", 0, &["T"]);
    let mut log = Log::of(&register);
    log.tables.take_changes();
    log.begin(&with_claim(&register, 2, 1));
    assert_eq!(log.route("T").modified, 1, "clients see no difference");
    let changes = log.tables.take_changes();
    assert!(changes.topics.is_empty() && changes.brokers.is_empty());
    let events: Vec<_> = changes.registrations.iter().map(|c| (c.epoch, c.what)).collect();
    assert_eq!(events, [(1, RegistrationEvent::Superseded), (2, RegistrationEvent::Began)]);
}

#[test]
fn only_what_differs_is_proposed_and_only_against_its_base() {
    let mut log = Log::of(&broker("a", 0, &["T", "U", "V"]));
    let mut whole = with_claim(&broker("a", 0, &["T", "U"]), 1, 2);
    whole.topics = [("T", queues(4)), ("U", queues(8))].into_iter().collect();
    let Ok(Admission::Change(change)) = log.tables.admit(&whole) else { panic!("no change") };
    let narrow = change.to_difference(&whole);
    assert_eq!(narrow.topics.names().collect::<Vec<_>>(), ["U"]);
    assert_eq!(narrow.gone, ["V"]);
    log.change(&narrow);
    assert_eq!(log.route("T").modified, 1);
    assert_eq!(log.route("U").modified, 2);
    assert_eq!(log.tables.route("V", false), None);

    let late = Register { claim: Some(claim(1, 3)), ..narrow };
    assert_eq!(log.register_refused(&late), Refusal::Moved { epoch: 1 }, "the base has moved");
}

#[test]
fn a_heartbeat_renews_only_the_registration_it_means() {
    let mut log = Log::of(&with_claim(&broker("a", 0, &["T"]), 2, 1));
    let admit = |log: &Log, incarnation, epoch| {
        Ok(log.tables.registration_in_epoch(&key("a", 0), incarnation, epoch)?.lease_ttl_ms)
    };
    let superseded = Refusal::Superseded { highest: claim(2, 1) };
    assert_eq!(admit(&log, Some(2), 1), Ok(120_000));
    assert_eq!(admit(&log, None, 1), Ok(120_000));
    assert_eq!(admit(&log, None, 7), Err(Refusal::Moved { epoch: 1 }));
    assert_eq!(admit(&log, Some(1), 1), Err(superseded.clone()));
    assert_eq!(admit(&log, Some(3), 1), Err(Refusal::NotRegistered));
    log.apply(expiry(key("a", 0), 1));
    assert_eq!(admit(&log, Some(2), 1), Err(Refusal::NotRegistered));
    assert_eq!(admit(&log, None, 1), Err(Refusal::NotRegistered));
    assert_eq!(admit(&log, Some(1), 1), Err(superseded), "a former process, though none is live");
}
