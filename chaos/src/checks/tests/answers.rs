use signpost_namesrv::routes::command::{QueueConfig, RouteCommand};

use super::story::{put, put_if, read, register, saw, truth, wrote};
use crate::checks::answers::check;
use crate::history::{Operation, ReadTarget};

/// How many violations the check finds in this answer, against a short log.
fn wrong(operation: Operation) -> usize {
    let truth = truth(&[(2, put("k", "a")), (3, register("b", 1)), (5, put("k", "c"))]);
    check(&truth, &[operation]).len()
}

#[test]
fn answers_from_the_replay_are_fine() {
    assert_eq!(wrong(wrote(put("k", "a"), 2, 0, 1)), 0);
    assert_eq!(wrong(wrote(register("b", 1), 3, 0, 1)), 0);
    for (held, at) in [(None, 1), (Some(("a", 2)), 2), (Some(("a", 2)), 4), (Some(("c", 5)), 9)] {
        assert_eq!(wrong(read(held, at, 0, 1)), 0, "at index {at}");
    }
}

#[test]
fn an_acknowledged_write_that_is_not_in_the_log_is_caught() {
    assert_eq!(wrong(wrote(put("k", "lost"), 4, 0, 1)), 1);
    assert_eq!(wrong(wrote(put("k", "a"), 5, 0, 1)), 1, "at another index");
    assert_eq!(wrong(wrote(register("b", 9), 4, 0, 1)), 1);
    assert_eq!(wrong(wrote(register("b", 1), 4, 0, 1)), 1, "with another epoch");
    let RouteCommand::Register(mut more) = register("b", 1) else { unreachable!() };
    let one = QueueConfig { read_queues: 1, write_queues: 1, perm: 6, sys_flag: 0, order: false };
    more.topics = [("lost".to_owned(), one)].into_iter().collect();
    assert_eq!(wrong(wrote(RouteCommand::Register(more), 3, 0, 1)), 1, "a topic is missing");
}

#[test]
fn an_acknowledged_write_that_apply_refused_is_caught() {
    let RouteCommand::Register(mut stale) = register("b", 1) else { unreachable!() };
    stale.address = "elsewhere:1".into();
    for refused in [RouteCommand::Register(stale), put_if("a", 9)] {
        let truth = truth(&[(2, register("b", 1)), (3, refused.clone())]);
        assert_eq!(check(&truth, &[wrote(refused, 3, 0, 1)]).len(), 1);
    }
}

#[test]
fn a_read_of_something_else_is_caught() {
    assert_eq!(wrong(read(Some(("a", 2)), 5, 0, 1)), 1, "an old value at a new index");
    assert_eq!(wrong(read(Some(("c", 5)), 4, 0, 1)), 1, "a new value at an old index");
    assert_eq!(wrong(read(Some(("a", 3)), 3, 0, 1)), 1, "another modified");
    assert_eq!(wrong(read(None, 3, 0, 1)), 1, "missing");
    assert_eq!(wrong(read(Some(("a", 2)), 1, 0, 1)), 1, "not there yet");
}

#[test]
fn lists_and_routes_are_compared_too() {
    let answered = |what, body: &str| wrong(saw(what, Some(body.to_owned()), 5, 0, 1));
    let live = r#"{"brokers":[{"name":"b","epoch":3,"incarnation":1,"seq":1}]}"#;
    assert_eq!(answered(ReadTarget::Brokers, live), 0);
    assert_eq!(answered(ReadTarget::Brokers, r#"{"brokers":[]}"#), 1);
    let topics = || ReadTarget::Routes(vec!["t".into()]);
    assert_eq!(answered(topics(), r#"{"routes":{"t":null}}"#), 0);
    assert_eq!(answered(topics(), r#"{"routes":{"t":{}}}"#), 1);
    assert_eq!(answered(ReadTarget::Route("t".into()), "{}"), 1);
}
