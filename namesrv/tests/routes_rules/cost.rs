//! How much one step of a command does, and what it copies.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use signpost_namesrv::routes::command::*;
use signpost_namesrv::routes::{Pace, RouteTables, TopicRow, hashes};

use crate::build::*;

/// The number of rows in a step. It is lower than usual, because the bound holds for any number.
const STEP: usize = 64;

/// The topics or brokers of the commands that must be applied in steps.
const MANY: usize = 10 * STEP;

/// The hashes in one step: up to five for each row, including the rows of the command that goes past its end.
const HASHES_MAX: usize = 5 * (STEP + 8);

#[test]
fn no_step_of_a_long_command_touches_more_rows_than_its_bound() {
    let mut tables = RouteTables::new();
    let topics = || (0..MANY).map(|number| format!("topic-{number}"));
    let whole = |name: &str, seq: u64, write_queues: u32| {
        let queues = QueueConfig { write_queues, ..queues(8) };
        let topics = topics().map(|topic| (topic, &queues)).collect();
        RouteCommand::Register(Register { topics, ..with_claim(&broker(name, 0, &[]), 1, seq) })
    };
    let named = |number: usize| format!("broker-{number:05}");
    let topics = topics().map(|topic| (topic, None)).collect();
    let patch =
        Patch { key: key("a", 0), claim: claim(1, 9), epoch: 1, data_version: None, topics };
    let mut commands = vec![
        ("a registration of new topics", whole("a", 1, 8)),
        ("a registration of known topics", whole("b", 1, 8)),
        ("a change of all topics", whole("b", 2, 9)),
        ("a closed broker", set_writable("a", false)),
        ("an opened broker", set_writable("a", true)),
        ("a patch that deletes all topics", RouteCommand::Patch(patch)),
        ("the end of all topics", unregistration(key("b", 0))),
    ];
    let small = |number| RouteCommand::Register(broker(&named(number), 0, &[]));
    commands.extend((0..MANY).map(|number| ("one of many brokers", small(number))));
    let brokers = (0..MANY).map(|number| (named(number), queues(8))).collect();
    let put = RouteCommand::PutTopic { topic: "topic-0".into(), brokers };
    commands.extend([("a topic on many brokers", put), ("its deletion", delete_topic("topic-0"))]);
    // All commands share one pace, because many small commands take as long as a large one.
    let mut pace = Pace::new(STEP);
    let mut since_pause = 0;
    for (index, (what, command)) in (1..).zip(commands) {
        let mut at_once = tables.clone();
        let expected = at_once.apply(index, command.clone());
        let mut steps = Box::pin(tables.apply_in_steps(index, command, &mut pace));
        let outcome = loop {
            let before = hashes();
            let polled = steps.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            since_pause += hashes() - before;
            assert!(since_pause <= HASHES_MAX, "{what}: {since_pause} hashes in one step");
            match polled {
                Poll::Ready(outcome) => break outcome,
                Poll::Pending => since_pause = 0,
            }
        };
        drop(steps);
        assert_eq!((outcome, tables.digest()), (expected, at_once.digest()), "{what}");
    }
    tables.check().expect("tables that agree with each other");
}

#[test]
fn only_the_first_change_after_a_publication_copies_the_list_of_a_topics_brokers() {
    let mut log = Log::default();
    for name in ["a", "b", "c", "d", "e", "f"] {
        log.begin(&broker(name, 0, &["shared"]));
    }
    let place = |log: &Log| Arc::as_ptr(log.tables.topic("shared").expect("it is there"));
    let published = log.tables.clone();
    let before = place(&log);
    log.apply(set_writable("a", false));
    let copied: *const TopicRow = place(&log);
    assert_ne!(before, copied, "what readers see has changed");
    for (what, command) in [
        ("an unregistration", unregistration(key("b", 0))),
        ("an expiry", expiry(key("c", 0), 3)),
        ("a wiped permission", set_writable("d", false)),
        ("a topic changed by hand", put_topic("shared", "d")),
        ("a registration", RouteCommand::Register(broker("g", 0, &["shared"]))),
        ("an order configuration", put_kv("ORDER_TOPIC_CONFIG", "shared", "d:4")),
    ] {
        let digest = log.tables.digest();
        log.apply(command);
        assert_ne!(log.tables.digest(), digest, "{what} changed nothing");
        assert_eq!(place(&log), copied, "{what} copied the list once more");
    }
    assert_eq!(log.route("shared").queue_datas.len(), 5);
    assert_eq!(published.topic("shared").expect("as it was").queues.len(), 6);
}
