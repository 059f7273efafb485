//! The mass-expiry brake. When very many brokers go missing at once, it is more likely that this replica is cut off
//! than that they have all ended: then nobody is removed (docs/GUARANTEES.md, "Mass-expiry brake"). The functions
//! are pure: `now` is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use derive_more::Display;
use tokio::time::Instant;

use super::leases::{EndedLease, Leases};
use crate::config::BrakeConfig;
use crate::routes::command::BrokerKey;

/// The brake holds only if at least this many brokers are missing.
const MISSING_MIN: usize = 5;

/// A broker that was removed lately.
#[derive(Debug)]
struct RecentRemoval {
    /// It counts for one ttl, until this time.
    until: Instant,
    /// Whether it expired. Other causes are unregistration, a new master, and reuse of its address.
    is_expiry: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BrakeState {
    /// The normal state: few or no brokers are missing, and expiries are allowed.
    Armed,
    /// Nobody is removed.
    Holding { since: Instant },
    /// The brake was released although too many brokers are missing. It is armed again when few enough are missing.
    Released,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
#[display("{missing} of {registered} recently registered brokers are missing")]
pub(super) struct MissingShare {
    /// Brokers that have expired within the last ttl, are silent for more than half a ttl, or whose process has ended.
    pub(super) missing: usize,
    /// All brokers that are registered, or were within the last ttl.
    pub(super) registered: usize,
}

/// Whether brokers may be removed now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrakeVerdict {
    /// They may.
    Allowed,
    /// The brake has just begun to hold.
    Engaged(MissingShare),
    /// It still holds.
    Holds(MissingShare),
    /// It has just released itself, because its maximum hold time has passed.
    TimedOut(MissingShare),
    /// Few enough brokers are missing. `was_released` is true if the brake had timed out or was released by an operator. The
    /// alarm is then not cleared, so that an operator can still see that the brake has timed out.
    Recovered { was_released: bool },
}

impl BrakeVerdict {
    pub(super) fn allows_removal(self) -> bool {
        !matches!(self, Self::Engaged(_) | Self::Holds(_))
    }
}

#[derive(Debug)]
pub(super) struct Brake {
    config: BrakeConfig,
    state: BrakeState,
    removed: BTreeMap<BrokerKey, RecentRemoval>,
}

impl Brake {
    pub(super) fn new(config: BrakeConfig) -> Self {
        Self { config, state: BrakeState::Armed, removed: BTreeMap::new() }
    }

    pub(super) fn holds(&self) -> bool {
        matches!(self.state, BrakeState::Holding { .. })
    }

    /// Arms the brake after a change of leadership: every lease has its full ttl again, so nobody is silent. Removals of
    /// the last ttl still count. Returns whether the brake held.
    pub(super) fn rearm(&mut self) -> bool {
        let held = self.holds();
        self.state = BrakeState::Armed;
        held
    }

    /// Records that a broker was removed. It counts as missing only if `is_expiry` is true.
    ///
    /// The removal may be up to `lag` old. It is ignored if `lag` exceeds the ttl, so that a replica that catches up does
    /// not mistake old removals for a mass expiry.
    pub(super) fn removed(
        &mut self,
        lease: EndedLease,
        is_expiry: bool,
        lag: Duration,
        now: Instant,
    ) {
        if lag <= lease.ttl {
            self.removed.insert(lease.key, RecentRemoval { until: now + lease.ttl, is_expiry });
        }
    }

    /// Records that a broker has registered, so that its earlier removal no longer counts.
    pub(super) fn registered(&mut self, key: &BrokerKey) {
        self.removed.remove(key);
    }

    /// Corrects the cause of a removal that is already recorded.
    pub(super) fn correct_cause(&mut self, key: &BrokerKey, is_expiry: bool) {
        if let Some(removal) = self.removed.get_mut(key) {
            removal.is_expiry = is_expiry;
        }
    }

    /// Forgets the removals of brokers that are registered again.
    pub(super) fn forget_returned(&mut self, is_registered: impl Fn(&BrokerKey) -> bool) {
        self.removed.retain(|key, _| !is_registered(key));
    }

    /// Forgets the brokers that were removed more than their ttl ago.
    pub(super) fn forget_old_removals(&mut self, now: Instant) {
        self.removed.retain(|_, removal| removal.until > now);
    }

    /// Counts the missing brokers.
    pub(super) fn count(&mut self, leases: &Leases, now: Instant) -> MissingShare {
        self.forget_old_removals(now);
        let lost = self.removed.values().filter(|removal| removal.is_expiry).count();
        MissingShare {
            missing: lost + leases.missing(now).count(),
            registered: self.removed.len() + leases.len(),
        }
    }

    /// Decides whether brokers may be removed.
    pub(super) fn judge(&mut self, leases: &Leases, now: Instant) -> BrakeVerdict {
        use BrakeState::{Armed, Holding, Released};
        let count = self.count(leases, now);
        let exceeded = count.missing >= MISSING_MIN
            && count.missing as f64 > self.config.share * count.registered as f64;
        let (next, verdict) = match self.state {
            Armed if exceeded => (Holding { since: now }, BrakeVerdict::Engaged(count)),
            Holding { .. } if !exceeded => (Armed, BrakeVerdict::Recovered { was_released: false }),
            Holding { since } if since + self.config.hold <= now => {
                (Released, BrakeVerdict::TimedOut(count))
            }
            Holding { .. } => (self.state, BrakeVerdict::Holds(count)),
            Released if !exceeded => (Armed, BrakeVerdict::Recovered { was_released: true }),
            Armed | Released => (self.state, BrakeVerdict::Allowed),
        };
        self.state = next;
        verdict
    }

    /// Releases the brake, after an operator has confirmed that the missing brokers have really ended. Returns false if
    /// the brake did not hold.
    pub(super) fn release(&mut self) -> bool {
        let held = self.holds();
        if held {
            self.state = BrakeState::Released;
        }
        held
    }
}

#[cfg(test)]
mod tests;
