use std::time::Duration;

use signpost_namesrv::routes::command::ExpiryCause::Closed;

use super::story::{self, expired, key, local, ms, operation, seen};
use crate::checks::stock::{RemovalBounds, early, late};
use crate::history::{Answer, BrokerLifetime, Call, Operation, Outcome, Renewal};

/// Registered, with a ttl of 1 s.
fn renewed(began: u64) -> Operation {
    let call = Call::Renewal(Renewal { key: key("b"), lease_ttl_ms: 1_000 });
    let answer = Answer { found: true, ..Answer::default() };
    operation(call, Outcome::Answered(answer), began, began + 10)
}

fn listed(there: bool, index: u64, began: u64) -> Operation {
    story::listed(there.then_some(1), index, began, began + 10)
}

pub(super) fn life(began: u64, ended: Option<u64>) -> BrokerLifetime {
    let (began, ended) = (ms(began), ended.map(|ended| (ms(ended), ms(ended + 1))));
    BrokerLifetime { key: key("b"), began, ended, may_be_dialled: true, lease_ttl: ms(1_000) }
}

#[test]
fn a_broker_must_stay_while_it_lives_and_has_a_lease() {
    let other = BrokerLifetime { key: key("c"), ..life(0, None) };
    let (lives, died) = (&[life(0, None)][..], &[life(0, Some(100)), other][..]);
    let (died_later, again) = ([life(0, Some(700))], [life(0, Some(100)), life(200, None)]);
    let (there, gone) = (|at| listed(true, 3, at), |at| listed(false, 4, at));
    for (case, history, lifetimes, found) in [
        ("it stays", vec![renewed(0), there(500)], lives, 0),
        ("it was silent", vec![renewed(0), gone(1_100)], lives, 0),
        ("it has died", vec![renewed(0), gone(500)], died, 0),
        ("it has not registered anew", vec![renewed(0), gone(500)], &again, 0),
        ("it is taken away", vec![renewed(0), gone(500)], lives, 1),
        ("it had started again", vec![renewed(0), renewed(210), gone(500)], &again, 1),
    ] {
        assert_eq!(early(&history, lifetimes, None).violations.len(), found, "{case}");
    }
    // No list lacks it, but the log has its expiry.
    let truth = expired(Closed);
    let unsure = vec![there(1), renewed(5), local(there(400), None), seen(500), gone(2_000)];
    for (case, history, lifetimes, found) in [
        ("perhaps before the acknowledgement", unsure, lives, 0),
        ("perhaps after the ttl", vec![renewed(0), there(500), seen(1_200)], lives, 0),
        ("at any time", vec![renewed(0), seen(500)], lives, 0),
        ("perhaps after its death", vec![renewed(0), there(50), seen(500)], died, 0),
        ("during its lease", vec![there(1), renewed(5), there(500), seen(600)], lives, 1),
        ("before its death", vec![renewed(0), there(500), seen(600), gone(900)], &died_later, 1),
    ] {
        assert_eq!(early(&history, lifetimes, Some(&truth)).violations.len(), found, "{case}");
    }
}

fn bounds(from: u64, to: u64) -> RemovalBounds {
    let steady = vec![ms(from)..ms(to)];
    RemovalBounds { steady, all_stopped: Vec::new(), refused: ms(300), silent: ms(100) }
}

/// The number of violations, the number of judged processes, and how long each removal took.
type Found = (usize, u64, Vec<Duration>);

fn found(history: &[Operation], lifetimes: &[BrokerLifetime], bounds: &RemovalBounds) -> Found {
    let (late, took) = late(history, lifetimes, bounds);
    (late.violations.len(), late.judged, took)
}

#[test]
fn dead_brokers_are_gone_in_time_or_caught() {
    let other = BrokerLifetime { key: key("c"), ..life(200, None) };
    let (always, died) = (bounds(0, 9_000), [life(0, Some(100)), other]);
    assert_eq!(found(&[listed(true, 3, 300)], &died, &always), (0, 0, vec![]), "not yet");
    let gone = [listed(true, 3, 300), listed(false, 4, 390), listed(false, 4, 800)];
    assert_eq!(found(&gone, &died, &always), (0, 1, vec![ms(299)]));
    assert_eq!(found(&[listed(true, 3, 500)], &died, &always), (1, 1, vec![]));
    let back = [listed(false, 4, 200), listed(true, 5, 600)];
    assert_eq!(found(&back, &died, &always).0, 1, "it comes back although it is dead");
    let again = [life(0, Some(100)), life(400, None)];
    assert_eq!(found(&[listed(true, 3, 500)], &again, &always), (0, 0, vec![]), "it lives again");
}

#[test]
fn where_nobody_may_dial_and_after_a_change_of_leader_the_lease_decides() {
    let hidden = [BrokerLifetime { may_be_dialled: false, ..life(0, Some(100)) }];
    let always = bounds(0, 9_000);
    assert_eq!(found(&[listed(true, 3, 1_100)], &hidden, &always), (0, 0, vec![]));
    assert_eq!(found(&[listed(true, 3, 1_300)], &hidden, &always).0, 1);
    let died = [life(0, Some(100))];
    let new_leader = bounds(500, 9_000);
    assert_eq!(found(&[listed(true, 3, 1_500)], &died, &new_leader), (0, 0, vec![]));
    assert_eq!(found(&[listed(true, 3, 1_700)], &died, &new_leader).0, 1);
    assert_eq!(found(&[listed(true, 3, 1_700)], &died, &bounds(0, 1_705)), (0, 0, vec![]));
}

#[test]
fn after_a_restart_of_all_the_lease_decides_until_the_broker_has_registered_again() {
    let restarted = RemovalBounds { all_stopped: vec![ms(50), ms(5_000)], ..bounds(90, 4_000) };
    let died = [life(0, Some(100))];
    assert_eq!(found(&[renewed(0), listed(true, 3, 500)], &died, &restarted).0, 0);
    assert_eq!(found(&[renewed(0), listed(true, 3, 1_300)], &died, &restarted).0, 1);
    assert_eq!(found(&[renewed(60), listed(true, 3, 500)], &died, &restarted).0, 1);
}

#[test]
fn only_a_hidden_broker_that_gave_up_a_connection_may_be_missed_while_it_lives() {
    let lost = |at| Operation { outcome: Outcome::Unknown("no answer".into()), ..renewed(at) };
    for (may_be_dialled, failed, violations) in [
        (false, lost(100), 0),
        (false, lost(600), 1),
        (false, Operation { outcome: Outcome::Refused("not sent".into()), ..lost(100) }, 1),
        (false, Operation { call: seen(0).call, ..lost(100) }, 1),
        (true, lost(100), 1),
    ] {
        let history = [renewed(0), failed, listed(false, 4, 500)];
        let lifetimes = [BrokerLifetime { may_be_dialled, ..life(0, None) }];
        assert_eq!(early(&history, &lifetimes, None).violations.len(), violations);
    }
}
