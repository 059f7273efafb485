use super::*;
use crate::fake_log::master;

const TTL: Duration = Duration::from_secs(120);
const TOLERATED_GAP: Duration = Duration::from_millis(300);

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A table of term 1 in which these brokers got a lease for epoch 7 at the returned time.
fn table(brokers: &[&str]) -> (Leases, Instant) {
    let start = Instant::now();
    let mut leases = Leases::new(TOLERATED_GAP);
    assert_eq!(leases.confirm(1, start, start), RoundEffect::NewTerm);
    brokers.iter().for_each(|name| leases.grant(&master(name), 7, TTL, start));
    (leases, start)
}

/// The overdue leases that two scans, a second apart, would find.
fn overdue_twice(leases: &mut Leases, now: Instant) -> Vec<(BrokerKey, Index)> {
    leases.overdue(now, |_| false);
    leases.overdue(now + seconds(1), |_| false)
}

#[test]
fn the_run_is_measured_from_a_rounds_start_to_the_next_ones_end() {
    let (mut leases, start) = table(&["a"]);
    let quarter = TTL / 4;
    assert_eq!(leases.confirm(1, start + quarter, start + quarter), RoundEffect::Continued);
    // This round began in time and ended late, so heartbeats may have been missed in between.
    let ended = start + 2 * quarter + Duration::from_millis(1);
    let after_gap = leases.confirm(1, start + quarter + seconds(1), ended);
    assert_eq!(after_gap, RoundEffect::AfterLongGap { extended: 1 });
    assert_eq!(overdue_twice(&mut leases, ended + TTL - seconds(2)), []);
    assert_eq!(overdue_twice(&mut leases, ended + TTL + seconds(1)).len(), 1);
}

#[test]
fn each_lease_breaks_at_a_quarter_of_its_own_ttl_but_never_below_an_election() {
    let (mut leases, start) = table(&["long"]);
    leases.grant(&master("short"), 2, seconds(4), start);
    leases.grant(&master("tiny"), 3, Duration::from_millis(100), start);
    let gap = TOLERATED_GAP;
    assert_eq!(leases.confirm(1, start + gap, start + gap), RoundEffect::Continued);
    let later = start + gap + seconds(2);
    assert_eq!(leases.confirm(1, later, later), RoundEffect::AfterLongGap { extended: 2 });
    let overdue = overdue_twice(&mut leases, later + seconds(3));
    assert_eq!(overdue, [(master("tiny"), 3)], "short has not had its ttl");
}

#[test]
fn rounds_may_come_in_any_order_and_old_terms_say_nothing() {
    let (mut leases, start) = table(&["a"]);
    let late = start + seconds(20);
    assert_eq!(leases.confirm(1, late, late), RoundEffect::Continued);
    assert_eq!(leases.confirm(1, start + seconds(1), late), RoundEffect::Continued);
    let end = late + seconds(29);
    assert_eq!(leases.confirm(1, end, end), RoundEffect::Continued, "measured from the latest");
    assert_eq!(leases.confirm(2, end, end), RoundEffect::NewTerm);
    assert_eq!(leases.confirm(1, end + TTL, end + TTL), RoundEffect::Outdated);
}

#[test]
fn an_undecided_lease_is_decided_only_by_a_round_begun_later() {
    let (mut leases, start) = table(&["a"]);
    leases.mark_expiring(&master("a"), 7, None);
    let hidden = start + seconds(2);
    leases.mark_expiry_unknown(&master("a"), 7, hidden);
    leases.confirm(1, start + seconds(1), start + seconds(3));
    assert!(!leases.renew(&master("a"), 7, TTL, hidden));
    leases.confirm(1, hidden, start + seconds(4));
    assert!(leases.renew(&master("a"), 7, TTL, hidden));
}

#[test]
fn reconciling_grants_what_is_missing_and_ends_what_is_gone() {
    let (mut leases, start) = table(&["gone"]);
    leases.grant(&master("same"), 2, TTL, start);
    leases.grant(&master("other-ttl"), 3, TTL, start);
    leases.grant(&master("newer"), 9, TTL, start);
    let now = start + TTL + seconds(1);
    let [same, other, newer, new] = ["same", "other-ttl", "newer", "new"].map(master);
    let alive = [
        (&same, 2, TTL),
        (&other, 3, 2 * TTL),
        // These tables are older than the lease.
        (&newer, 8, 2 * TTL),
        (&new, 4, TTL),
    ];
    let ended = leases.reconcile(alive.into_iter(), now);
    assert_eq!(ended, [EndedLease { key: master("gone"), ttl: TTL }]);
    let overdue = overdue_twice(&mut leases, now);
    assert_eq!(overdue, [(master("newer"), 9), (master("same"), 2)], "the others have a full ttl");
    assert_eq!(leases.len(), 4);
    assert_eq!(leases.ttl_min(), Some(TTL));
}

#[test]
fn a_later_epoch_replaces_a_lease_and_an_earlier_one_does_not() {
    let (mut leases, start) = table(&["a"]);
    leases.mark_expiring(&master("a"), 7, None);
    assert!(!leases.mark_expiring(&master("a"), 7, None), "an expiry is proposed once");
    assert!(leases.renew(&master("a"), 8, TTL, start));
    leases.grant(&master("a"), 9, TTL, start);
    assert!(leases.renew(&master("a"), 9, TTL, start));
    leases.grant(&master("a"), 8, seconds(1), start);
    assert_eq!(overdue_twice(&mut leases, start + seconds(10)), []);
    assert_eq!(leases.end(&master("a"), 7), None, "that epoch has no lease any more");
    leases.end(&master("a"), 9).expect("the live one");
    assert_eq!(leases.len(), 0);
}

#[test]
fn a_broker_whose_process_is_gone_is_missing_at_once_until_it_renews() {
    let (mut leases, start) = table(&["a", "b"]);
    assert_eq!(leases.missing(start).count(), 0);
    leases.set_process_ended(&master("b"), 6, true);
    leases.set_process_ended(&master("c"), 7, true);
    assert_eq!(leases.missing(start).count(), 0, "another epoch, and nobody");
    leases.set_process_ended(&master("a"), 7, true);
    assert_eq!(leases.missing(start).count(), 1);
    assert!(leases.renew(&master("a"), 7, TTL, start));
    assert_eq!(leases.missing(start).count(), 0);
    leases.set_process_ended(&master("a"), 7, true);
    leases.confirm(2, start, start);
    assert_eq!(leases.missing(start).count(), 0, "in a new term everything is told anew");
    leases.set_process_ended(&master("a"), 7, true);
    leases.set_process_ended(&master("a"), 7, false);
    assert_eq!(leases.missing(start).count(), 0, "it has a connection after all");
}

#[test]
fn a_lease_renewed_after_the_question_was_asked_does_not_end() {
    let (mut leases, start) = table(&["a"]);
    leases.renew(&master("a"), 7, TTL, start + seconds(5));
    assert!(!leases.mark_expiring(&master("a"), 7, Some(start + seconds(4))));
    assert!(leases.renew(&master("a"), 7, TTL, start + seconds(5)));
    assert!(!leases.mark_expiring(&master("a"), 6, Some(start + seconds(5))));
    assert!(leases.mark_expiring(&master("a"), 7, Some(start + seconds(5))));
    assert!(!leases.renew(&master("a"), 7, TTL, start + seconds(6)));
}
