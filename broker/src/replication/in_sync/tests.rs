//! The in-sync set beside a model of the name cluster, whose requests and answers come late or never.

use proptest::prelude::*;

use super::*;

const LAG_MAX: Duration = Duration::from_secs(3);

fn rules(min: usize) -> Rules {
    Rules { is_sync: true, min, lag_max: LAG_MAX }
}

#[derive(Debug, Clone)]
enum Step {
    Append,
    Connect(u64),
    Disconnect(u64),
    /// A slave copies this many bytes, and reports.
    Copy(u64, u64),
    Pass(Duration),
    Ask,
    /// The request under way is applied, and answered.
    Answer,
    /// The request under way is certainly not applied.
    Refuse,
    /// The request under way gets no answer, and may arrive at any later time.
    TimeOut,
    Arrive(usize),
    /// A heartbeat brings the set.
    Hear,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let slave = || 2..4_u64;
    let step = prop_oneof![
        3 => Just(Step::Append),
        2 => slave().prop_map(Step::Connect),
        1 => slave().prop_map(Step::Disconnect),
        6 => (slave(), 0..4_u64).prop_map(|(id, bytes)| Step::Copy(id, bytes)),
        1 => (0..4000_u64).prop_map(|ms| Step::Pass(Duration::from_millis(ms))),
        4 => Just(Step::Ask),
        2 => Just(Step::Answer),
        1 => Just(Step::Refuse),
        2 => Just(Step::TimeOut),
        1 => (0..4_usize).prop_map(Step::Arrive),
        1 => Just(Step::Hear),
    ];
    prop::collection::vec(step, 1..200)
}

type Set = (i32, BTreeSet<u64>);

fn apply(set: &mut Set, request: &Set) -> bool {
    let is_current = set.0 == request.0;
    if is_current {
        *set = (set.0 + 1, request.1.clone());
    }
    is_current
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn whoever_may_be_elected_has_all_that_is_confirmed(steps in steps(), min in 1..3_usize) {
        let mut master = InSync::new(1, 1, rules(min));
        let (mut set, mut under_way, mut late): (Set, Option<Set>, Vec<Set>) = ((1, [1].into()), None, Vec::new());
        let (mut end, mut now, mut has, mut confirmed) = (1, Duration::ZERO, [0; 4], 0);
        let mut is_applied = false;
        for step in steps {
            match step {
                Step::Append => end += 1,
                Step::Connect(id) => master.connected(id, id, false, end, now),
                Step::Disconnect(id) => master.disconnected(id, id),
                Step::Copy(id, bytes) => {
                    let copied = end.min(has[id as usize] + bytes);
                    if master.reported(id, id, copied) {
                        has[id as usize] = copied;
                    }
                }
                Step::Pass(time) => now += time,
                Step::Ask if under_way.is_none() => {
                    if let Some(NextRequest::Set(epoch, members)) = master.next_request(now) {
                        prop_assert!(members.len() >= min.min(master.size()), "{:?}", members);
                        (under_way, is_applied) = (Some((epoch, members)), false);
                    }
                }
                Step::Ask => {}
                Step::Answer => match under_way.take() {
                    Some(request) if is_applied || apply(&mut set, &request) => master.learned(set.0, &set.1),
                    Some(_) => master.not_agreed("no quorum", false, now),
                    None => {}
                },
                Step::Refuse | Step::TimeOut => {
                    let is_lost = is_applied || matches!(step, Step::TimeOut);
                    if let Some(request) = under_way.take() {
                        late.extend(is_lost.then_some(request));
                        master.not_agreed("no quorum", is_lost, now);
                    }
                }
                Step::Arrive(which) => {
                    if let Some(request) = late.get(which) {
                        apply(&mut set, request);
                    } else if let Some(request) = &under_way {
                        is_applied |= apply(&mut set, request);
                    }
                }
                Step::Hear => master.learned(set.0, &set.1),
            }
            let offset = master.confirm_offset(end, now).unwrap_or(end);
            prop_assert!(offset >= confirmed, "the confirm offset has fallen");
            confirmed = offset;
            for id in set.1.iter().filter(|id| **id != 1) {
                prop_assert!(has[*id as usize] >= confirmed, "{} lacks what is confirmed: {:?}", id, master);
            }
        }
    }
}

/// Members 1 and 2 are in sync, and have ten bytes.
fn pair(rules: Rules) -> InSync {
    let mut master = InSync::new(1, 1, rules);
    master.connected(2, 7, false, 10, Duration::ZERO);
    master.reported(2, 7, 10);
    master.confirm_offset(10, Duration::ZERO);
    assert_eq!(master.next_request(Duration::ZERO), Some(NextRequest::Set(1, [1, 2].into())));
    master.learned(2, &[1, 2].into());
    master
}

#[test]
fn a_slave_that_lags_counts_until_the_name_cluster_has_agreed() {
    let (mut master, late) = (pair(rules(1)), LAG_MAX * 2);
    assert_eq!(master.confirm_offset(20, Duration::ZERO), Some(10));
    assert_eq!(master.next_request(LAG_MAX), None);
    assert_eq!(master.next_request(late), Some(NextRequest::Set(2, [1].into())));
    assert_eq!((master.confirm_offset(20, late), master.refusal(late)), (Some(10), None));
    master.not_agreed("no quorum", true, late);
    assert_eq!(master.confirm_offset(20, late), Some(10));
    assert!(master.refusal(late).unwrap().contains("member 2 of this group does not keep up"));
    master.learned(3, &[1].into());
    assert_eq!((master.confirm_offset(20, late), master.refusal(late)), (None, None));
}

#[test]
fn a_failed_request_is_forgotten_when_the_slave_has_caught_up() {
    let (mut master, now) = (pair(rules(1)), Duration::ZERO);
    master.disconnected(2, 7);
    master.next_request(now);
    master.not_agreed("no quorum", false, now);
    master.connected(2, 8, false, 10, now);
    assert_eq!(master.next_request(now), None);
    master.disconnected(2, 8);
    assert_eq!(master.refusal(now), None, "sends wait for the next request");
}

#[test]
fn sends_wait_for_a_new_slave_only_when_it_is_near_the_end_and_was_not_just_refused() {
    let (mut master, now) = (InSync::new(1, 1, rules(1)), LAG_MAX / 2);
    master.connected(2, 7, false, 10, Duration::ZERO);
    master.reported(2, 7, 10);
    assert_eq!(master.confirm_offset(20, now), None, "it took long to copy, and is behind again");
    master.reported(2, 7, 20);
    assert_eq!(master.confirm_offset(30, now), Some(30));
    assert_eq!(master.next_request(now), None, "it lacks what was confirmed without it");
    master.reported(2, 7, 30);
    assert_eq!(master.next_request(now), Some(NextRequest::Set(1, [1, 2].into())));
    master.not_agreed("it is not alive", false, now);
    assert_eq!(master.confirm_offset(30, now), None);
    assert_eq!(master.confirm_offset(30, now + PAUSE_AFTER_REFUSAL), Some(30));
}

#[test]
fn the_set_is_never_made_smaller_than_the_minimum() {
    let mut master = pair(rules(2));
    assert_eq!(master.refusal(Duration::ZERO), None);
    assert!(!master.reported(2, 6, 20), "the slave may have cut its log since");
    master.disconnected(2, 6);
    assert_eq!(master.refusal(Duration::ZERO), None, "that was an earlier connection");
    master.disconnected(2, 7);
    assert_eq!(master.next_request(Duration::ZERO), None);
    assert!(master.refusal(Duration::ZERO).unwrap().contains("1 of the 2"));
}

#[test]
fn a_lost_request_for_a_slave_that_is_gone_needs_an_election() {
    let (mut master, now) = (InSync::new(1, 1, rules(1)), Duration::ZERO);
    for (id, is_learner) in [(2, false), (3, true)] {
        master.connected(id, id, is_learner, 10, now);
        master.reported(id, id, 10);
    }
    master.confirm_offset(10, now);
    assert_eq!(
        master.next_request(now),
        Some(NextRequest::Set(1, [1, 2].into())),
        "a learner stays outside"
    );
    master.not_agreed("no quorum", true, now);
    master.disconnected(2, 2);
    assert_eq!(master.confirm_offset(20, now), Some(10));
    assert_eq!(master.next_request(now), Some(NextRequest::Election));
    master.rules.is_sync = false;
    assert_eq!(master.next_request(now), None);
}

#[test]
fn an_asynchronous_master_waits_for_nobody_and_still_keeps_the_set() {
    let mut master = pair(Rules { is_sync: false, ..rules(1) });
    assert_eq!(master.confirm_offset(20, Duration::ZERO), None);
    assert_eq!(master.next_request(LAG_MAX * 2), Some(NextRequest::Set(2, [1].into())));
}
