//! The checker notices each kind of fault, and reports no false ones.

use super::model::{Fault, Model, Place, Table, View};
use super::share::{Event, Queues, Wish, Wrong};

const FOUR: Queues = Queues { read: 4, write: 4, perm: 6 };
const EIGHT: Queues = Queues { read: 8, write: 8, perm: 6 };

fn place() -> Place {
    ("orders".to_owned(), "broker-a".to_owned())
}

/// The topic has these queues, for all replicas and on the broker, and these messages.
fn view(queues: Option<Queues>, messages: &[u64]) -> View {
    let table: Table = queues.into_iter().map(|queues| (place(), queues)).collect();
    let routes = [1, 2, 3].map(|replica| (replica, table.clone())).into();
    let messages = messages.iter().map(|number| (*number, 0)).collect();
    View { routes, brokers: table, messages: [(place(), messages)].into() }
}

/// A topic of four queues with two acknowledged messages, 0 and 1.
fn model() -> Model {
    let mut model = Model::default();
    create(&mut model);
    (0..2).for_each(|_| send(&mut model));
    model
}

fn message(model: &mut Model, is_kept: bool) -> u64 {
    let number = model.number();
    model.share(&place()).sent(number, 0, is_kept);
    number
}

fn send(model: &mut Model) {
    let number = message(model, true);
    model.happened(&place(), &[Event::Sent(number)]).unwrap();
}

fn delete(model: &mut Model) {
    model.happened(&place(), &[Event::Deleted]).unwrap();
}

fn create(model: &mut Model) {
    model.happened(&place(), &[Event::Put(FOUR.into())]).unwrap();
}

fn broken(wrong: Wrong) -> Vec<Fault> {
    vec![Fault::Broken { place: place(), wrong }]
}

#[test]
fn what_callers_were_told_is_no_fault() {
    let mut model = model();
    let both = view(Some(FOUR), &[0, 1]);
    assert_eq!(model.judge(&both), []);
    model.accept(&both);
    assert_eq!(model.judge(&both), []);
    delete(&mut model);
    assert_eq!(model.judge(&view(None, &[])), []);
    assert_eq!(Model::default().judge(&View::default()), []);
}

#[test]
fn a_replica_that_answers_something_else_is_noticed() {
    let model = model();
    for other in [None, Some(EIGHT)] {
        let mut seen = view(Some(FOUR), &[0, 1]);
        seen.routes.insert(2, view(other, &[]).brokers);
        let differ = Fault::Differ { place: place(), replica: 2, route: other, broker: Some(FOUR) };
        assert_eq!(model.judge(&seen), [differ]);
    }
}

#[test]
fn a_topic_that_only_the_broker_has_is_noticed() {
    let mut seen = view(Some(FOUR), &[]);
    seen.routes.values_mut().for_each(Table::clear);
    let faults = Model::default().judge(&seen);
    assert_eq!(faults.len(), 4, "by each replica, and by what callers were told: {faults:?}");
}

#[test]
fn what_differs_from_what_callers_were_told_is_noticed() {
    let mut deleted = model();
    delete(&mut deleted);
    for (model, queues, messages, wrong) in [
        (deleted, Some(FOUR), &[0, 1][..], Wrong::Returned(FOUR)),
        (model(), None, &[], Wrong::Vanished(FOUR)),
        (model(), Some(EIGHT), &[0, 1], Wrong::Queues { seen: EIGHT, told: FOUR }),
        (model(), Some(FOUR), &[0], Wrong::Lost(1)),
        (model(), Some(FOUR), &[0, 1, 1], Wrong::Twice(1)),
        (model(), Some(FOUR), &[0, 1, 7], Wrong::Stray(7, 0)),
    ] {
        assert_eq!(model.judge(&view(queues, messages)), broken(wrong));
    }
}

#[test]
fn a_message_of_a_deleted_topic_may_not_be_read_in_the_next_one_of_that_name() {
    let mut model = model();
    delete(&mut model);
    create(&mut model);
    send(&mut model);
    assert_eq!(model.judge(&view(Some(FOUR), &[2])), []);
    assert_eq!(model.judge(&view(Some(FOUR), &[1, 2])), broken(Wrong::FromEarlierLife(1)));
    model.accept(&view(Some(FOUR), &[2]));
    assert_eq!(model.judge(&view(Some(FOUR), &[1, 2])), broken(Wrong::FromEarlierLife(1)));
}

#[test]
fn an_acknowledgement_of_a_topic_that_does_not_exist_is_noticed() {
    let mut model = model();
    delete(&mut model);
    let number = model.number();
    let fault = Fault::Broken { place: place(), wrong: Wrong::IntoNothing(number) };
    assert_eq!(model.happened(&place(), &[Event::Sent(number)]), Err(fault));
}

#[test]
fn a_message_that_nobody_may_read_is_not_lost_but_kept() {
    let mut model = model();
    for hidden in [Queues { perm: 2, ..FOUR }, Queues { read: 0, ..FOUR }] {
        model.happened(&place(), &[Event::Put(hidden.into())]).unwrap();
        assert_eq!(model.judge(&view(Some(hidden), &[])), []);
        model.accept(&view(Some(hidden), &[]));
    }
    create(&mut model);
    assert_eq!(model.judge(&view(Some(FOUR), &[0])), broken(Wrong::Lost(1)));
}

#[test]
fn an_unknown_deletion_happens_wholly_or_not_at_all_until_a_quiet_moment_decides_it() {
    let mut model = model();
    model.may_happen(&place(), Event::Deleted);
    assert_eq!(model.share(&place()).possible(), [None, Some(FOUR)].into());
    assert_eq!(model.judge(&view(None, &[])), []);
    assert_eq!(model.judge(&view(Some(FOUR), &[0, 1])), []);
    assert_eq!(model.judge(&view(Some(FOUR), &[1])), broken(Wrong::Lost(0)));
    model.accept(&view(Some(FOUR), &[0, 1]));
    assert_eq!(model.share(&place()).possible(), [Some(FOUR)].into());
    assert_eq!(model.judge(&view(None, &[])), broken(Wrong::Vanished(FOUR)));
}

#[test]
fn an_unknown_change_may_come_later_than_what_was_asked_for_after_it() {
    let mut model = model();
    model.may_happen(&place(), Event::Put(EIGHT.into()));
    delete(&mut model);
    // The late change has created the topic again, without the messages of the deleted one.
    assert_eq!(model.judge(&view(Some(EIGHT), &[])), []);
    assert_eq!(model.judge(&view(Some(EIGHT), &[0])), broken(Wrong::FromEarlierLife(0)));
    assert_eq!(model.judge(&view(Some(FOUR), &[])).len(), 1);
    model.accept(&view(None, &[]));
    assert_eq!(model.judge(&view(Some(EIGHT), &[])), broken(Wrong::Returned(EIGHT)));
}

#[test]
fn of_two_calls_at_once_either_may_come_first() {
    let mut model = model();
    let number = message(&mut model, true);
    model.happened(&place(), &[Event::Deleted, Event::Sent(number)]).unwrap();
    assert_eq!(model.share(&place()).possible(), [None].into(), "it was sent before, or refused");
    model.happened(&place(), &[Event::Deleted, Event::Put(FOUR.into())]).unwrap();
    assert_eq!(model.share(&place()).possible(), [None, Some(FOUR)].into());
    for seen in [view(None, &[]), view(Some(FOUR), &[])] {
        assert_eq!(model.judge(&seen), []);
    }
    assert_eq!(model.judge(&view(Some(FOUR), &[number])), broken(Wrong::FromEarlierLife(number)));
}

#[test]
fn a_message_of_unknown_outcome_is_there_or_not_and_then_stays_so() {
    for (first, then) in [(&[0, 1][..], &[0, 1, 2][..]), (&[0, 1, 2], &[0, 1])] {
        let mut model = model();
        message(&mut model, false);
        assert_eq!(model.judge(&view(Some(FOUR), first)), []);
        model.accept(&view(Some(FOUR), first));
        assert_eq!(model.judge(&view(Some(FOUR), first)), []);
        assert_eq!(model.judge(&view(Some(FOUR), then)).len(), 1);
    }
}

#[test]
fn a_message_of_unknown_outcome_may_come_late_into_the_next_topic_of_that_name() {
    let mut model = model();
    let number = message(&mut model, false);
    delete(&mut model);
    create(&mut model);
    let seen = view(Some(FOUR), &[number]);
    assert_eq!(model.judge(&seen), []);
    model.accept(&seen);
    assert_eq!(model.judge(&seen), []);
    assert_eq!(model.judge(&view(Some(FOUR), &[])), broken(Wrong::Lost(number)));
    assert_eq!(model.judge(&view(Some(FOUR), &[1, number])), broken(Wrong::FromEarlierLife(1)));
}

#[test]
fn a_message_may_make_its_topic() {
    let mut model = model();
    delete(&mut model);
    let number = message(&mut model, true);
    model.happened(&place(), &[Event::SentOrMade(number, EIGHT)]).unwrap();
    assert_eq!(model.judge(&view(Some(EIGHT), &[number])), []);
    assert_eq!(model.judge(&view(None, &[])), broken(Wrong::Vanished(EIGHT)));
}

#[test]
fn what_is_not_named_stays_and_new_queues_can_be_read() {
    let mut model = model();
    let none = Wish::default();
    for (wish, queues) in [
        (Wish { perm: Some(4), ..none }, Queues { read: 4, write: 4, perm: 4 }),
        (Wish { write: Some(6), ..none }, Queues { read: 6, write: 6, perm: 4 }),
        (Wish { write: Some(2), ..none }, Queues { read: 6, write: 2, perm: 4 }),
        (Wish { read: Some(1), ..none }, Queues { read: 1, write: 2, perm: 4 }),
    ] {
        model.happened(&place(), &[Event::Put(wish)]).unwrap();
        assert_eq!(model.share(&place()).possible(), [Some(queues)].into());
    }
}

#[test]
fn a_change_that_comes_late_brings_the_queues_that_it_has_kept() {
    let (mut model, perm_only) = (model(), Event::Put(Wish { perm: Some(6), ..Wish::default() }));
    model.happened(&place(), &[perm_only]).unwrap();
    assert_eq!(model.as_told_later(&place(), perm_only), [Event::Put(FOUR.into())]);
    assert_eq!(model.as_told_later(&place(), Event::Deleted), [Event::Deleted]);
}
