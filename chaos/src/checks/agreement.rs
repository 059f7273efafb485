//! Claim 9: all replicas apply one sequence, and hold equal tables at equal index.
//!
//! The union of the journals is that sequence: what one replica skipped by installing a snapshot,
//! another one applied. Replayed here, each entry must give the outcome and the digest that every
//! replica recorded, before and after restarts and snapshots.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::{Caller, Expire, RouteCommand, RouteOutcome};
use signpost_raft::codec;
use signpost_raft::machine::{Index, NodeId};
use signpost_raft::store::journal::JournalRecord;

/// Each applied command with the first replica that recorded it.
type Union<'a> = BTreeMap<Index, (NodeId, &'a JournalRecord)>;

/// Merges the journals of all replicas. Fails if two records at one index differ.
pub fn union(journals: &BTreeMap<NodeId, Vec<JournalRecord>>) -> Result<Union<'_>, String> {
    let mut union = Union::new();
    for (node, journal) in journals {
        for record in journal {
            let (first, known) = *union.entry(record.index).or_insert((*node, record));
            if known != record {
                let (index, known, other) = (record.index, describe(known), describe(record));
                return Err(format!(
                    "at index {index} replica {first} applied {known}, and replica {node} {other}"
                ));
            }
        }
    }
    Ok(union)
}

/// Replays the journals. Returns the true sequence, or why there is none.
pub fn check(journals: &BTreeMap<NodeId, Vec<JournalRecord>>) -> Result<Truth, String> {
    let mut truth = Truth::default();
    for (index, (node, record)) in union(journals)? {
        let unreadable = |error| format!("replica {node}'s record {index} is unreadable: {error}");
        let command: RouteCommand = codec::decode(&record.command).map_err(unreadable)?;
        let recorded: RouteOutcome = codec::decode(&record.outcome).map_err(unreadable)?;
        let (outcome, digest) = truth.apply(index, command);
        if outcome != recorded || digest != record.digest {
            return Err(format!(
                "at index {index} the replay gives {outcome:?} and digest {digest:032x}, replica \
                 {node} recorded {}",
                describe(record)
            ));
        }
    }
    Ok(truth)
}

fn describe(record: &JournalRecord) -> String {
    let command = codec::decode::<RouteCommand>(&record.command);
    let outcome = codec::decode::<RouteOutcome>(&record.outcome);
    format!("{command:?} -> {outcome:?}, digest {:032x}", record.digest)
}

/// An applied command.
#[derive(Debug, Clone)]
pub struct AppliedEntry {
    /// The command that was applied, without its caller and its time.
    pub command: RouteCommand,
    /// Who asked for it, if the log says so.
    pub caller: Option<Caller>,
    /// The result of applying it.
    pub outcome: RouteOutcome,
}

impl AppliedEntry {
    /// The command as the log has it, except for its time, which decides nothing.
    fn logged(&self) -> RouteCommand {
        let command = self.command.clone();
        match self.caller.clone() {
            Some(caller) => RouteCommand::By { caller, time_ms: 0, command: Box::new(command) },
            None => command,
        }
    }
}

/// Every applied command, and the tables after the last one. Entries without a command (membership changes, the first entry
/// of a term) have an index but are not stored here.
///
/// Earlier tables are not kept, so that a run of hours takes no more memory than its commands do. To get them, replay the
/// sequence with [`Truth::at_each`].
#[derive(Debug, Default)]
pub struct Truth {
    entries: BTreeMap<Index, AppliedEntry>,
    latest: RouteTables,
}

impl Truth {
    /// Applies the next command, whose index must be higher than all before. Returns its outcome and the tables' digest.
    pub(super) fn apply(&mut self, index: Index, command: RouteCommand) -> (RouteOutcome, u128) {
        let outcome = step(&mut self.latest, index, command.clone());
        let (caller, command) = match command {
            RouteCommand::By { caller, command, .. } => (Some(caller), *command),
            RouteCommand::ExpireAt { expire, .. } => (None, RouteCommand::Expire(expire)),
            command => (None, command),
        };
        self.entries.insert(index, AppliedEntry { command, caller, outcome: outcome.clone() });
        (outcome, self.latest.digest())
    }

    pub(super) fn entry(&self, index: Index) -> Option<&AppliedEntry> {
        self.entries.get(&index)
    }

    /// All commands, in order.
    pub fn entries(&self) -> impl Iterator<Item = (Index, &AppliedEntry)> {
        self.entries.iter().map(|(index, entry)| (*index, entry))
    }

    /// The expiries that have removed a broker, in order.
    pub(super) fn expiries(&self) -> impl Iterator<Item = (Index, &Expire)> {
        self.entries().filter_map(|(index, entry)| match (&entry.command, &entry.outcome) {
            (RouteCommand::Expire(expire), RouteOutcome::Expired) => Some((index, expire)),
            _ => None,
        })
    }

    /// Replays the sequence once, and calls `look` with each of `items` and the tables as they were when everything up
    /// to its index had been applied, in the order of the indices.
    pub fn at_each<T>(
        &self,
        items: impl IntoIterator<Item = (Index, T)>,
        mut look: impl FnMut(&RouteTables, T),
    ) {
        let mut tables = RouteTables::default();
        let mut to_come = self.entries.iter().peekable();
        for (index, item) in items.into_iter().sorted_by_key(|(index, _)| *index) {
            while let Some((at, entry)) = to_come.next_if(|(at, _)| **at <= index) {
                step(&mut tables, *at, entry.logged());
            }
            look(&tables, item);
        }
    }
}

fn step(tables: &mut RouteTables, index: Index, command: RouteCommand) -> RouteOutcome {
    let outcome = tables.apply(index, command);
    // Nobody waits for changes here, so they are discarded.
    tables.take_changes();
    outcome
}
