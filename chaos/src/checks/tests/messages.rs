use std::collections::BTreeMap;

use super::story::NOTHING;
use crate::checks::messages::{copies, handled, kept, once, progress, seen, skips};
use crate::history::Place;
use crate::messages::events::{Entry, Event, Logs, Record};

fn at(offset: i64) -> Place {
    Place::new("a", 0, offset)
}

fn acknowledged(id: &str, offset: i64) -> Event {
    Event::Acknowledged { id: id.into(), place: at(offset) }
}

fn handled_by(group: &str, id: &str, offset: i64) -> Event {
    Event::Handled { group: group.into(), id: id.into(), place: at(offset) }
}

fn stands(offset: i64) -> Event {
    Event::Progress { group: "g".into(), place: at(offset) }
}

fn committed(offset: i64) -> Event {
    Event::Committed { group: "g".into(), place: at(offset) }
}

fn history(events: impl IntoIterator<Item = Event>) -> Vec<Entry> {
    (0..).zip(events).map(|(at_ms, event)| Entry { at_ms, event }).collect()
}

/// Each letter is a message.
fn log(broker: &str, ids: &str) -> Vec<Record> {
    let record = |(offset, id): (i64, char)| Record {
        id: id.to_string(),
        place: Place::new(broker, 0, offset),
        position: offset * 100,
    };
    (0..).zip(ids.chars()).map(record).collect()
}

/// The logs of the members of the broker `a`.
pub(super) fn logs(members: &[&str]) -> Logs {
    let members = (1..).zip(members).map(|(number, ids)| (format!("a-{number}"), log("a", ids)));
    BTreeMap::from([("a".to_owned(), members.collect())])
}

#[test]
fn a_send_ends_as_its_producer_was_told() {
    let sends = history([
        acknowledged("x", 0),
        Event::Unknown { id: "u".into(), why: "no answer".into() },
        Event::Refused { id: "r".into(), why: "busy".into() },
    ]);
    let found = |members: &[&str]| kept(&sends, &logs(members)).violations.len();
    assert_eq!(kept(&sends, &logs(&["x"])).judged, 3);
    assert_eq!((found(&["x", "x"]), found(&["xu", "xu"])), (0, 0));
    assert_eq!(found(&["", ""]), 1, "it is lost");
    assert_eq!(found(&["x", ""]), 1, "one member lacks it");
    assert_eq!(found(&["u", "u"]), 1, "another one has taken its place");
    assert_eq!(found(&["ux", "ux"]), 1, "it has moved");
    assert_eq!(found(&["xr", "xr"]), 1, "a refused one is stored");
    assert_eq!(found(&["xz", "xz"]), 1, "nobody has sent it");
    assert_eq!(kept(&sends, &Logs::new()).violations.len(), 1, "its broker has no log");
    for (in_a, in_b, violations) in [("x", "x", 0), ("", "x", 1), ("x", "r", 1)] {
        let mut two = logs(&[in_a]);
        two.insert("b".into(), [("b-1".to_owned(), log("b", in_b))].into());
        assert_eq!(kept(&sends, &two).violations.len(), violations, "{in_a:?}, and {in_b:?} at b");
    }
}

#[test]
fn a_message_that_is_stored_twice_is_caught() {
    assert_eq!(once(&logs(&["xy", "xy"])).violations, NOTHING, "copies are no duplicates");
    assert_eq!(once(&logs(&["xyx"])).violations.len(), 1);
    let mut two = logs(&["xy"]);
    two.insert("b".into(), BTreeMap::from([("b-1".to_owned(), log("b", "x"))]));
    assert_eq!(once(&two).violations.len(), 1, "it is at another broker too");
}

#[test]
fn what_a_consumer_saw_must_stay() {
    let saw = history([handled_by("g", "y", 1)]);
    let found = |members: &[&str]| seen(&saw, &logs(members)).violations.len();
    assert_eq!(found(&["xy", "xyz"]), 0);
    assert_eq!(found(&["x", "x"]), 1, "it was truncated");
    assert_eq!(found(&["xz", "xz"]), 1, "it was overwritten");
}

#[test]
fn logs_that_differ_are_caught() {
    let found = |members: &[&str]| copies(&logs(members)).violations.len();
    assert_eq!(found(&["xy", "xy", "xy"]), 0);
    for members in [["xy", "xy", "x"], ["x", "xy", "xy"], ["xy", "xy", "xz"], ["yx", "xy", "xy"]] {
        assert_eq!(found(&members), 1, "{members:?}");
    }
    let mut shifted = logs(&["xy", "xy"]);
    shifted.get_mut("a").and_then(|members| members.get_mut("a-2")).expect("there")[1].position +=
        1;
    assert_eq!(copies(&shifted).violations.len(), 1);
    assert_eq!(copies(&logs(&["xy"])).judged, 0, "one log proves nothing");
}

#[test]
fn a_message_that_the_group_never_handled_is_caught() {
    let found = |more: Vec<Event>| {
        let all = history([acknowledged("x", 0)].into_iter().chain(more));
        handled(&all, "g").violations.len()
    };
    assert_eq!(found(vec![handled_by("g", "x", 0), handled_by("g", "x", 0)]), 0);
    assert_eq!(found(vec![]), 1);
    assert_eq!(found(vec![handled_by("g", "y", 0)]), 1);
    assert_eq!(found(vec![handled_by("other", "x", 0)]), 1);
}

#[test]
fn progress_that_passes_an_unhandled_message_is_caught() {
    let done = |offset| handled_by("g", "x", offset);
    let found = |events: Vec<Event>| skips(&history(events)).violations.len();
    assert_eq!(found(vec![done(1), stands(0), done(0), done(0), stands(2), stands(1)]), 0);
    assert_eq!(found(vec![stands(1)]), 1);
    assert_eq!(found(vec![done(0), done(2), stands(3)]), 1, "it has passed a gap");
    assert_eq!(found(vec![done(0), done(0), committed(2)]), 1, "a repetition fills no gap");
    assert_eq!(found(vec![stands(1), done(0)]), 1, "it was handled too late");
    assert_eq!(found(vec![handled_by("other", "x", 0), stands(1)]), 1);
    let elsewhere = Event::Progress { group: "g".into(), place: Place::new("a", 1, 1) };
    assert_eq!(found(vec![done(0), elsewhere]), 1, "it was handled in another queue");
}

#[test]
fn lost_progress_is_caught() {
    let unanswered = |offset| Event::CommitUnknown { group: "g".into(), place: at(offset) };
    let found = |events: Vec<Event>| progress(&history(events)).violations.len();
    assert_eq!(found(vec![committed(5), stands(5), unanswered(9), stands(5), stands(9)]), 0);
    assert_eq!(found(vec![unanswered(3), committed(5), stands(3)]), 0, "it has arrived late");
    assert_eq!(found(vec![committed(5), stands(0)]), 1);
    assert_eq!(found(vec![committed(3), committed(5), stands(3)]), 1);
    assert_eq!(found(vec![committed(5), unanswered(9), stands(4)]), 1);
    assert_eq!(progress(&history([stands(5)])).judged, 0, "nothing was acknowledged");
}
