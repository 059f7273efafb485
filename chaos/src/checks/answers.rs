//! Claims 1 and 2: every answer equals the replay of the log up to its index. A write's index is
//! that of its own entry; a read's body is, byte for byte for routes, what the tables say there.

use serde_json::{Value, json};
use signpost_namesrv::routes::command::{RouteCommand, RouteOutcome};
use signpost_namesrv::routes::{Admission, RouteTables};

use super::agreement::Truth;
use crate::history::{Answer, Operation, ReadTarget};

/// Checks every answer against the tables at its index.
pub(super) fn check(truth: &Truth, operations: &[Operation]) -> Vec<String> {
    let answered = operations.iter().filter_map(|one| Some((one.index()?, (one, one.answer()?))));
    let mut violations = Vec::new();
    truth.at_each(answered, |tables, (operation, answer)| {
        let judged = match (operation.write(), operation.read()) {
            (Some(command), _) => write(truth, tables, command, answer),
            (_, Some(read)) => self::read(tables, &read.what, answer),
            (None, None) => Ok(()),
        };
        violations.extend(judged.err().map(|why| format!("{why}:\n    {}", operation.line())));
    });
    violations
}

fn write(
    truth: &Truth,
    tables: &RouteTables,
    command: &RouteCommand,
    answer: &Answer,
) -> Result<(), String> {
    // The log has only what a registration changes, and nothing of a retry. But the tables must have all of it.
    if let RouteCommand::Register(register) = command {
        return match tables.admit(register) {
            Ok(Admission::Unchanged { epoch }) if answer.epoch == Some(epoch) => Ok(()),
            _ => Err(format!("the tables have {:?}", tables.registration(&register.key))),
        };
    }
    let entry = truth.entry(answer.index).filter(|entry| entry.command == *command);
    match &entry.ok_or("not in the log at its index")?.outcome {
        RouteOutcome::Refused(why) => Err(format!("acknowledged, but refused with {why:?}")),
        RouteOutcome::Registered { epoch, .. } if answer.epoch != Some(*epoch) => {
            Err(format!("its entry says epoch {epoch}"))
        }
        _ => Ok(()),
    }
}

fn read(tables: &RouteTables, what: &ReadTarget, answer: &Answer) -> Result<(), String> {
    match what {
        ReadTarget::Route(topic) => route(tables, topic, answer),
        ReadTarget::Routes(topics) => {
            let part =
                |topic: &String| format!("{}:{}", text(topic), text(&tables.route(topic, false)));
            let parts: Vec<String> = topics.iter().map(part).collect();
            same(&format!("{{\"routes\":{{{}}}}}", parts.join(",")), answer)
        }
        ReadTarget::Kv(namespace, key) => {
            let Some(row) = tables.kv(namespace, key) else { return absent("key", answer) };
            let expected = json!({ "value": &*row.value, "modified": row.modified });
            let is_told = answer.found && answer.json() == expected;
            if is_told { Ok(()) } else { Err(format!("the tables say {expected}")) }
        }
        ReadTarget::Brokers => brokers(tables, answer),
    }
}

fn route(tables: &RouteTables, topic: &str, answer: &Answer) -> Result<(), String> {
    let Some(route) = tables.route(topic, false) else { return absent("topic", answer) };
    same(&text(&route), answer)?;
    let is_told = answer.modified == Some(route.modified);
    if is_told { Ok(()) } else { Err(format!("the route's last change is {}", route.modified)) }
}

fn absent(what: &str, answer: &Answer) -> Result<(), String> {
    if answer.found { Err(format!("the {what} does not exist at this index")) } else { Ok(()) }
}

fn brokers(tables: &RouteTables, answer: &Answer) -> Result<(), String> {
    let told = serde_json::from_slice::<Value>(&answer.body).map_err(|error| error.to_string())?;
    let fields = |one: &Value| json!([one["name"], one["epoch"], one["incarnation"], one["seq"]]);
    let told: Vec<Value> = told["brokers"].as_array().into_iter().flatten().map(fields).collect();
    let live = tables
        .registrations()
        .map(|live| json!([live.key.name, live.epoch, live.claim.incarnation, live.claim.seq]));
    let live: Vec<Value> = live.collect();
    if told == live { Ok(()) } else { Err(format!("the live brokers are {live:?}")) }
}

fn same(expected: &str, answer: &Answer) -> Result<(), String> {
    let is_told = answer.found && answer.body == expected.as_bytes();
    if is_told { Ok(()) } else { Err(format!("the tables say {expected}")) }
}

fn text<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("made of strings and numbers")
}
