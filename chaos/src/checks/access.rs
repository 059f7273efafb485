//! Access control: while it is enforced, nobody changes anything who may not, and nobody else is refused.
//!
//! Each is judged twice. By the log: which entries had an effect, and in whose name. By the clients: what intruders have
//! asked for must not be in there under any name, and others must not have been told that they may not do something.

use std::collections::BTreeSet;

use signpost_namesrv::routes::command::{
    AccessChange, AccessMode, BrokerKey, Identity, Refusal, RouteCommand, RouteOutcome,
};

use super::findings::{Judged, Violation};
use super::truth::{AppliedEntry, Truth};
use crate::access::proofs::is_entitled;
use crate::history::{Call, Operation, has_effect, identity};

const CHECK: &str = "access";

/// Replicas with a higher number are added during a run.
const FIRST_REPLICAS: u64 = 3;

/// Each entry that was applied while access control was enforced, and each refused call. What is counted are the calls of
/// intruders that were refused.
#[must_use]
pub fn check(truth: &Truth, operations: &[Operation]) -> Judged {
    let mut violations = Vec::new();
    let attempts = Attempts::of(operations);
    let mut mode = AccessMode::Open;
    for (index, entry) in truth.entries() {
        if mode == AccessMode::Enforced
            && let Some(wrong) = wrong(entry, &attempts)
        {
            let AppliedEntry { command, caller, outcome } = entry;
            let by = caller.as_ref().map(|caller| &caller.identity);
            let text = format!("index {index}: {wrong}: {command:?} by {by:?} -> {outcome:?}");
            violations.push(Violation::new(CHECK, text));
        }
        mode = new_mode(entry).unwrap_or(mode);
    }
    // Before the intruders come, some replicas may not know all credentials yet.
    let intruders = || operations.iter().filter(|one| one.is_by_intruder());
    let since = intruders().map(|one| one.began).min();
    // Neither does a replica that was added later, until it has caught up: clients ask another one then.
    let others =
        operations.iter().filter(|one| !one.is_by_intruder() && one.replica <= FIRST_REPLICAS);
    for one in others.filter(|one| one.is_denied() && since.is_some_and(|since| since <= one.began))
    {
        let text = format!("this client may do what it was refused:\n    {}", one.line());
        violations.push(Violation::new(CHECK, text));
    }
    let judged = intruders().filter(|one| one.is_denied()).count() as u64;
    Judged { violations, judged }
}

/// What intruders have tried to write.
struct Attempts<'a> {
    writes: BTreeSet<String>,
    /// Brokers that they have tried to register on port 9876. Nobody else uses these.
    brokers: BTreeSet<&'a BrokerKey>,
}

impl<'a> Attempts<'a> {
    fn of(operations: &'a [Operation]) -> Attempts<'a> {
        let mut attempts = Attempts { writes: BTreeSet::new(), brokers: BTreeSet::new() };
        for operation in operations.iter().filter(|one| one.is_by_intruder()) {
            match &operation.call {
                Call::Write(command) => attempts.writes.extend(identity(command)),
                Call::Renewal(renewal) => {
                    attempts.brokers.insert(&renewal.key);
                }
                Call::Read(_) | Call::Heartbeat(_) | Call::Send(_) => {}
            }
        }
        attempts
    }

    fn include(&self, command: &RouteCommand) -> bool {
        let is_of_broker = matches!(
            command, RouteCommand::Register(write) if self.brokers.contains(&write.key)
        );
        is_of_broker || identity(command).is_some_and(|identity| self.writes.contains(&identity))
    }
}

/// What is wrong with an entry that was applied while access control was enforced, if something is.
fn wrong(entry: &AppliedEntry, attempts: &Attempts<'_>) -> Option<&'static str> {
    let may_ask = match entry.caller.as_ref().map(|caller| &caller.identity) {
        // The name service itself ends leases.
        None => matches!(entry.command, RouteCommand::Expire(_)),
        Some(Identity::Operator { .. }) => true,
        Some(Identity::Credential { name, .. }) => is_entitled(name),
        Some(Identity::Anonymous) => false,
    };
    let is_denied = matches!(entry.outcome, RouteOutcome::Refused(Refusal::Denied(_)));
    match (may_ask, has_effect(&entry.outcome)) {
        (true, false) if is_denied => Some("its caller may do this, and was refused"),
        (false, true) => Some("its caller may not do this"),
        (true, true) if attempts.include(&entry.command) => Some("an intruder has asked for this"),
        _ => None,
    }
}

/// The mode that an entry has set.
fn new_mode(entry: &AppliedEntry) -> Option<AccessMode> {
    match (&entry.command, &entry.outcome) {
        (
            RouteCommand::ChangeAccess(AccessChange::SetMode { mode, .. }),
            RouteOutcome::Written { .. },
        ) => *mode,
        _ => None,
    }
}
