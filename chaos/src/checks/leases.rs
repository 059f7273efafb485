//! Claims 7 and 8, by the clients' clock.
//!
//! Never early: an acknowledged heartbeat or registration that was sent at s renews the lease, and keeps that registration
//! until s + ttl. Two things violate this: an `expire` in the log that somebody saw applied before then, and a linearizable
//! list of brokers that lacks the registration.
//!
//! Never late: while the cluster is steady a linearizable list shows no broker that has been silent for longer than its
//! ttl, two scans and a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use signpost_client::types::BrokerList;
use signpost_namesrv::routes::command::{BrokerKey, Claim, RouteCommand};
use signpost_raft::machine::Index;

use super::agreement::Truth;
use super::findings::Judged;
use super::order::Moments;
use crate::history::{Call, Operation, Outcome, ReadTarget};

/// An acknowledged heartbeat or registration.
pub(super) struct LeaseRenewal<'a> {
    pub(super) operation: &'a Operation,
    /// Which registration it renews. `None` for stock brokers, which are not told their epoch.
    pub(super) epoch: Option<Index>,
    until: Duration,
}

pub(super) type LeaseRenewals<'a> = BTreeMap<&'a BrokerKey, Vec<LeaseRenewal<'a>>>;

/// Claim 7. With a [`Truth`] the log's expiries are judged, too. A leader's clock may run fast by `quick_percent`, which
/// makes its leases that much shorter.
pub(crate) fn early(operations: &[Operation], truth: Option<&Truth>, quick_percent: u32) -> Judged {
    let renewals = renewals(operations, quick_percent);
    let mut violations =
        truth.map(|truth| expired(truth, operations, &renewals)).unwrap_or_default();
    let possible = operations.iter().filter(|one| !matches!(one.outcome, Outcome::Refused(_)));
    let unregisters = possible.filter_map(|one| match one.write()? {
        RouteCommand::Unregister(write) => Some((&write.key, (one.began, write.epoch))),
        _ => None,
    });
    let unregisters = unregisters.into_group_map();
    violations.extend(missing(operations, &renewals, |key, renewal, read| {
        let may_have_left = unregisters.get(key).into_iter().flatten().any(|(began, epoch)| {
            *began <= read.ended && (epoch.is_none() || *epoch >= renewal.epoch)
        });
        renewal.epoch.is_some() && !may_have_left
    }));
    let over_http = renewals.values().flatten().filter(|renewal| renewal.epoch.is_some());
    Judged { violations, judged: over_http.count() as u64 }
}

/// Reports the lists that lack a broker although its lease lasted until after the read, if `expected` returns true.
pub(super) fn missing(
    operations: &[Operation],
    renewals: &LeaseRenewals<'_>,
    expected: impl Fn(&BrokerKey, &LeaseRenewal<'_>, &Operation) -> bool,
) -> Vec<String> {
    let mut violations = Vec::new();
    for (read, list) in lists(operations) {
        for (key, renewals) in renewals {
            if !is_listed(key, &list)
                && let Some(renewal) = held(renewals, read.began, read.ended)
                && expected(key, renewal, read)
            {
                violations.push(ended_early("it is missing", renewal, read));
            }
        }
    }
    violations
}

/// The renewal whose lease covers the whole time from `from` to `until`, if there is one.
pub(super) fn held<'a, 'b>(
    renewals: &'b [LeaseRenewal<'a>],
    from: Duration,
    until: Duration,
) -> Option<&'b LeaseRenewal<'a>> {
    let held = renewals.iter().filter(|one| one.operation.ended < from && until <= one.until);
    held.max_by_key(|one| one.until)
}

/// Claim 8, in the `steady` times: those with one leader that a quorum hears, and without the mass-expiry brake. The
/// `slack` is two scans and a commit.
pub fn late(operations: &[Operation], steady: &[Range<Duration>], slack: Duration) -> Judged {
    // The calls of each broker, with any outcome, and its longest ttl.
    let mut brokers: BTreeMap<&BrokerKey, (Vec<&Operation>, Duration)> = BTreeMap::new();
    for operation in operations {
        let Some(key) = caller(operation) else { continue };
        let (calls, ttl) = brokers.entry(key).or_default();
        calls.push(operation);
        *ttl = ttl_of(operation).unwrap_or_default().max(*ttl);
    }
    // A call whose outcome is unknown may still be under way, so its broker is not silent until that call is superseded.
    let over = |call: &Operation| match call.outcome {
        Outcome::Unknown(_) => Duration::MAX,
        _ => call.ended,
    };
    let mut violations = Vec::new();
    let mut judged: BTreeSet<(&BrokerKey, Duration)> = BTreeSet::new();
    for (read, list) in lists(operations) {
        let Some(steady) = steady_time_of(read, steady) else { continue };
        for (key, (calls, ttl)) in &brokers {
            let made = calls.iter().filter(|call| call.began <= read.ended);
            let registered = made.clone().rev().find_map(|call| match call.write()? {
                RouteCommand::Register(write) => Some((write.claim?, call.answer()?.epoch?)),
                _ => None,
            });
            let made = made.filter(|call| !registered.is_some_and(|by| is_superseded(call, by)));
            let Some(last) = made.max_by_key(|call| over(call)) else { continue };
            let silent_since = over(last);
            // A new leader gives every lease its full ttl again.
            let gone_by = silent_since.max(steady.start).saturating_add(*ttl + slack);
            if ttl.is_zero() || read.began <= gone_by {
                continue;
            }
            if !matches!(last.write(), Some(RouteCommand::Unregister(_))) {
                judged.insert((key, silent_since));
            }
            if is_listed(key, &list) {
                let (cluster, name, id) = (&key.cluster, &key.name, key.id);
                violations.push(format!(
                    "{cluster}/{name}/{id} was silent since {silent_since:?}, should have gone by \
                     {gone_by:?}, and is listed:\n    {}",
                    read.line()
                ));
            }
        }
    }
    Judged { violations, judged: judged.len() as u64 }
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

/// The broker that made a call over HTTP.
fn caller(operation: &Operation) -> Option<&BrokerKey> {
    match &operation.call {
        Call::Heartbeat(beat) => Some(&beat.key),
        Call::Write(RouteCommand::Register(write)) => Some(&write.key),
        Call::Write(RouteCommand::Patch(write)) => Some(&write.key),
        Call::Write(RouteCommand::Unregister(write)) => Some(&write.key),
        _ => None,
    }
}

/// Whether the call, however late it arrives, can renew no lease once this registration (claim, epoch) is acknowledged.
fn is_superseded(call: &Operation, (claim, epoch): (Claim, Index)) -> bool {
    match &call.call {
        Call::Heartbeat(beat) => beat.epoch < epoch,
        Call::Write(RouteCommand::Register(write)) => write.claim.is_some_and(|own| own < claim),
        Call::Write(RouteCommand::Patch(write)) => write.epoch < epoch,
        Call::Write(RouteCommand::Unregister(write)) => write.epoch.is_some_and(|own| own < epoch),
        _ => false,
    }
}

/// Expiries that a client saw applied while the lease was still valid.
fn expired(truth: &Truth, operations: &[Operation], renewals: &LeaseRenewals<'_>) -> Vec<String> {
    let moments = Moments::new(operations);
    let mut violations = Vec::new();
    for (index, expire) in truth.expiries() {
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
        operation.read().filter(|read| read.what == ReadTarget::Brokers && read.linearizable)?;
        Some((operation, serde_json::from_slice(&operation.answer()?.body).ok()?))
    })
}

/// The steady time that a read was made in, if there is one.
pub(super) fn steady_time_of<'a>(
    read: &Operation,
    steady: &'a [Range<Duration>],
) -> Option<&'a Range<Duration>> {
    steady.iter().find(|steady| steady.contains(&read.began) && steady.contains(&read.ended))
}

pub(super) fn is_listed(key: &BrokerKey, list: &BrokerList) -> bool {
    let wanted = (&key.cluster, &key.name, key.id);
    list.brokers.iter().any(|entry| (&entry.cluster, &entry.name, entry.id) == wanted)
}

pub(super) fn ended_early(what: &str, renewal: &LeaseRenewal<'_>, seen: &Operation) -> String {
    let (until, renewal, seen) = (renewal.until, renewal.operation.line(), seen.line());
    format!("a lease that holds until {until:?} ended early: {what}\n    {renewal}\n    {seen}")
}
