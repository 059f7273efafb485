//! Access control: while it is enforced, nobody changes anything who may not, and nobody else is refused.
//!
//! Each is judged twice. By the log: which entries had an effect, and in whose name. By the clients: what intruders have
//! asked for must not be in there under any name, and others must not have been told that they may not do something.

use std::collections::BTreeSet;

use signpost_namesrv::routes::command::{
    AccessChange, AccessMode, BrokerKey, Identity, Refusal, RouteCommand, RouteOutcome,
};

use super::agreement::{AppliedEntry, Truth};
use super::findings::Judged;
use crate::access::proofs::is_entitled;
use crate::history::{Operation, has_effect, identity};

/// Each entry that was applied while access control was enforced, and each refused call. What is counted are the calls of
/// intruders that were refused.
pub(super) fn check(truth: &Truth, operations: &[Operation], first_replicas: u64) -> Judged {
    let mut violations = Vec::new();
    let intruders = || operations.iter().filter(|one| one.is_by_intruder());
    let writes: BTreeSet<String> = intruders().filter_map(|one| identity(one.write()?)).collect();
    // Nobody else uses the brokers that intruders try to register on port 9876.
    let brokers: BTreeSet<&BrokerKey> = intruders().filter_map(Operation::stock_broker).collect();
    let is_of_intruder = |command: &RouteCommand| {
        matches!(command, RouteCommand::Register(write) if brokers.contains(&write.key))
            || identity(command).is_some_and(|identity| writes.contains(&identity))
    };
    let mut mode = AccessMode::Open;
    for (index, entry) in truth.entries() {
        if mode == AccessMode::Enforced
            && let Some(wrong) = wrong(entry, is_of_intruder(&entry.command))
        {
            let AppliedEntry { command, caller, outcome } = entry;
            let by = caller.as_ref().map(|caller| &caller.identity);
            violations
                .push(format!("index {index}: {wrong}: {command:?} by {by:?} -> {outcome:?}"));
        }
        if let RouteCommand::ChangeAccess(AccessChange::SetMode { mode: new, .. }) = &entry.command
            && matches!(entry.outcome, RouteOutcome::Written { .. })
        {
            mode = new.unwrap_or(mode);
        }
    }
    // Before the intruders come, some replicas may not know all credentials yet.
    let since = intruders().map(|one| one.began).min();
    // Neither does a replica that was added later, until it has caught up: clients ask another one then.
    let others =
        operations.iter().filter(|one| !one.is_by_intruder() && one.replica <= first_replicas);
    for one in others.filter(|one| one.is_denied() && since.is_some_and(|since| since <= one.began))
    {
        violations.push(format!("this client may do what it was refused:\n    {}", one.line()));
    }
    let judged = intruders().filter(|one| one.is_denied()).count() as u64;
    Judged { violations, judged }
}

/// What is wrong with an entry that was applied while access control was enforced, if something is.
fn wrong(entry: &AppliedEntry, is_of_intruder: bool) -> Option<&'static str> {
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
        (true, true) if is_of_intruder => Some("an intruder has asked for this"),
        _ => None,
    }
}
