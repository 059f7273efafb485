//! Claims 7 and 8 for stock brokers, which register on port 9876 again and again, and whose processes the
//! run itself starts and ends.
//!
//! Never early: a broker whose process lives, and whose registration was acknowledged less than its ttl ago,
//! is not removed, whatever happened to its connections. The exception is a broker that no replica may dial, and that has
//! closed a connection itself.
//!
//! Never late: a broker whose process has ended is gone soon while the cluster is steady, because its port refuses
//! connections. Where replicas may not dial that port, only the end of its lease is promised. The same holds after all
//! replicas were stopped at once, until the broker has registered again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use signpost_namesrv::routes::command::BrokerKey;

use super::agreement::Truth;
use super::findings::Judged;
use super::leases::{
    LeaseRenewal, ended_early, held, is_listed, lists, missing, renewals, steady_time_of,
};
use super::order::Moments;
use crate::history::{BrokerLifetime, Operation, Outcome};

/// A stock broker whose port refuses is gone within this time.
pub const REFUSED: Duration = Duration::from_millis(1_500);
/// A silent stock broker is gone within this time after its ttl.
pub const SILENT: Duration = Duration::from_secs(2);

/// When a broker whose process has ended must be gone.
#[derive(Debug, Clone)]
pub struct RemovalBounds {
    /// Times with one leader that a quorum hears (module `steady`), and without the mass-expiry brake.
    pub steady: Vec<Range<Duration>>,
    /// When all replicas were stopped at once.
    pub all_stopped: Vec<Duration>,
    /// The time allowed after the end of its process, if its port may be dialled.
    pub refused: Duration,
    /// The time allowed after the end of its lease, in any case.
    pub silent: Duration,
}

/// Claim 7. With a [`Truth`] the log's expiries are judged, too.
pub(super) fn early(
    operations: &[Operation],
    lifetimes: &[BrokerLifetime],
    truth: Option<&Truth>,
) -> Judged {
    let renewals = renewals(operations, 0);
    // Whether the stock broker's process that made this renewal lived until the call `seen` ended.
    let lived = |key: &BrokerKey, renewal: &LeaseRenewal<'_>, seen: &Operation| {
        renewal.epoch.is_none()
            && lifetimes.iter().any(|life| {
                life.key == *key
                    && life.began <= renewal.operation.began
                    && life.ended.is_none_or(|(closing, _)| seen.ended < closing)
                    && (life.may_be_dialled || !gave_up(operations, key, renewal.operation, seen))
            })
    };
    let mut violations = missing(operations, &renewals, lived);
    let moments = Moments::new(operations);
    for (index, expire) in truth.into_iter().flat_map(Truth::expiries) {
        if let Some(from) = moments.not_yet(index)
            && let Some(seen) = moments.seen(index)
            && let Some(renewals) = renewals.get(&expire.key)
            && let Some(renewal) = held(renewals, from, seen.ended)
            && lived(&expire.key, renewal, seen)
        {
            let cause = expire.cause;
            let what = format!("it expired ({cause:?}) at index {index} after {from:?}, seen by");
            violations.push(ended_early(&what, renewal, seen));
        }
    }
    let of_stock = renewals.values().flatten().filter(|renewal| renewal.epoch.is_none());
    Judged { violations, judged: of_stock.count() as u64 }
}

/// Whether a registration of this broker got no answer between these two calls. The broker closes its connection then.
fn gave_up(operations: &[Operation], key: &BrokerKey, from: &Operation, to: &Operation) -> bool {
    operations.iter().any(|call| {
        call.stock_broker() == Some(key)
            && matches!(call.outcome, Outcome::Unknown(_))
            && (from.began..=to.ended).contains(&call.ended)
    })
}

/// Claim 8. It counts the ended processes that a later read could judge. For each process that ended in a steady time, it
/// also returns an upper bound on how long its broker stayed listed.
pub fn late(
    operations: &[Operation],
    lifetimes: &[BrokerLifetime],
    bounds: &RemovalBounds,
) -> (Judged, Vec<Duration>) {
    // Only the stock brokers are kept of each list. Beside a large fleet, whole lists would take gigabytes.
    let stock: BTreeSet<&BrokerKey> = lifetimes.iter().map(|life| &life.key).collect();
    let listed_in =
        |list| Vec::from_iter(stock.iter().copied().filter(|key| is_listed(key, &list)));
    let lists: Vec<_> = lists(operations).map(|(read, list)| (read, listed_in(list))).collect();
    let renewals = renewals(operations, 0);
    let (mut late, mut took) = (Judged::default(), Vec::new());
    for (at, life) in lifetimes.iter().enumerate() {
        let Some((closing, closed)) = life.ended else { continue };
        let mut after = lifetimes[at + 1..].iter().filter(|next| next.key == life.key);
        let back = after.next().map_or(Duration::MAX, |next| next.began);
        // After a stop of all replicas, none knows the broker's host until a registration is acknowledged.
        let stopped = bounds.all_stopped.iter().filter(|stopped| **stopped <= closing).max();
        let mut calls = renewals.get(&life.key).into_iter().flatten().map(|one| one.operation);
        let is_known =
            stopped.is_none_or(|at| calls.any(|call| *at <= call.began && call.ended <= closing));
        let mut gone_at: Option<Duration> = None;
        let mut judged = false;
        for (read, list) in &lists {
            if read.began < closed || read.ended >= back {
                continue;
            }
            let Some(steady) = steady_time_of(read, &bounds.steady) else { continue };
            let refused = steady.contains(&closing) && life.may_be_dialled && is_known;
            // A new leader gives every lease its full ttl again.
            let silent = closed.max(steady.start) + life.lease_ttl + bounds.silent;
            let gone_by = if refused { silent.min(closed + bounds.refused) } else { silent };
            let listed = list.contains(&&life.key);
            if !listed && steady.contains(&closing) {
                gone_at = Some(gone_at.unwrap_or(Duration::MAX).min(read.ended));
            }
            if read.began <= gone_by {
                continue;
            }
            judged = true;
            if listed {
                late.violations.push(format!(
                    "{}'s process had ended by {closed:?}, it should have gone by {gone_by:?}, and is \
                     listed:\n    {}",
                    life.key.name,
                    read.line()
                ));
                break;
            }
        }
        late.judged += u64::from(judged || gone_at.is_some());
        took.extend(gone_at.map(|at| at - closed));
    }
    (late, took)
}
