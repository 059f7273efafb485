//! Claims 7 and 8, by the clients' clock.
//!
//! Never early: an acknowledged heartbeat or registration that was sent at s renews the lease, and keeps
//! that registration until s + ttl. Against it stand an `expire` in the log that somebody saw applied
//! by then, and a linearizable list of brokers that lacks it.
//!
//! Nor late: while the cluster is steady a linearizable list shows no broker that has been silent for
//! longer than its ttl, two scans and a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use signpost_client::types::BrokerList;
use signpost_namesrv::routes::command::{BrokerKey, ExpiryCause, RouteCommand, RouteOutcome};
use signpost_raft::machine::Index;

use super::findings::Judged;
use super::truth::Truth;
use crate::history::{Call, Operation, Outcome, ReadTarget};

/// When a silent broker must be gone.
#[derive(Debug, Clone)]
pub struct ExpiryBounds {
    /// Times with one leader that a quorum hears (module `steady`), and without the mass-expiry brake.
    pub steady: Vec<Range<Duration>>,
    /// Two scans and a commit.
    pub slack: Duration,
}

/// An acknowledged heartbeat or registration.
pub(super) struct LeaseRenewal<'a> {
    pub(super) operation: &'a Operation,
    /// Which registration it renews. Stock brokers are not told.
    pub(super) epoch: Option<Index>,
    until: Duration,
}

pub(super) type LeaseRenewals<'a> = BTreeMap<&'a BrokerKey, Vec<LeaseRenewal<'a>>>;

/// Claim 7. With a [`Truth`] the log's expiries are judged, too. A leader's clock may be too quick by so
/// many percent: its leases are that much shorter.
#[must_use]
pub fn early(operations: &[Operation], truth: Option<&Truth>, quick_percent: u32) -> Vec<String> {
    let renewals = renewals(operations, quick_percent);
    let mut violations =
        truth.map(|truth| expired(truth, operations, &renewals)).unwrap_or_default();
    let may_have_left = may_have_left(operations);
    violations.extend(missing(operations, &renewals, |key, renewal, read| {
        renewal.epoch.is_some() && may_have_left.get(key).is_none_or(|since| read.ended < *since)
    }));
    violations
}

/// Lists that lack a broker, although it had a lease until after the read, and was `expected` with that.
pub(super) fn missing(
    operations: &[Operation],
    renewals: &LeaseRenewals<'_>,
    expected: impl Fn(&BrokerKey, &LeaseRenewal<'_>, &Operation) -> bool,
) -> Vec<String> {
    let mut violations = Vec::new();
    for (read, list) in lists(operations) {
        for (key, renewals) in renewals {
            if !list.brokers.iter().any(|entry| is_of(key, entry))
                && let Some(renewal) = held(renewals, read.began, read.ended)
                && expected(key, renewal, read)
            {
                violations.push(ended_early("it is missing", renewal, read));
            }
        }
    }
    violations
}

/// The lease that a broker had from one moment until the other, if it had one.
pub(super) fn held<'a, 'b>(
    renewals: &'b [LeaseRenewal<'a>],
    from: Duration,
    until: Duration,
) -> Option<&'b LeaseRenewal<'a>> {
    let held = renewals.iter().filter(|one| one.operation.ended < from && until <= one.until);
    held.max_by_key(|one| one.until)
}

/// When a broker made a call.
struct CallTime {
    began: Duration,
    /// When it was over. One whose outcome is unknown may still be under way; so its broker is left
    /// alone.
    over: Duration,
    /// It unregistered.
    left: bool,
}

/// Claim 8.
#[must_use]
pub fn late(operations: &[Operation], lateness: &ExpiryBounds) -> Judged {
    // Whatever came of them.
    let mut calls: BTreeMap<&BrokerKey, Vec<CallTime>> = BTreeMap::new();
    let mut longest: BTreeMap<&BrokerKey, Duration> = BTreeMap::new();
    for operation in operations {
        let Some((key, left)) = caller(operation) else { continue };
        let over = match operation.outcome {
            Outcome::Unknown(_) => Duration::MAX,
            _ => operation.ended,
        };
        calls.entry(key).or_default().push(CallTime { began: operation.began, over, left });
        let ttl = longest.entry(key).or_default();
        *ttl = ttl_of(operation).map_or(*ttl, |new| new.max(*ttl));
    }
    let mut late = Judged::default();
    let mut judged: BTreeSet<(&BrokerKey, Duration)> = BTreeSet::new();
    for (read, list) in lists(operations) {
        let Some(steady) = steady_time_of(read, &lateness.steady) else { continue };
        for (key, calls) in &calls {
            let made = calls.iter().filter(|call| call.began <= read.ended);
            let Some(last) = made.max_by_key(|call| call.over) else { continue };
            let (silent_since, ttl) = (last.over, longest[key]);
            // A new leader gives every lease its full ttl again.
            let gone_by = silent_since.max(steady.start).saturating_add(ttl + lateness.slack);
            if ttl == Duration::ZERO || read.began <= gone_by {
                continue;
            }
            if !last.left {
                judged.insert((key, silent_since));
            }
            if list.brokers.iter().any(|entry| is_of(key, entry)) {
                let (cluster, name, id) = (&key.cluster, &key.name, key.id);
                late.violations.push(format!(
                    "{cluster}/{name}/{id} was silent since {silent_since:?}, should have gone by \
                     {gone_by:?}, and is listed:\n    {}",
                    read.line()
                ));
            }
        }
    }
    late.judged = judged.len() as u64;
    late
}

/// How many acknowledged registrations and renewals there are, each of which begins a lease that must not end early: of
/// brokers over HTTP, and of stock ones.
pub(super) fn count(operations: &[Operation]) -> (u64, u64) {
    let renewals = renewals(operations, 0);
    let (over_http, stock): (Vec<_>, Vec<_>) =
        renewals.values().flatten().partition(|renewal| renewal.epoch.is_some());
    (over_http.len() as u64, stock.len() as u64)
}

pub(super) fn renewals(operations: &[Operation], quick_percent: u32) -> LeaseRenewals<'_> {
    let mut renewals = LeaseRenewals::new();
    for operation in operations {
        let Some(answer) = operation.answer() else { continue };
        let (key, epoch) = match &operation.call {
            Call::Heartbeat(beat) => (&beat.key, Some(beat.epoch)),
            Call::Write(RouteCommand::Register(write)) if answer.epoch.is_some() => {
                (&write.key, answer.epoch)
            }
            Call::Renewal(renewal) => (&renewal.key, None),
            _ => continue,
        };
        let Some(ttl) = ttl_of(operation) else { continue };
        let until = operation.began + ttl * 100 / (100 + quick_percent);
        renewals.entry(key).or_default().push(LeaseRenewal { operation, epoch, until });
    }
    renewals
}

fn ttl_of(operation: &Operation) -> Option<Duration> {
    let asked = match &operation.call {
        Call::Write(RouteCommand::Register(write)) => Some(write.lease_ttl_ms),
        Call::Renewal(renewal) => Some(renewal.lease_ttl_ms),
        _ => None,
    };
    let granted = operation.answer().and_then(|answer| answer.lease_ttl_ms);
    granted.or(asked).map(Duration::from_millis)
}

/// The broker that made a call, and whether that ended its registration.
fn caller(operation: &Operation) -> Option<(&BrokerKey, bool)> {
    match &operation.call {
        Call::Heartbeat(beat) => Some((&beat.key, false)),
        Call::Write(RouteCommand::Register(write)) => Some((&write.key, false)),
        Call::Write(RouteCommand::Patch(write)) => Some((&write.key, false)),
        Call::Write(RouteCommand::Unregister(write)) => Some((&write.key, true)),
        _ => None,
    }
}

/// From when on a broker may have left by its own or an operator's wish.
fn may_have_left(operations: &[Operation]) -> BTreeMap<&BrokerKey, Duration> {
    let mut may_have_left = BTreeMap::new();
    for operation in operations {
        if let Some(RouteCommand::Unregister(write)) = operation.write()
            && !matches!(operation.outcome, Outcome::Refused(_))
        {
            let since: &mut Duration = may_have_left.entry(&write.key).or_insert(Duration::MAX);
            *since = operation.began.min(*since);
        }
    }
    may_have_left
}

/// Expiries that a client saw applied while the lease was still valid.
fn expired(truth: &Truth, operations: &[Operation], renewals: &LeaseRenewals<'_>) -> Vec<String> {
    let moments = Moments::new(operations);
    let mut violations = Vec::new();
    for (index, entry) in truth.entries() {
        let RouteCommand::Expire(expire) = &entry.command else { continue };
        if entry.outcome != RouteOutcome::Expired || expire.cause == ExpiryCause::Closed {
            continue;
        }
        let held = renewals.get(&expire.key).into_iter().flatten();
        let held = held.filter(|renewal| renewal.epoch == Some(expire.epoch));
        if let Some(seen) = moments.seen(index)
            && let Some(renewal) = held.max_by_key(|renewal| renewal.until)
            && seen.ended < renewal.until
        {
            let what = format!("it expired at index {index}, seen by");
            violations.push(ended_early(&what, renewal, seen));
        }
    }
    violations
}

/// Every linearizable list of brokers.
pub(super) fn lists(operations: &[Operation]) -> impl Iterator<Item = (&Operation, BrokerList)> {
    operations.iter().filter_map(|operation| {
        let read = operation.read()?;
        let answer = operation.answer()?;
        let list = serde_json::from_slice(&answer.body).ok()?;
        (read.what == ReadTarget::Brokers && read.linearizable).then_some((operation, list))
    })
}

/// The steady time that a read was made in, if there is one.
pub(super) fn steady_time_of<'a>(
    read: &Operation,
    steady: &'a [Range<Duration>],
) -> Option<&'a Range<Duration>> {
    steady.iter().find(|steady| steady.contains(&read.began) && steady.contains(&read.ended))
}

/// Whether an entry of the list is this broker's.
pub(super) fn is_of(key: &BrokerKey, entry: &signpost_client::types::BrokerEntry) -> bool {
    (&entry.cluster, &entry.name, entry.id) == (&key.cluster, &key.name, key.id)
}

pub(super) fn ended_early(what: &str, renewal: &LeaseRenewal<'_>, seen: &Operation) -> String {
    format!(
        "a lease that holds until {:?} ended early: {what}\n    {}\n    {}",
        renewal.until,
        renewal.operation.line(),
        seen.line()
    )
}

/// Between which moments each index was applied.
pub(super) struct Moments<'a> {
    /// By index: the latest beginning of a linearizable read that saw no higher one.
    not_yet: BTreeMap<Index, Duration>,
    /// By index: the call that saw it, or a higher one, and ended first.
    seen: BTreeMap<Index, &'a Operation>,
}

impl<'a> Moments<'a> {
    pub(super) fn new(operations: &'a [Operation]) -> Moments<'a> {
        let mut not_yet: BTreeMap<Index, Duration> = BTreeMap::new();
        let mut seen: BTreeMap<Index, &Operation> = BTreeMap::new();
        for operation in operations {
            let Some(index) = operation.index() else { continue };
            if operation.is_linearizable_read() {
                let latest = not_yet.entry(index).or_default();
                *latest = operation.began.max(*latest);
            }
            let first = seen.entry(index).or_insert(operation);
            if operation.ended < first.ended {
                *first = operation;
            }
        }
        let mut latest = Duration::ZERO;
        for moment in not_yet.values_mut() {
            latest = latest.max(*moment);
            *moment = latest;
        }
        let mut higher: Option<&Operation> = None;
        for first in seen.values_mut().rev() {
            if let Some(higher) = higher.filter(|higher| higher.ended < first.ended) {
                *first = higher;
            }
            higher = Some(*first);
        }
        Moments { not_yet, seen }
    }

    /// When an index had not been applied yet: the latest such moment that is known.
    pub(super) fn not_yet(&self, index: Index) -> Option<Duration> {
        self.not_yet.range(..index).next_back().map(|(_, moment)| *moment)
    }

    /// The first call to end that showed that an index had been applied.
    pub(super) fn seen(&self, index: Index) -> Option<&'a Operation> {
        self.seen.range(index..).next().map(|(_, operation)| *operation)
    }
}
