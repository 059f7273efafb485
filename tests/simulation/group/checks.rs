//! What must hold of a group (docs/GROUPS.md): in the tables at each log index, and in the members' logs. The functions
//! are pure.

use signpost_chaos::checks::findings::Judged;
use signpost_chaos::checks::truth::Truth;
use signpost_chaos::verdict::Counters;
use signpost_namesrv::routes::command::RouteCommand;
use signpost_namesrv::routes::group::Group;

use super::{Logs, NAME};

/// Returns the violations, and counts the elections by their causes.
pub(crate) fn check(truth: &Truth, logs: &Logs, counters: &mut Counters) -> Judged {
    let mut wrong = of_messages(logs);
    let entries = truth.entries();
    let changes =
        entries.filter(|(_, entry)| matches!(entry.command, RouteCommand::ChangeGroup { .. }));
    let mut before: Option<Group> = None;
    truth.at_each(changes.map(|(index, _)| (index, index)), |tables, index| {
        let Some(after) = tables.group(NAME) else { return };
        let why = before.as_ref().and_then(|before| of_change(before, after));
        wrong.extend(why.map(|why| format!("at index {index} {why}: {before:?} became {after:?}")));
        if let Some(election) = after.elections.last().filter(|last| last.index == index) {
            counters.add(&format!("elections: {:?}", election.cause), 1);
        }
        before = Some(Group::clone(after));
    });
    Judged { violations: wrong, judged: logs.count() }
}

fn of_change(before: &Group, after: &Group) -> Option<&'static str> {
    let is_election = after.master_epoch > before.master_epoch;
    let is_in_sync = |group: &Group| after.master().is_none_or(|id| group.in_sync.contains(&id));
    if !is_election
        && (after.master(), after.master_epoch) != (before.master(), before.master_epoch)
    {
        Some("an epoch has a second master")
    } else if !is_in_sync(after) {
        Some("the in-sync set lacks the master")
    } else if before.master().is_some() && !is_in_sync(before) {
        Some("a member was elected that was not in sync")
    } else {
        None
    }
}

fn of_messages(logs: &Logs) -> Vec<String> {
    let mut wrong = Vec::new();
    for (number, (epoch, log)) in logs.masters.iter().enumerate() {
        if logs.masters[..number].iter().any(|(other, _)| other == epoch) {
            wrong.push(format!("two processes were the master in epoch {epoch}"));
        }
        let earlier = logs.acknowledged.iter().filter(|(_, acknowledged)| *acknowledged < epoch);
        let mut lost = earlier.filter(|(message, _)| log.get(message.1) != Some(message));
        wrong.extend(lost.next().map(|(message, acknowledged)| {
            format!("the master of epoch {epoch} lacks {message:?}, acknowledged in epoch {acknowledged}")
        }));
    }
    wrong
}
