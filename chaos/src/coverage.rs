//! How often each kind of event happened in a run. The counts come from journals, histories and observed statuses, not from
//! what was planned. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use signpost_namesrv::routes::command::RouteOutcome;
use signpost_raft::codec;

use crate::checks::Evidence;
use crate::faults::kind::FaultKind as Kind;
use crate::faults::record::FaultRecord;
use crate::history::{Operation, Outcome};
use crate::run::Run;
use crate::verdict::Counters;

/// A fault of the leader, and how long no write went through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// What happened to the leader.
    pub(crate) kind: Kind,
    pub(crate) at: Duration,
    /// Until the first acknowledgement of a write that began after it.
    pub(crate) took: Duration,
}

/// Counts the events of a run, by name.
pub(crate) fn count(run: &Run) -> Counters {
    let Evidence { operations, lifetimes, .. } = &run.evidence;
    let done: Vec<&FaultRecord> = run.faults.iter().filter(|record| !record.failed).collect();
    let faults = |kinds: &[Kind], is: &dyn Fn(&FaultRecord) -> bool| {
        done.iter().filter(|record| kinds.contains(&record.kind) && is(record)).count() as u64
    };
    let all = |kinds: &[Kind]| faults(kinds, &|_| true);
    let deposed = |record: &FaultRecord| has_deposed(run, record);
    let calls = |is: fn(&Operation) -> bool| operations.iter().filter(|one| is(one)).count() as u64;
    let at_follower = |one: &Operation| {
        one.is_linearizable_read() && one.answer().is_some_and(|answer| answer.at_follower)
    };
    let kills = [Kind::KillLeader, Kind::KillMajority, Kind::RegisterStorm];
    let stock_killed = || lifetimes.iter().filter_map(|life| life.ended).map(|(at, _)| at);
    let away = [Kind::KillFollower, Kind::Starve, Kind::LongAway];
    let while_away = stock_killed().filter(|&at| faults(&away, &|one| one.overlaps(at, at)) > 0);
    let intruders_refused = calls(|one| one.is_by_intruder() && one.is_denied());
    let counts = [
        ("faults", done.len() as u64),
        ("faults that could not be made", (run.faults.len() - done.len()) as u64),
        ("leader killed", faults(&kills, &FaultRecord::is_on_leader)),
        ("leader paused past its election time", faults(&[Kind::PauseLeader], &deposed)),
        ("leader in a minority", faults(&[Kind::MinorityLeader, Kind::Split], &deposed)),
        ("stock brokers killed", stock_killed().count() as u64),
        ("stock brokers killed while a replica was away", while_away.count() as u64),
        ("one-way cuts", all(&[Kind::MuteLeader, Kind::DeafLeader, Kind::DeafFollower])),
        ("flapping", all(&[Kind::Flapping])),
        ("snapshots installed on followers", snapshots_installed(run)),
        ("full restarts", all(&[Kind::KillAll])),
        ("members replaced", all(&[Kind::ReplaceDead, Kind::ReplaceLeader, Kind::DiskDamaged])),
        ("expiries", expiries(run)),
        ("operations", operations.len() as u64),
        ("unknown outcomes", calls(|one| matches!(one.outcome, Outcome::Unknown(_)))),
        ("linearizable reads at followers", calls(at_follower)),
        ("acknowledged writes", calls(Operation::is_acknowledged_write)),
        ("acknowledged messages", calls(|one| one.is_send() && one.answer().is_some())),
        ("registrations that the fleet lost", run.fleet_lost),
        ("runs with access control enforced", run.scenario.enforces_access(run.seed).into()),
        ("calls of intruders that were refused", intruders_refused),
    ];
    let mut counts = Counters(counts.map(|(what, count)| (what.to_owned(), count)).into());
    done.iter().for_each(|record| counts.add(&format!("fault: {}", record.kind), 1));
    counts
}

/// Whether the fault struck the leader, and somebody led in a later term before the fault was over or soon after.
fn has_deposed(run: &Run, record: &FaultRecord) -> bool {
    let (from, to) = (record.began, record.ended.unwrap_or(run.ended));
    record.is_on_leader()
        && run.seen.role_changes.iter().any(|change| {
            change.role == "leader"
                && (from..to + Duration::from_secs(3)).contains(&change.at)
                && record.leader.is_some_and(|(term, _)| change.term > term)
        })
}

/// Counts installed snapshots. They show as indices with a command that a replica went past without applying them.
fn snapshots_installed(run: &Run) -> u64 {
    let commands: BTreeSet<u64> =
        run.evidence.journals.values().flatten().map(|record| record.index).collect();
    let mut installed = 0;
    for journal in run.evidence.journals.values() {
        let own: BTreeSet<u64> = journal.iter().map(|record| record.index).collect();
        let Some(last) = own.last() else { continue };
        // Each run of missing entries is one snapshot.
        let gaps = commands.range(..=*last).map(|at| !own.contains(at)).dedup();
        installed += gaps.map(u64::from).sum::<u64>();
    }
    installed
}

fn expiries(run: &Run) -> u64 {
    let records = run.evidence.journals.values().flatten();
    let expired =
        records.filter(|one| matches!(codec::decode(&one.outcome), Ok(RouteOutcome::Expired)));
    expired.map(|record| record.index).unique().count() as u64
}

/// The faults that take leadership away from the leader, each with the time until the next write went through.
pub(crate) fn failovers(run: &Run) -> Vec<Failover> {
    use Kind::{
        DeafLeader, KillLeader, MinorityLeader, MuteLeader, PauseLeader, RegisterStorm, Split,
    };
    const KINDS: [Kind; 7] =
        [KillLeader, PauseLeader, MinorityLeader, Split, MuteLeader, DeafLeader, RegisterStorm];
    let of_leader =
        run.faults.iter().filter(|r| !r.failed && KINDS.contains(&r.kind) && has_deposed(run, r));
    let first = of_leader.filter_map(|record| {
        let writes = run.evidence.operations.iter().filter(|one| one.is_acknowledged_write());
        let later = writes.filter(|one| one.began >= record.began);
        let took = later.map(|one| one.ended).min()? - record.began;
        Some(Failover { kind: record.kind, at: record.began, took })
    });
    first.collect()
}
