//! Claims 1 and 2: indices follow real time. What was answered at an index before a linearizable
//! read began is at or below that read's index, and strictly below the index of a write that began
//! later.
//!
//! A local answer counts among the earlier ones, because what a replica has applied is committed. It does not count among
//! the later ones, because it may be as stale as its replica is.

use std::time::Duration;

use signpost_namesrv::routes::command::RouteCommand;
use signpost_raft::machine::Index;

use crate::history::{Call, Operation, Outcome, WITHOUT_HEADERS};

/// Checks the order of indices against real time, and that answers have the headers by which it is judged.
pub(super) fn check(operations: &[Operation]) -> Vec<String> {
    let mislabelled = operations.iter().filter(|one| match &one.outcome {
        Outcome::Answered(answer) => {
            one.is_linearizable_read() && answer.linearizable == Some(false)
        }
        Outcome::Unknown(why) => why == WITHOUT_HEADERS,
        Outcome::Refused(_) => false,
    });
    let wrong = |one: &Operation| {
        format!("Signpost-Index or Signpost-Consistency is missing or wrong:\n    {}", one.line())
    };
    let (moments, mut violations) =
        (Moments::new(operations), Vec::from_iter(mislabelled.map(wrong)));
    for (index, operation) in answered(operations, |one| one.began) {
        if let Some((earlier_index, earlier)) = moments.highest_before(operation.began)
            && !holds(operation, index, earlier_index)
        {
            let (gap, first, second) =
                (operation.began - earlier.ended, earlier.line(), operation.line());
            violations.push(format!(
                "index {index} follows index {earlier_index} by {gap:?}:\n    {first}\n    {second}"
            ));
        }
    }
    violations
}

fn holds(operation: &Operation, index: Index, earlier: Index) -> bool {
    match &operation.call {
        // A retry is answered with the index at which it was compared with the tables, which need not be its own.
        Call::Write(RouteCommand::Register(_) | RouteCommand::Patch(_)) => index >= earlier,
        Call::Write(_) => index > earlier,
        Call::Read(read) => index >= earlier || !read.linearizable,
        Call::Heartbeat(_) | Call::Send(_) | Call::Renewal(_) => true,
    }
}

/// The reads and writes that were done, each with its index, sorted by one of their times.
fn answered(operations: &[Operation], by: fn(&Operation) -> Duration) -> Vec<(Index, &Operation)> {
    let mut all: Vec<_> = operations.iter().filter_map(|one| Some((one.index()?, one))).collect();
    all.sort_by_key(|(_, one)| by(one));
    all
}

/// Between which moments each index was applied.
pub(super) struct Moments<'a> {
    /// The linearizable reads that saw a lower index than all that began later. The latest comes first.
    not_yet: Vec<(Index, &'a Operation)>,
    /// The calls that saw a higher index than all that ended earlier. The earliest comes first.
    seen: Vec<(Index, &'a Operation)>,
}

impl<'a> Moments<'a> {
    pub(super) fn new(operations: &'a [Operation]) -> Moments<'a> {
        let mut not_yet = answered(operations, |one| one.began);
        not_yet.retain(|(_, one)| one.is_linearizable_read());
        not_yet.reverse();
        not_yet.dedup_by(|(index, _), (lowest, _)| index >= lowest);
        let mut seen = answered(operations, |one| one.ended);
        seen.dedup_by(|(index, _), (highest, _)| index <= highest);
        Moments { not_yet, seen }
    }

    /// The latest moment at which this index is known not to have been applied yet.
    pub(super) fn not_yet(&self, index: Index) -> Option<Duration> {
        let later = self.not_yet.partition_point(|(saw, _)| *saw >= index);
        self.not_yet.get(later).map(|(_, read)| read.began)
    }

    /// Of the calls that show that this index had been applied, the one that ended first.
    pub(super) fn seen(&self, index: Index) -> Option<&'a Operation> {
        self.seen.get(self.seen.partition_point(|(saw, _)| *saw < index)).map(|(_, call)| *call)
    }

    /// The highest index that was answered before this moment, and the first call that saw it.
    fn highest_before(&self, moment: Duration) -> Option<(Index, &'a Operation)> {
        self.seen[..self.seen.partition_point(|(_, call)| call.ended < moment)].last().copied()
    }
}
