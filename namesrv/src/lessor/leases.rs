//! The table of leases: when each broker renewed its lease last, and which leases are overdue. The functions are
//! pure: `now` is an argument.
//!
//! Leases get their full ttl again in a new term, and after too long a gap between two confirmed read-index rounds
//! (docs/GUARANTEES.md, "How 7 is kept"). Every replica keeps this table, but only the leader uses its deadlines.

pub(super) mod planted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use signpost_raft::machine::{Index, Term};
use tokio::time::Instant;

use crate::routes::command::BrokerKey;

#[derive(Debug)]
struct Lease {
    epoch: Index,
    ttl: Duration,
    /// The last renewal + ttl. A new term, a long gap between rounds and a changed ttl count as renewals.
    deadline: Instant,
    /// Whether it was overdue at the previous scan.
    suspected: bool,
    /// Whether the broker's connections and port show that its process has ended. The brake then counts it as missing.
    process_ended: bool,
    /// Whether [`Leases::extend_missing`] has extended it since its last renewal.
    was_extended: bool,
    state: LeaseState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    /// It can be renewed.
    Live,
    /// Its expiry is being proposed, and the outcome is not known yet.
    Expiring,
    /// This replica has lost its leadership or its quorum, so the outcome of the proposed expiry is unknown. After a
    /// round that began later than `since`, either the tables show the expiry, or it will never be applied.
    ExpiryUnknown { since: Instant },
}

/// What a confirmed round means for the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundEffect {
    /// The round belongs to an earlier term and means nothing.
    Outdated,
    /// The round followed the previous one soon enough, so no live lease was extended.
    Continued,
    /// A new term: every lease has its full ttl again. The caller adds the leases that the table lacks.
    NewTerm,
    /// The last confirmed round was too long ago. `extended` is the number of leases that got their full ttl again.
    AfterLongGap { extended: usize },
}

/// A lease that has ended, as the brake counts it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EndedLease {
    pub(super) key: BrokerKey,
    pub(super) ttl: Duration,
}

/// The leases by broker. A broker has one lease: that of its live epoch.
#[derive(Debug, Default)]
pub(super) struct Leases {
    term: Term,
    /// Start of the latest confirmed round of this term.
    confirmed_from: Option<Instant>,
    /// A gap between rounds of at most this length never restarts the leases.
    tolerated_gap: Duration,
    by_key: BTreeMap<BrokerKey, Lease>,
    /// Whether a lease may be in the state `ExpiryUnknown`. It is nearly always false, and then a round
    /// does not search for them.
    has_unknown_expiries: bool,
}

impl Lease {
    /// A live lease with its full ttl.
    fn new(epoch: Index, ttl: Duration, now: Instant) -> Self {
        Self {
            epoch,
            ttl,
            deadline: now + ttl,
            suspected: false,
            process_ended: false,
            was_extended: false,
            state: LeaseState::Live,
        }
    }
}

impl Leases {
    /// An empty table that belongs to no term yet.
    pub(super) fn new(tolerated_gap: Duration) -> Self {
        Self { tolerated_gap, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the time until this broker's lease is overdue.
    pub(super) fn left(&self, key: &BrokerKey, now: Instant) -> Option<Duration> {
        Some(self.by_key.get(key)?.deadline.saturating_duration_since(now))
    }

    /// The shortest ttl of all leases: it decides how often rounds and scans take place.
    pub(super) fn ttl_min(&self) -> Option<Duration> {
        self.by_key.values().map(|lease| lease.ttl).min()
    }

    /// Notes that a quorum has confirmed this leader in `term`, in a round that began at `started`.
    ///
    /// A lease gets its full ttl again if more than max(`tolerated_gap`, ttl/4) has passed between the start of the
    /// previous round and the end of this one. Such a gap means that this replica was paused or cut off, and may have
    /// missed heartbeats.
    pub(super) fn confirm(&mut self, term: Term, started: Instant, now: Instant) -> RoundEffect {
        if term < self.term {
            return RoundEffect::Outdated;
        }
        if term > self.term {
            // A new leadership is detected by its term number, not by status notifications: between two notifications
            // this replica may have lost the leadership and won it again.
            self.term = term;
            self.has_unknown_expiries = false;
            self.confirmed_from = Some(started);
            // Each lease gets its full ttl, because this replica does not know when it was last renewed.
            for lease in self.by_key.values_mut() {
                *lease = Lease::new(lease.epoch, lease.ttl, now);
            }
            return RoundEffect::NewTerm;
        }
        let previous = self.confirmed_from.unwrap_or(started);
        let gap = now.saturating_duration_since(previous);
        self.confirmed_from = Some(previous.max(started));
        if self.has_unknown_expiries {
            self.resolve_unknown_expiries(started);
        }
        let extended = if gap > self.tolerated_gap { self.extend_after(gap, now) } else { 0 };
        if extended > 0 { RoundEffect::AfterLongGap { extended } } else { RoundEffect::Continued }
    }

    fn extend_after(&mut self, gap: Duration, now: Instant) -> usize {
        let mut extended = 0;
        for lease in self.by_key.values_mut().filter(|lease| gap > lease.ttl / 4) {
            extended += usize::from(lease.state == LeaseState::Live);
            lease.deadline = now + lease.ttl;
            lease.suspected = false;
        }
        extended
    }

    /// Extends each silent broker's lease to now + ttl / 2. After a partition, the brake ends before all brokers have
    /// renewed, so the others need more time. A lease gets this only once. Otherwise a brake that goes on and off could
    /// keep a dead broker registered.
    pub(super) fn extend_missing(&mut self, now: Instant) {
        for lease in self.by_key.values_mut().filter(|lease| !lease.was_extended) {
            let extended = now + lease.ttl / 2;
            if lease.deadline < extended {
                (lease.deadline, lease.suspected, lease.was_extended) = (extended, false, true);
            }
        }
    }

    fn resolve_unknown_expiries(&mut self, round_started: Instant) {
        self.has_unknown_expiries = false;
        for lease in self.by_key.values_mut() {
            let LeaseState::ExpiryUnknown { since } = lease.state else { continue };
            if since <= round_started {
                lease.state = LeaseState::Live;
            } else {
                self.has_unknown_expiries = true;
            }
        }
    }

    /// Gives a new registration a full ttl. The lease of a later epoch stays as it is.
    pub(super) fn grant(&mut self, key: &BrokerKey, epoch: Index, ttl: Duration, now: Instant) {
        if self.by_key.get(key).is_some_and(|lease| lease.epoch > epoch) {
            return;
        }
        self.by_key.insert(key.clone(), Lease::new(epoch, ttl, now));
    }

    /// Renews the lease of a registration that the route tables hold. A registration without a lease gets one. Returns
    /// false if its expiry is being decided. Then nothing may be acknowledged before the outcome is known.
    pub(super) fn renew(
        &mut self,
        key: &BrokerKey,
        epoch: Index,
        ttl: Duration,
        now: Instant,
    ) -> bool {
        match self.by_key.get_mut(key) {
            Some(lease) if lease.epoch == epoch && lease.state != LeaseState::Live => return false,
            Some(lease) if lease.epoch == epoch => *lease = Lease::new(epoch, ttl, now),
            _ => self.grant(key, epoch, ttl, now),
        }
        true
    }

    /// Reconciles the leases with the registrations. A registration gets a lease with a full ttl if it has none, or if
    /// its ttl has changed. Returns the leases that have ended because their registrations are gone.
    pub(super) fn reconcile<'a>(
        &mut self,
        alive: impl Iterator<Item = (&'a BrokerKey, Index, Duration)>,
        now: Instant,
    ) -> Vec<EndedLease> {
        let mut found = Vec::with_capacity(self.by_key.len());
        for (key, epoch, ttl) in alive {
            found.push(key);
            match self.by_key.get_mut(key) {
                Some(lease) if lease.epoch >= epoch => {
                    if lease.epoch == epoch && lease.ttl != ttl {
                        (lease.ttl, lease.deadline) = (ttl, now + ttl);
                    }
                }
                _ => self.grant(key, epoch, ttl, now),
            }
        }
        if self.by_key.len() == found.len() {
            return Vec::new();
        }
        let found = BTreeSet::from_iter(found);
        let gone = self.by_key.iter().filter(|(key, _)| !found.contains(key));
        let gone: Vec<_> = gone.map(|(key, lease)| (key.clone(), lease.epoch)).collect();
        gone.into_iter().filter_map(|(key, epoch)| self.end(&key, epoch)).collect()
    }

    /// Returns the leases that are overdue both now and at the previous scan, with their epochs. A lease that is
    /// overdue for the first time is only marked as suspected. The lease of an exempt broker is not overdue.
    pub(super) fn overdue(
        &mut self,
        now: Instant,
        is_exempt: impl Fn(&BrokerKey) -> bool,
    ) -> Vec<(BrokerKey, Index)> {
        let mut overdue = Vec::new();
        for (key, lease) in &mut self.by_key {
            if lease.state != LeaseState::Live {
                continue;
            }
            let is_late = lease.deadline < now && !is_exempt(key);
            if is_late && lease.suspected {
                overdue.push((key.clone(), lease.epoch));
            }
            lease.suspected = is_late;
        }
        overdue
    }

    /// Forgets which leases were overdue, after a scan was skipped. A lease must again be overdue in two consecutive
    /// scans.
    pub(super) fn forget_suspects(&mut self) {
        self.by_key.values_mut().for_each(|lease| lease.suspected = false);
    }

    /// Marks a lease as expiring, before its expiry is proposed. `false` means that this epoch has no lease, it is
    /// expiring already, or it was renewed after the time `unless_renewed_after`.
    pub(super) fn mark_expiring(
        &mut self,
        key: &BrokerKey,
        epoch: Index,
        unless_renewed_after: Option<Instant>,
    ) -> bool {
        let Some(lease) = self.lease_in(key, epoch, LeaseState::Live) else { return false };
        if unless_renewed_after.is_some_and(|since| lease.deadline > since + lease.ttl) {
            return false;
        }
        lease.state = LeaseState::Expiring;
        true
    }

    /// Notes whether the broker's connections and port show that its process has ended.
    pub(super) fn set_process_ended(&mut self, key: &BrokerKey, epoch: Index, process_ended: bool) {
        if let Some(lease) = self.lease_in(key, epoch, LeaseState::Live) {
            lease.process_ended = process_ended;
        }
    }

    /// Records that the outcome of the proposed expiry is unknown.
    pub(super) fn mark_expiry_unknown(&mut self, key: &BrokerKey, epoch: Index, now: Instant) {
        if let Some(lease) = self.lease_in(key, epoch, LeaseState::Expiring) {
            lease.state = LeaseState::ExpiryUnknown { since: now };
            self.has_unknown_expiries = true;
        }
    }

    /// Makes an expiring lease live again, if its expiry was not applied. The deadline stays, so an overdue lease is
    /// still overdue.
    pub(super) fn cancel_expiry(&mut self, key: &BrokerKey, epoch: Index) {
        if let Some(lease) = self.lease_in(key, epoch, LeaseState::Expiring) {
            lease.state = LeaseState::Live;
        }
    }

    fn lease_in(&mut self, key: &BrokerKey, epoch: Index, state: LeaseState) -> Option<&mut Lease> {
        let lease = self.by_key.get_mut(key)?;
        (lease.epoch == epoch && lease.state == state).then_some(lease)
    }

    /// Removes the broker's lease, if it belongs to `epoch` or an earlier epoch. Returns `None` if
    /// the broker has no lease, or one of a later epoch.
    pub(super) fn end(&mut self, key: &BrokerKey, epoch: Index) -> Option<EndedLease> {
        if self.by_key.get(key)?.epoch > epoch {
            return None;
        }
        let lease = self.by_key.remove(key)?;
        Some(EndedLease { key: key.clone(), ttl: lease.ttl })
    }

    /// The brokers that have not renewed for more than half their ttl, or have lost their process.
    pub(super) fn missing(&self, now: Instant) -> impl Iterator<Item = &BrokerKey> {
        let is_missing =
            move |lease: &Lease| lease.process_ended || lease.deadline < now + lease.ttl / 2;
        self.by_key.iter().filter(move |(_, lease)| is_missing(lease)).map(|(key, _)| key)
    }
}

/// The ttl of a registration, capped at 366 days so that its deadline cannot overflow. An earlier release may have
/// written a longer ttl to the log.
pub(super) fn ttl_of(ttl_ms: u64) -> Duration {
    Duration::from_millis(ttl_ms).min(Duration::from_hours(366 * 24))
}

#[cfg(test)]
mod tests;
