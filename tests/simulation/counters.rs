//! What has happened in a run, counted from its faults, the clients' history and the log.

use signpost_chaos::checks::Evidence;
use signpost_chaos::checks::truth::Truth;
use signpost_chaos::history::{Call, Operation, Outcome};
use signpost_chaos::verdict::Counters;
use signpost_namesrv::routes::command::{RouteCommand, RouteOutcome};

pub(crate) fn count_calls(operations: &[Operation], counters: &mut Counters) {
    let mut add = |name: &str| counters.add(name, 1);
    for operation in operations {
        add("operations");
        if operation.is_by_intruder() && operation.is_denied() {
            add("calls of intruders that were refused");
        }
        if let Some(RouteCommand::Register(write)) = operation.write()
            && write.topics.len() > 1_000
            && operation.answer().is_some()
        {
            add("large registrations");
        }
        match (&operation.call, &operation.outcome) {
            (_, Outcome::Unknown(_)) => add("unknown outcomes"),
            (_, Outcome::Refused(_)) => add("refused"),
            (Call::Write(_), Outcome::Answered(_)) => add("writes"),
            (Call::Heartbeat(_), Outcome::Answered(_)) => add("heartbeats"),
            (Call::Send(_), Outcome::Answered(_)) => add("sends"),
            (Call::Renewal(_), Outcome::Answered(_)) => add("renewals"),
            (Call::Read(read), Outcome::Answered(answer)) => {
                match (read.linearizable, answer.at_follower) {
                    (true, true) => add("linearizable reads at followers"),
                    (true, false) => add("linearizable reads at leaders"),
                    (false, _) => add("local reads"),
                }
            }
        }
    }
}

pub(crate) fn count_entries(truth: &Truth, counters: &mut Counters) {
    for (_, entry) in truth.entries() {
        counters.add("log entries", 1);
        if let (RouteCommand::Expire(_), RouteOutcome::Expired) = (&entry.command, &entry.outcome) {
            counters.add("expiries", 1);
        }
    }
}

/// How often a replica went over entries without applying them: it was sent a snapshot.
pub(crate) fn skips(evidence: &Evidence, truth: &Truth) -> u64 {
    let indices: Vec<u64> = truth.entries().map(|(index, _)| index).collect();
    let mut skips = 0;
    for journal in evidence.journals.values() {
        for pair in journal.windows(2) {
            let after = indices.partition_point(|index| *index <= pair[0].index);
            let next = indices.get(after).copied();
            skips += u64::from(next.is_some_and(|next| next < pair[1].index));
        }
    }
    skips
}

/// A hash of everything that clients saw, with its times (FNV-1a).
pub(crate) fn fingerprint(evidence: &Evidence) -> String {
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for operation in &evidence.operations {
        for byte in operation.line().bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
        }
    }
    format!("{hash:016x}")
}
