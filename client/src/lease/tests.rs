//! The lease's rules, one per test, with a clock that only the test moves.

use super::*;

const TTL: Duration = Duration::from_secs(120);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn change(topic: &str, config: Option<TopicConfig>) -> TopicChange {
    TopicChange { topics: BTreeMap::from([(topic.to_owned(), config)]), data_version: None }
}

fn lease() -> Lease {
    let topics = [("a".to_owned(), TopicConfig::default())].into();
    let content = Registration { address: "h:1".into(), topics, ..Registration::default() };
    Lease::new(content, &crate::LeaseOptions { incarnation: 7, takeover: false, seed: Some(1) })
}

fn registered(epoch: u64) -> Reply {
    Reply::Registered(Registered { epoch, lease_ttl_ms: 120_000, ..Default::default() })
}

fn renewed(epoch: u64) -> Reply {
    Reply::Renewed(Renewed { epoch, lease_ttl_ms: 120_000 })
}

/// The next request, and when it goes out.
fn next_sent(lease: &mut Lease, mut now: Duration) -> (Duration, Outgoing) {
    for _ in 0..3 {
        match lease.step(now) {
            Step::Send(outgoing) => return (now, outgoing),
            Step::WaitUntil(at) => {
                assert!(at > now && at != Duration::MAX, "{lease:?}");
                now = at;
            }
            other @ (Step::RaiseIncarnation(_) | Step::Stopped(_)) => panic!("{other:?}"),
        }
    }
    panic!("only waits: {lease:?}");
}

/// Sends the next request, and gives it this reply at once. Returns when it went out, and the request.
fn exchange(lease: &mut Lease, now: Duration, reply: Reply) -> (Duration, Outgoing) {
    let (at, sent) = next_sent(lease, now);
    lease.replied(at, reply);
    (at, sent)
}

/// Like `exchange`, with a refusal as the reply.
fn refuse(lease: &mut Lease, now: Duration, refusal: Refusal) -> (Duration, Outgoing) {
    exchange(lease, now, Reply::Refused(refusal))
}

/// The incarnation and seq of a registration.
fn claim(sent: &Outgoing) -> (u64, u64) {
    let Outgoing::Register { registration, .. } = sent else { panic!("{sent:?}") };
    registration.incarnation.zip(registration.seq).expect("a claim")
}

fn patch(sent: Outgoing) -> Patch {
    let Outgoing::Patch(patch) = sent else { panic!("{sent:?}") };
    patch
}

/// Registered at time 0 under epoch 17 with seq 1.
fn live() -> Lease {
    let mut lease = lease();
    let (at, outgoing) = next_sent(&mut lease, Duration::ZERO);
    assert_eq!((at, claim(&outgoing)), (Duration::ZERO, (7, 1)));
    lease.replied(ms(5), registered(17));
    assert_eq!(lease.epoch, Some(17));
    lease
}

#[test]
fn renews_between_a_quarter_and_a_third_of_the_ttl_after_the_last_renewal_was_sent() {
    let mut lease = live();
    let mut sent = Duration::ZERO;
    for _ in 0..100 {
        let (at, outgoing) = next_sent(&mut lease, sent + ms(1));
        assert_eq!(outgoing, Outgoing::Heartbeat(Heartbeat { incarnation: Some(7), epoch: 17 }));
        assert!(at >= sent + TTL / 4 && at <= sent + TTL / 3, "{at:?} after {sent:?}");
        sent = at;
        // The lease counts from when the heartbeat was sent, however late the answer comes.
        lease.replied(sent + ms(900), renewed(17));
        assert_eq!(lease.held_until, Some(sent + TTL));
    }
}

#[test]
fn a_heartbeat_that_fails_is_repeated_soon_and_for_ever() {
    for refusal in [Refusal::NotDone(None), Refusal::Unknown] {
        let mut lease = live();
        let mut last = Duration::ZERO;
        for round in 0..1000 {
            let (at, outgoing) = refuse(&mut lease, last, refusal.clone());
            std::assert_matches!(outgoing, Outgoing::Heartbeat(_));
            assert!(at > last && (round == 0 || at - last <= MAX_PAUSE), "{last:?}, then {at:?}");
            last = at;
        }
        assert_eq!(lease.held_until, Some(TTL), "not held longer by what failed");
        let (at, _) = exchange(&mut lease, last, renewed(17));
        assert_eq!(lease.held_until, Some(at + TTL));
    }
}

#[test]
fn overloaded_is_obeyed_but_not_until_the_lease_is_lost() {
    let mut lease = live();
    let (at, _) = refuse(&mut lease, ms(1), Refusal::NotDone(Some(ms(2000))));
    let (again, _) = next_sent(&mut lease, at);
    assert!(again >= at + ms(2000) && again <= at + ms(2000) + MAX_PAUSE);
    lease.replied(again, Reply::Refused(Refusal::NotDone(Some(Duration::from_hours(1)))));
    let (again, _) = next_sent(&mut lease, again);
    assert!(again < TTL, "{again:?}");
}

#[test]
fn an_unknown_registration_is_repeated_under_its_seq_until_its_content_changes() {
    let mut lease = lease();
    let mut now = Duration::ZERO;
    for _ in 0..5 {
        let (at, sent) = refuse(&mut lease, now, Refusal::Unknown);
        assert_eq!(claim(&sent), (7, 1));
        now = at;
    }
    let data_version = Some(DataVersion::default());
    lease.change(TopicChange { data_version, ..change("b", Some(TopicConfig::default())) });
    let (_, sent) = exchange(&mut lease, now, registered(40));
    let Outgoing::Register { registration, .. } = sent else { panic!("{sent:?}") };
    assert_eq!((registration.seq, registration.topics.len()), (Some(2), 2));
    assert_eq!(registration.data_version, data_version);
    assert!(lease.is_up_to_date(), "the registration carried the change: no patch is left");
}

#[test]
fn a_change_during_a_registration_goes_out_as_a_patch_after_it() {
    let mut lease = lease();
    let (at, _) = next_sent(&mut lease, Duration::ZERO);
    lease.change(change("b", Some(TopicConfig::default())));
    lease.change(change("a", None));
    lease.replied(at, registered(17));
    assert!(!lease.is_up_to_date());
    let (again, sent) = next_sent(&mut lease, at);
    let sent = patch(sent);
    assert_eq!((again, sent.seq, sent.epoch), (at, 2, 17));
    assert_eq!(sent.topics["a"], None);
    assert!(sent.topics["b"].is_some());
}

#[test]
fn a_patch_that_surely_failed_goes_out_again_with_what_came_since() {
    let mut lease = live();
    lease.change(change("b", Some(TopicConfig::default())));
    lease.change(change("c", Some(TopicConfig::default())));
    let (at, _) = next_sent(&mut lease, ms(10));
    lease.change(change("b", None));
    lease.replied(at, Reply::Refused(Refusal::NotDone(None)));
    let sent = patch(next_sent(&mut lease, at).1);
    assert_eq!((sent.seq, sent.topics.len()), (3, 2));
    assert_eq!(sent.topics["b"], None, "the later change wins");
}

#[test]
fn the_deletion_of_a_topic_that_was_created_again_is_sent_first_and_until_it_is_done() {
    let (mut lease, config) = (live(), Some(TopicConfig::default()));
    lease.change(change("b", None));
    lease.change(change("b", config.clone()));
    let done = || Reply::Patched(crate::types::Patched { epoch: 7, index: 8 });
    let mut now = ms(10);
    for (config, reply) in
        [(None, Reply::Refused(Refusal::NotDone(None))), (None, done()), (config, done())]
    {
        assert!(!lease.is_up_to_date());
        let (at, sent) = exchange(&mut lease, now, reply);
        assert_eq!(patch(sent).topics, change("b", config).topics);
        now = at;
    }
    assert!(lease.is_up_to_date());
}

#[test]
fn a_write_that_is_always_refused_does_not_stop_the_renewals() {
    let mut lease = live();
    lease.change(change("not acceptable", Some(TopicConfig::default())));
    let (mut now, mut beats) = (ms(10), 0);
    while now < TTL * 3 {
        let (at, sent) = next_sent(&mut lease, now);
        now = at;
        match sent {
            Outgoing::Heartbeat(_) => {
                beats += 1;
                lease.replied(at, renewed(17));
            }
            _ => lease.replied(at, Reply::Refused(Refusal::NotDone(None))),
        }
        assert!(lease.held_until.is_some_and(|until| until > now), "held at {now:?}");
    }
    assert!(beats >= 9, "{beats}");
}

#[test]
fn stale_continues_above_the_highest_seq_known() {
    let mut lease = lease();
    let highest = Some(Claim { incarnation: 7, seq: 41 });
    let (at, _) = refuse(&mut lease, Duration::ZERO, Refusal::Stale(highest));
    let (at, sent) = refuse(&mut lease, at, Refusal::Stale(None));
    assert_eq!((claim(&sent), at.is_zero()), ((7, 42), false), "after a pause");
    assert_eq!(claim(&next_sent(&mut lease, at).1), (7, 43), "at least another seq");
}

#[test]
fn superseded_stops_whatever_was_sent() {
    let stopped = Step::Stopped(StopCause::Superseded);
    let mut lease = self::lease();
    let (at, _) = refuse(&mut lease, Duration::ZERO, Refusal::Superseded(None));
    assert_eq!(lease.step(at), stopped);
    let mut lease = live();
    let highest = Some(Claim { incarnation: 8, seq: 1 });
    let (at, _) = refuse(&mut lease, ms(10), Refusal::Superseded(highest));
    assert_eq!(lease.step(at), stopped);
    lease.leave();
    assert_eq!(lease.step(at + TTL), stopped, "nothing of the successor's is unregistered");
}

#[test]
fn a_process_that_was_never_registered_rises_above_the_highest_incarnation() {
    let mut lease = lease();
    let highest = |incarnation| Some(Claim { incarnation, seq: 41 });
    let (at, _) = refuse(&mut lease, Duration::ZERO, Refusal::Superseded(highest(1000)));
    assert_eq!(lease.step(at), Step::RaiseIncarnation(1001));
    lease.incarnation_stored(false);
    let (at, sent) = refuse(&mut lease, at, Refusal::Superseded(highest(2000)));
    assert_eq!(claim(&sent), (7, 2), "nothing is claimed that is not stored");
    assert_eq!(lease.step(at), Step::RaiseIncarnation(2001));
    lease.incarnation_stored(true);
    // A live process holds the identity, so the keeper retries until it is free.
    let (at, sent) = refuse(&mut lease, at, Refusal::NotDone(None));
    assert_eq!(claim(&sent), (2001, 1));
    let (at, sent) = exchange(&mut lease, at, registered(17));
    assert_eq!(claim(&sent), (2001, 1));
    let (at, _) = refuse(&mut lease, at, Refusal::Gone);
    let (at, _) = refuse(&mut lease, at, Refusal::Superseded(highest(3000)));
    assert_eq!(lease.step(at), Step::Stopped(StopCause::Superseded), "it was registered");

    let mut lease = self::lease();
    let (at, _) = refuse(&mut lease, Duration::ZERO, Refusal::Superseded(highest((1 << 53) - 1)));
    assert_eq!(lease.step(at), Step::Stopped(StopCause::Superseded), "there is none above");
}

#[test]
fn leaving_unregisters_under_a_higher_seq_until_it_is_acknowledged() {
    let mut lease = live();
    let (at, _) = next_sent(&mut lease, ms(10));
    lease.leave();
    let expected =
        |seq, epoch| Outgoing::Unregister { claim: Claim { incarnation: 7, seq }, epoch };
    let (first, sent) = refuse(&mut lease, at, Refusal::Unknown);
    assert_eq!(sent, expected(2, Some(17)));
    let (at, sent) = refuse(&mut lease, first, Refusal::Gone);
    assert_eq!((sent, at > first), (expected(3, Some(17)), true), "after a pause");
    let (at, sent) = exchange(&mut lease, at, Reply::Unregistered);
    assert_eq!(sent, expected(4, None), "whichever epoch is ours");
    assert_eq!(lease.step(at), Step::Stopped(StopCause::Asked { unregistered: true }));
}

#[test]
fn a_restored_cluster_may_have_the_registration_so_it_is_told_of_the_stop() {
    let mut lease = live();
    let (at, _) = refuse(&mut lease, ms(10), Refusal::OtherHistory);
    lease.leave();
    let (at, _) = refuse(&mut lease, at, Refusal::OtherHistory);
    std::assert_matches!(next_sent(&mut lease, at).1, Outgoing::Unregister { epoch: None, .. });
}

#[test]
fn who_was_never_registered_takes_nobody_away_when_it_leaves() {
    let gone = Step::Stopped(StopCause::Asked { unregistered: true });
    let mut unsent = lease();
    unsent.leave();
    assert_eq!(unsent.step(Duration::ZERO), gone, "it has not asked yet");

    // Its registration is refused, because another live process holds the identity.
    let refused = || Reply::Refused(Refusal::NotDone(None));
    let mut lease = lease();
    let (at, _) = exchange(&mut lease, Duration::ZERO, refused());
    lease.leave();
    assert_eq!(lease.step(at), gone);

    // It leaves while its registration is in flight, and waits for the reply first.
    let claim = Claim { incarnation: 7, seq: 2 };
    let unregisters = Step::Send(Outgoing::Unregister { claim, epoch: Some(17) });
    for (reply, next) in [(refused(), gone), (registered(17), unregisters)] {
        let mut lease = self::lease();
        let (at, _) = next_sent(&mut lease, Duration::ZERO);
        lease.leave();
        lease.replied(at, reply);
        assert_eq!(lease.step(at), next);
    }

    // The outcome of its registration is unknown, so it has no epoch to name.
    for refusal in [Refusal::Unknown, Refusal::Stale(Some(Claim { incarnation: 7, seq: 1 }))] {
        let mut lease = self::lease();
        let (at, _) = refuse(&mut lease, Duration::ZERO, refusal);
        lease.leave();
        let (_, sent) = next_sent(&mut lease, at);
        std::assert_matches!(sent, Outgoing::Unregister { epoch: None, .. });
    }
}

#[test]
fn errors_are_read_as_what_they_mean_for_a_lease() {
    let problem = |status, reason: Option<&str>| {
        let problem = crate::types::Problem {
            status,
            reason: reason.map(str::to_owned),
            highest_incarnation: Some(7),
            highest_seq: Some(9),
            ..Default::default()
        };
        Cause::Refused { problem: Box::new(problem), retry_after: None, replica: "r".into() }
    };
    let failed = |status, reason| Refusal::from(&CallError::Failed(problem(status, reason)));
    let unknown = |status, reason| Refusal::from(&CallError::Unknown(problem(status, reason)));
    assert_eq!(failed(410, None), Refusal::Gone);
    assert_eq!(failed(409, Some("moved")), Refusal::Gone);
    let highest = Some(Claim { incarnation: 7, seq: 9 });
    assert_eq!(failed(409, Some("superseded")), Refusal::Superseded(highest));
    assert_eq!(unknown(409, Some("superseded")), Refusal::Superseded(highest));
    assert_eq!(failed(409, Some("stale")), Refusal::Stale(highest));
    assert_eq!(failed(409, Some("other-history")), Refusal::OtherHistory);
    assert_eq!(failed(409, Some("live-elsewhere")), Refusal::NotDone(None));
    for status in [400, 403, 413, 429, 503] {
        assert_eq!(failed(status, None), Refusal::NotDone(None), "{status}");
    }
    assert_eq!(unknown(504, None), Refusal::Unknown);
}
