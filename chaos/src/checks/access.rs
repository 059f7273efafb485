//! Access control: while it is enforced, no unauthorized caller changes anything, and no authorized one is refused.
//!
//! Both rules are judged twice. The log shows which entries had an effect, and in whose name. The clients' history shows
//! whether an intruder's write took effect under any name, and whether a legitimate client was denied.

use std::collections::{BTreeMap, BTreeSet};

use signpost_namesrv::routes::command::{
    AccessChange, AccessMode, BrokerKey, Identity, Refusal, RouteCommand, RouteOutcome,
};

use super::agreement::{AppliedEntry, Truth};
use super::findings::Judged;
use crate::access::proofs::is_entitled;
use crate::history::{Operation, has_effect, identity};

/// Judges each entry that was applied while access control was enforced, and each denied call. The count in the result is
/// the number of intruders' calls that were denied.
pub(super) fn check(truth: &Truth, operations: &[Operation], first_replicas: u64) -> Judged {
    let mut violations = Vec::new();
    let intruders = || operations.iter().filter(|one| one.is_by_intruder());
    let writes: BTreeSet<String> = intruders().filter_map(|one| identity(one.write()?)).collect();
    // Nobody else uses the brokers that intruders try to register on port 9876.
    let brokers: BTreeSet<&BrokerKey> = intruders().filter_map(Operation::stock_broker).collect();
    // Other writes, such as deletions, are not unique. They are recognized by the index that the intruder was told.
    let done: BTreeMap<_, _> = intruders().filter_map(|one| one.index().zip(one.write())).collect();
    let is_of_intruder = |index, command: &RouteCommand| {
        matches!(command, RouteCommand::Register(write) if brokers.contains(&write.key))
            || identity(command).is_some_and(|identity| writes.contains(&identity))
            || done.get(&index) == Some(&command)
    };
    let mut mode = AccessMode::Open;
    for (index, entry) in truth.entries() {
        if mode == AccessMode::Enforced
            && let Some(wrong) = wrong(entry, is_of_intruder(index, &entry.command))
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
    // Before the first intruder's call, some replicas may not know all credentials yet.
    let since = intruders().map(|one| one.began).min();
    // A replica that was added later lacks them too, until it has caught up. Clients ask another one then.
    // The load balancer, which has the number 0, may lead to such a replica.
    let has_grown = operations.iter().any(|one| one.replica > first_replicas);
    let judged_replicas = u64::from(has_grown)..=first_replicas;
    let others = operations.iter().filter(|one| !one.is_by_intruder());
    let others = others.filter(|one| judged_replicas.contains(&one.replica));
    for one in others.filter(|one| one.is_denied() && since.is_some_and(|since| since <= one.began))
    {
        violations.push(format!("an authorized client was refused:\n    {}", one.line()));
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
