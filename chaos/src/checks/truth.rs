//! The one true sequence of a run, and the tables at any of its indices.

use std::collections::BTreeMap;

use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::{Caller, RouteCommand, RouteOutcome};
use signpost_raft::machine::Index;

/// An applied command.
#[derive(Debug, Clone)]
pub struct AppliedEntry {
    /// What was applied, without the one who asked for it, and without its time.
    pub command: RouteCommand,
    /// Who asked for it, if the log says so.
    pub caller: Option<Caller>,
    /// What came of it.
    pub outcome: RouteOutcome,
}

impl AppliedEntry {
    /// The command as the log has it, but for its time, which decides nothing.
    fn logged(&self) -> RouteCommand {
        let command = self.command.clone();
        match self.caller.clone() {
            Some(caller) => RouteCommand::By { caller, time_ms: 0, command: Box::new(command) },
            None => command,
        }
    }
}

/// Every applied command, and the tables after the last one. Entries without a command (membership,
/// a term's first) have an index and are not in here.
///
/// Tables of the past are not kept: whoever wants them has the sequence replayed
/// ([`Truth::at_each`]), so that a run of hours takes no more memory than its commands do.
#[derive(Debug, Default)]
pub struct Truth {
    entries: BTreeMap<Index, AppliedEntry>,
    latest: RouteTables,
}

impl Truth {
    /// Applies the next command. Indices grow.
    pub fn apply(&mut self, index: Index, command: RouteCommand) -> (RouteOutcome, u128) {
        let outcome = step(&mut self.latest, index, command.clone());
        let (caller, command) = match command {
            RouteCommand::By { caller, command, .. } => (Some(caller), *command),
            RouteCommand::ExpireAt { expire, .. } => (None, RouteCommand::Expire(expire)),
            command => (None, command),
        };
        self.entries.insert(index, AppliedEntry { command, caller, outcome: outcome.clone() });
        (outcome, self.latest.digest())
    }

    /// The command at this index.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&AppliedEntry> {
        self.entries.get(&index)
    }

    /// All commands, in order.
    pub fn entries(&self) -> impl Iterator<Item = (Index, &AppliedEntry)> {
        self.entries.iter().map(|(index, entry)| (*index, entry))
    }

    /// Replays the sequence once, and calls `look` with each of `items` and the tables as they were when everything up
    /// to its index had been applied, in the order of the indices.
    pub fn at_each<T>(
        &self,
        items: impl IntoIterator<Item = (Index, T)>,
        mut look: impl FnMut(&RouteTables, T),
    ) {
        let mut items: Vec<(Index, T)> = items.into_iter().collect();
        items.sort_by_key(|(index, _)| *index);
        let mut tables = RouteTables::default();
        let mut to_come = self.entries.iter().peekable();
        for (index, item) in items {
            while let Some((at, entry)) = to_come.next_if(|(at, _)| **at <= index) {
                step(&mut tables, *at, entry.logged());
            }
            look(&tables, item);
        }
    }
}

fn step(tables: &mut RouteTables, index: Index, command: RouteCommand) -> RouteOutcome {
    let outcome = tables.apply(index, command);
    // Nobody waits for them here.
    tables.take_changes();
    outcome
}
