//! What a master decides: how far its log is confirmed, which in-sync set it asks for, and when it refuses messages. The
//! functions are pure: time and the end of the log are arguments.
//!
//! The one rule: **every member that the name cluster may have in the set holds all that is confirmed.** So the master
//! waits for a slave from before it asks to add it, until the name cluster is known to have a later set without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// If a request to add a slave to the set was certainly not applied, the master does not ask for that slave for this long.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(500);

/// The options of a master.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rules {
    /// Whether a message is confirmed only when the whole set has it.
    pub(super) is_sync: bool,
    /// The set is never made smaller than this, and with fewer members that keep up messages are refused.
    pub(super) min: usize,
    /// A slave lags if it needs longer than this to copy what the master has written.
    pub(super) lag_max: Duration,
}

/// What the master should ask the name cluster for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NextRequest {
    /// Replace the in-sync set of this epoch with these members.
    Set(i32, BTreeSet<u64>),
    /// A new election. A request to add a slave got no answer, and that slave is gone. The request may still arrive, and
    /// only a later epoch makes it void.
    Election,
}

/// What others may know of a slave that is connected.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlaveState {
    pub(super) id: u64,
    /// The offset up to which it has the log.
    pub(super) has: u64,
    pub(super) is_in_set: bool,
    /// A slave that lags may stay in the set, so that the set keeps its minimum size.
    pub(super) keeps_up: bool,
}

/// A slave that is connected.
#[derive(Debug)]
struct Slave {
    connection: u64,
    is_learner: bool,
    has: u64,
    /// The end of the master's log at the time `since`.
    target: u64,
    since: Duration,
    /// It is near the end of the log, and is waited for, so that it gets all that is confirmed.
    is_joining: bool,
    joins_from: Duration,
}

#[derive(Debug, Default)]
pub(super) struct InSync {
    master: u64,
    rules: Rules,
    agreed: BTreeSet<u64>,
    epoch: i32,
    /// The set of the request that is under way.
    asked: BTreeSet<u64>,
    /// The members that were named in requests whose outcome is unknown. A later in-sync epoch clears this.
    doubtful: BTreeSet<u64>,
    /// Why the last request has failed.
    last_error: Option<String>,
    slaves: BTreeMap<u64, Slave>,
    /// `None` means that no slave is waited for, so all that the master has is confirmed.
    confirmed: Option<u64>,
}

impl InSync {
    /// An election makes the master the only member of the set.
    pub(super) fn new(master: u64, epoch: i32, rules: Rules) -> Self {
        Self { master, rules, agreed: [master].into(), epoch, ..Self::default() }
    }

    /// Records a slave's first report on a connection. This connection replaces any earlier one of the slave.
    pub(super) fn connected(
        &mut self,
        id: u64,
        connection: u64,
        is_learner: bool,
        end: u64,
        now: Duration,
    ) {
        let (target, since, joins_from) = (end, now, now);
        let slave =
            Slave { connection, is_learner, has: 0, target, since, is_joining: false, joins_from };
        self.slaves.insert(id, slave);
    }

    /// A slave has the log up to this offset. Returns false if a later connection of it has replaced this one.
    pub(super) fn reported(&mut self, id: u64, connection: u64, has: u64) -> bool {
        let slave = self.slaves.get_mut(&id).filter(|slave| slave.connection == connection);
        slave.map(|slave| slave.has = slave.has.max(has)).is_some()
    }

    pub(super) fn disconnected(&mut self, id: u64, connection: u64) {
        self.slaves.retain(|other, slave| (*other, slave.connection) != (id, connection));
    }

    /// The name cluster has, or had, this set in this epoch. That voids all requests that name an earlier one.
    pub(super) fn learned(&mut self, epoch: i32, members: &BTreeSet<u64>) {
        if epoch > self.epoch {
            (self.epoch, self.agreed, self.last_error) = (epoch, members.clone(), None);
            self.asked.clear();
            self.doubtful.clear();
        }
    }

    /// The request of the last [`Self::next_request`] has failed.
    pub(super) fn not_agreed(&mut self, why: &str, may_be_applied: bool, now: Duration) {
        let asked = std::mem::take(&mut self.asked);
        if asked.is_empty() {
            return;
        }
        self.last_error = Some(why.to_owned());
        if may_be_applied {
            return self.doubtful.extend(asked);
        }
        // The refused slaves must not block a request that removes another slave.
        for (_, slave) in self.slaves.iter_mut().filter(|(id, _)| asked.contains(id)) {
            (slave.is_joining, slave.joins_from) = (false, now + PAUSE_AFTER_REFUSAL);
        }
    }

    /// Updates each slave's lag, and returns the confirm offset, or `None` if no slave is waited for. No
    /// message beyond `end` may have been confirmed so far.
    pub(super) fn confirm_offset(&mut self, end: u64, now: Duration) -> Option<u64> {
        for slave in self.slaves.values_mut() {
            let behind_for = now.saturating_sub(slave.since);
            if slave.has >= slave.target {
                let is_near = slave.has >= end || behind_for <= self.rules.lag_max / 4;
                slave.is_joining |= is_near && !slave.is_learner && now >= slave.joins_from;
                (slave.target, slave.since) = (end, now);
            } else if behind_for > self.rules.lag_max {
                slave.is_joining = false;
            }
        }
        let has = |id: u64| self.slaves.get(&id).map_or(0, |slave| slave.has);
        let least = self.waited_for().map(has).min().filter(|_| self.rules.is_sync);
        self.confirmed = least.map(|least| least.max(self.confirmed.unwrap_or(end)));
        self.confirmed
    }

    /// The slaves that must have a message before it is confirmed. An id may occur more than once.
    fn waited_for(&self) -> impl Iterator<Item = u64> {
        let joining = self.slaves.iter().filter(|(_, slave)| slave.is_joining).map(|(id, _)| id);
        let all = self.agreed.iter().chain(&self.asked).chain(&self.doubtful).chain(joining);
        all.copied().filter(|id| *id != self.master)
    }

    fn keeps_up(&self, id: u64, now: Duration) -> bool {
        let in_time = |slave: &Slave| {
            slave.has >= slave.target || now.saturating_sub(slave.since) <= self.rules.lag_max
        };
        id == self.master || self.slaves.get(&id).is_some_and(in_time)
    }

    /// What to ask for next. It must be followed by [`Self::learned`] or [`Self::not_agreed`].
    pub(super) fn next_request(&mut self, now: Duration) -> Option<NextRequest> {
        let has_all = |slave: &Slave| match self.confirmed {
            Some(confirmed) => slave.has >= confirmed,
            None => !self.rules.is_sync,
        };
        let ready = self.slaves.iter().filter(|(_, slave)| slave.is_joining && has_all(slave));
        let members = self.agreed.iter().chain(ready.map(|(id, _)| id)).copied();
        let mut wanted: BTreeSet<u64> = members.filter(|id| self.keeps_up(*id, now)).collect();
        // Lagging slaves stay if the minimum needs them. Nothing is confirmed without them, so they can be elected.
        let missing = self.rules.min.saturating_sub(wanted.len());
        wanted.extend((&self.agreed - &wanted).into_iter().take(missing));
        if wanted != self.agreed {
            self.asked.clone_from(&wanted);
            return Some(NextRequest::Set(self.epoch, wanted));
        }
        if self.waited_for().all(|id| self.keeps_up(id, now)) {
            self.last_error = None;
        }
        // Only a new epoch ends the wait for a doubtful slave. An asynchronous master does not wait.
        let mut doubtful = self.doubtful.difference(&self.agreed).filter(|_| self.rules.is_sync);
        doubtful.any(|id| !self.keeps_up(*id, now)).then_some(NextRequest::Election)
    }

    /// Why messages are refused, if they are.
    pub(super) fn refusal(&self, now: Duration) -> Option<String> {
        let (count, min) =
            (self.agreed.iter().filter(|id| self.keeps_up(**id, now)).count(), self.rules.min);
        if count < min {
            return Some(format!(
                "in-sync replicas not enough: {count} of the {min} that --min-in-sync asks for; start the \
                 other members of this group"
            ));
        }
        let why = self.last_error.as_ref().filter(|_| self.rules.is_sync)?;
        let id = self.waited_for().find(|id| !self.keeps_up(*id, now))?;
        Some(format!(
            "member {id} of this group does not keep up, and the name cluster has not agreed to take it out \
             of the in-sync set, so an election could lose the message ({why})"
        ))
    }

    pub(super) fn size(&self) -> usize {
        self.agreed.len()
    }

    /// The slaves that are connected.
    pub(super) fn slaves(&self, now: Duration) -> Vec<SlaveState> {
        let state = |(&id, slave): (&u64, &Slave)| SlaveState {
            id,
            has: slave.has,
            is_in_set: self.agreed.contains(&id),
            keeps_up: self.keeps_up(id, now),
        };
        self.slaves.iter().map(state).collect()
    }
}

#[cfg(test)]
mod tests;
