//! Brokers that have lost a connection to some replica, as the leader was told, and when it asks about them. The
//! functions are pure: `now` is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_raft::machine::{Index, Term};
use tokio::time::Instant;

use crate::routes::command::BrokerKey;

/// When a load balancer has closed the connections of many brokers, each is dialled again and again until it is back.
/// With this pause per broker, no more than a thousand are dialled in a second.
const PAUSE_PER_BROKER: Duration = Duration::from_millis(1);

/// When the leader has found a broker gone but could not remove it, it asks again after the grace divided by this.
const FIRST_RETRY_DIVISOR: u32 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DisconnectedBroker {
    /// The epoch of the broker's live registration when the leader was told.
    epoch: Index,
    /// When the leader was told last.
    told: Instant,
    /// When the last direct report arrived: see [`Disconnected::add`].
    told_directly: Instant,
    /// When the leader asks about it next. It is not removed before this time.
    due: Instant,
    /// One grace after the first report. A replica that was restarted or removed cannot say when its connections
    /// ended, so `due` is never moved before this time.
    first_due: Instant,
    /// The value of `due` before a further report postponed it. The members are still asked at this earlier time,
    /// because that report may have been delayed.
    due_before: Option<Instant>,
    /// Whether the members are being asked about it.
    is_asked_about: bool,
    /// When the leader first asked and found the broker gone. `None` means that the latest answers do not show that it
    /// is gone.
    found_gone: Option<Instant>,
    /// Whether the grace of its last report has passed without a decision, so that `due` is only the next retry.
    is_retried: bool,
}

/// The disconnected brokers that the leader was told of in its term.
#[derive(Debug)]
pub(crate) struct Disconnected {
    grace: Duration,
    term: Term,
    brokers: BTreeMap<BrokerKey, DisconnectedBroker>,
}

impl Disconnected {
    /// A disconnected broker has this grace to come back. With a grace of zero, disconnections are ignored.
    pub(crate) fn new(grace: Duration) -> Self {
        Self { grace, term: 0, brokers: BTreeMap::new() }
    }

    /// Records the term that this replica leads. Reports of earlier terms are dropped, because the replicas send them
    /// again.
    pub(crate) fn set_term(&mut self, term: Term) {
        if term > self.term {
            self.term = term;
            self.brokers.clear();
        }
    }

    /// Records a direct report: this broker has lost its connection to the reporting replica. The grace starts again,
    /// except while the members are being asked about the broker or after it was found gone. In those cases the report
    /// may just be late, from a replica that was out of contact, so the grace is extended only if the answers show that
    /// the broker may be alive.
    pub(crate) fn add(&mut self, key: &BrokerKey, epoch: Index, now: Instant) {
        if self.grace.is_zero() {
            return;
        }
        let due = now + self.grace;
        match self.brokers.get_mut(key) {
            Some(entry) if entry.epoch == epoch => {
                (entry.told, entry.told_directly, entry.is_retried) = (now, now, false);
                if !entry.is_asked_about && entry.found_gone.is_none() {
                    entry.due_before.get_or_insert(entry.due);
                    entry.due = due;
                }
            }
            former => {
                let entry = DisconnectedBroker {
                    epoch,
                    told: now,
                    told_directly: now,
                    due,
                    first_due: due,
                    due_before: None,
                    is_asked_about: former.is_some_and(|former| former.is_asked_about),
                    found_gone: None,
                    is_retried: false,
                };
                self.brokers.insert(key.clone(), entry);
            }
        }
    }

    /// Records an indirect report: this broker had a connection to another replica, which has ended or does not answer.
    /// That does not extend the grace of a broker that is disconnected already.
    pub(crate) fn add_indirect(&mut self, key: &BrokerKey, epoch: Index, now: Instant) {
        match self.brokers.get_mut(key).filter(|entry| entry.epoch == epoch) {
            Some(entry) => entry.told = now,
            None => self.add(key, epoch, now),
        }
    }

    /// When the members must be asked next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let waiting = self.brokers.values().filter(|entry| !entry.is_asked_about);
        waiting.map(DisconnectedBroker::next).min()
    }

    /// The brokers to ask about now, at most `max`, in the order in which they are due. The grace of some has not
    /// passed yet: the brake must count them before the first lease ends. It already counts those that were found gone.
    pub(crate) fn take(&mut self, max: usize, now: Instant) -> Vec<(BrokerKey, Index)> {
        // A broker that was found gone takes no others along again. They were asked about when it was found.
        let due =
            self.brokers.values().filter(|entry| !entry.is_asked_about && entry.next() <= now);
        let only_repeats = due.map(|entry| entry.found_gone.is_some()).min() == Some(true);
        let is_waiting = |entry: &DisconnectedBroker| {
            let is_known = only_repeats || entry.found_gone.is_some();
            let ahead = if is_known { Duration::ZERO } else { self.grace };
            !entry.is_asked_about && entry.due <= now + ahead
        };
        let waiting = self.brokers.iter_mut().filter(|(_, entry)| is_waiting(entry));
        let mut waiting: Vec<_> = waiting.collect();
        waiting.sort_by_key(|(_, entry)| entry.due);
        let taken = waiting.into_iter().take(max).map(|(key, entry)| {
            (entry.is_asked_about, entry.due_before) = (true, None);
            (key.clone(), entry.epoch)
        });
        taken.collect()
    }

    /// Whether its grace has passed.
    pub(crate) fn is_due(&self, key: &BrokerKey, epoch: Index, now: Instant) -> bool {
        self.brokers.get(key).is_some_and(|of| of.epoch == epoch && of.due <= now)
    }

    /// Schedules another inquiry, because the answers to the one at `asked` decided nothing. If the grace had passed by
    /// then, the next inquiry waits for another grace. So brokers that were asked about together stay together, and
    /// do not each begin an inquiry about all.
    pub(crate) fn retry_undecided(&mut self, key: &BrokerKey, asked: Instant) {
        let pause = self.grace.max(self.paced());
        if let Some(entry) = self.brokers.get_mut(key) {
            entry.not_found_gone(self.grace);
            if entry.due <= asked || entry.is_retried {
                (entry.due, entry.is_retried) = (entry.due.max(asked + pause), true);
            }
        }
    }

    /// Schedules another inquiry, because the one at `asked` found the broker gone but its lease does not end yet. If
    /// its grace had passed, the usual reason is a last registration that was still on its way. So the first retry
    /// comes soon.
    pub(crate) fn retry_gone(&mut self, key: &BrokerKey, epoch: Index, asked: Instant) {
        let paced = self.paced();
        let Some(entry) = self.brokers.get_mut(key) else { return };
        entry.is_asked_about = false;
        if entry.epoch != epoch {
            return;
        }
        if entry.due <= asked {
            let is_first = entry.found_gone.is_none();
            let pause = if is_first { self.grace / FIRST_RETRY_DIVISOR } else { self.grace };
            entry.due = asked + paced.max(pause);
        }
        entry.found_gone.get_or_insert(asked);
    }

    /// Records when a replica heard this broker. If that was after it was found gone, it may be alive behind a
    /// firewall that rejects. Then its grace counts from that time or from the last closed connection, whichever is later.
    pub(crate) fn heard(&mut self, key: &BrokerKey, heard: Instant) {
        let Some(entry) = self.brokers.get_mut(key) else { return };
        if entry.found_gone.take_if(|found_gone| *found_gone < heard).is_some() {
            entry.due = entry.due.max(entry.told_directly.max(heard) + self.grace);
        }
    }

    /// Records when the last connection of a broker that is gone was closed, as all members agree. Its grace counts
    /// from then or from the first report, whichever is later, however late the other reports came.
    pub(crate) fn closed(&mut self, key: &BrokerKey, epoch: Index, closed: Instant) {
        let is_first_finding =
            |of: &&mut DisconnectedBroker| of.epoch == epoch && of.found_gone.is_none();
        if let Some(entry) = self.brokers.get_mut(key).filter(is_first_finding) {
            entry.due = entry.due.min(entry.first_due.max(closed + self.grace));
        }
    }

    /// How long it takes to ask about all disconnected brokers, at `PAUSE_PER_BROKER` each.
    fn paced(&self) -> Duration {
        PAUSE_PER_BROKER * u32::try_from(self.brokers.len()).unwrap_or(u32::MAX)
    }

    /// Forgets a broker that is back, or whose registration has ended or is being ended. Reports that came after the
    /// question was `asked`, or that are about a later registration, stay.
    pub(crate) fn remove(&mut self, key: &BrokerKey, epoch: Index, asked: Instant) {
        if let Some(entry) = self.brokers.get_mut(key) {
            entry.not_found_gone(self.grace);
            if entry.epoch <= epoch && entry.told <= asked {
                self.brokers.remove(key);
            }
        }
    }

    /// Forgets all brokers. It is called when this replica no longer leads.
    pub(crate) fn clear(&mut self) {
        self.brokers.clear();
    }
}

impl DisconnectedBroker {
    /// When the members must be asked about it.
    fn next(&self) -> Instant {
        self.due.min(self.due_before.unwrap_or(self.due))
    }

    /// Records that the answers have arrived and that the broker may be alive. The last report then gets its whole
    /// grace.
    fn not_found_gone(&mut self, grace: Duration) {
        (self.is_asked_about, self.found_gone) = (false, None);
        self.due = self.due.max(self.told + grace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::master;

    const EPOCH: Index = 50;
    const GRACE: Duration = Duration::from_secs(1);

    /// The leader is told of these brokers at the returned time.
    fn reported<'n>(names: impl IntoIterator<Item = &'n str>) -> (Disconnected, Instant) {
        let (mut lost, start) = (Disconnected::new(GRACE), Instant::now());
        names.into_iter().for_each(|name| lost.add(&master(name), EPOCH, start));
        (lost, start)
    }

    #[test]
    fn nobody_is_due_before_the_grace_of_its_last_lost_connection() {
        let (mut lost, start) = reported(["a"]);
        lost.add(&master("b"), EPOCH, start + GRACE / 2);
        assert_eq!(lost.next_due(), Some(start + GRACE));
        lost.add(&master("a"), EPOCH, start + GRACE * 3 / 4);
        assert_eq!(lost.next_due(), Some(start + GRACE), "that report may have been late");
        assert_eq!(lost.take(9, start + GRACE), [(master("b"), EPOCH), (master("a"), EPOCH)]);
        let again = lost.take(9, start + GRACE);
        assert_eq!((lost.next_due(), again), (None, vec![]), "they are asked about");
        let now = start + GRACE * 3 / 2;
        assert!(lost.is_due(&master("b"), EPOCH, now) && !lost.is_due(&master("a"), EPOCH, now));
        lost.retry_undecided(&master("a"), now);
        assert_eq!(lost.next_due(), Some(start + GRACE * 7 / 4), "its own grace");
        lost.retry_undecided(&master("b"), now);
        assert!(!lost.is_due(&master("b"), EPOCH, now), "another one");
        assert_eq!(lost.take(1, now), [(master("a"), EPOCH)]);
    }

    #[test]
    fn the_grace_counts_from_the_closed_connection_and_not_from_its_late_report() {
        let start = Instant::now();
        let (reported, asked) = (start + GRACE * 7 / 10, start + GRACE);
        for closed in [start, reported] {
            let (mut lost, key) = (Disconnected::new(GRACE), master("a"));
            lost.add(&key, EPOCH, start);
            lost.add(&key, EPOCH, reported);
            assert_eq!(lost.next_due(), Some(asked));
            lost.take(9, asked);
            lost.closed(&key, EPOCH, closed);
            assert_eq!(lost.is_due(&key, EPOCH, asked), closed == start);
            assert!(lost.is_due(&key, EPOCH, closed + GRACE));
        }
    }

    #[test]
    fn a_replica_that_falls_silent_gives_nobody_more_time() {
        let (mut lost, start) = reported(["a"]);
        let asked = start + GRACE / 4;
        for name in ["a", "b"] {
            lost.add_indirect(&master(name), EPOCH, start + GRACE / 2);
        }
        assert_eq!(lost.next_due(), Some(start + GRACE));
        lost.remove(&master("a"), EPOCH, asked);
        assert_eq!(lost.take(9, start + GRACE).len(), 2, "the answer was of before");
        assert!(!lost.is_due(&master("b"), EPOCH, start + GRACE));
        lost.add_indirect(&master("a"), EPOCH + 1, start + GRACE);
        let is_due = |epoch, graces| lost.is_due(&master("a"), epoch, start + graces * GRACE);
        assert!(!is_due(EPOCH + 1, 1) && is_due(EPOCH + 1, 2) && !is_due(EPOCH, 2), "a new epoch");
    }

    #[test]
    fn a_late_report_gives_more_time_only_to_a_broker_that_may_be_alive() {
        let (mut lost, start) = reported(["gone", "alive"]);
        let (asked, late) = (start + GRACE, start + GRACE * 11 / 10);
        let [gone, alive] = [master("gone"), master("alive")];
        lost.take(9, asked);
        lost.add(&gone, EPOCH, late);
        lost.add(&alive, EPOCH, late);
        assert!(lost.is_due(&gone, EPOCH, late));
        lost.retry_undecided(&alive, asked);
        assert_eq!(lost.next_due(), Some(late + GRACE));

        lost.retry_gone(&gone, EPOCH, asked);
        lost.add(&gone, EPOCH, late);
        assert_eq!(lost.next_due(), Some(asked + GRACE / FIRST_RETRY_DIVISOR));
        lost.heard(&gone, start);
        lost.closed(&gone, EPOCH, start);
        assert_eq!(lost.next_due(), Some(asked + GRACE / FIRST_RETRY_DIVISOR), "that was before");
        lost.retry_gone(&gone, EPOCH, late);
        assert_eq!(lost.next_due(), Some(late + GRACE), "only one retry comes soon");
    }

    /// A broker may die while the first question about it is under way, just after its last registration.
    #[test]
    fn a_broker_that_spoke_after_it_was_found_gone_gets_one_grace_from_then() {
        let start = Instant::now();
        let (asked, spoke) = (start + GRACE / 2, start + GRACE * 6 / 10);
        for (told, due) in [(start, spoke + GRACE), (start + GRACE, start + 2 * GRACE)] {
            let (mut lost, key) = (Disconnected::new(GRACE), master("a"));
            lost.add(&key, EPOCH, start);
            lost.take(9, asked);
            lost.retry_gone(&key, EPOCH, asked);
            lost.add(&key, EPOCH, told);
            lost.add_indirect(&key, EPOCH, start + GRACE);
            lost.take(9, start + GRACE);
            lost.heard(&key, spoke);
            assert!(!lost.is_due(&key, EPOCH, start + GRACE));
            lost.retry_gone(&key, EPOCH, start + GRACE);
            assert_eq!(lost.next_due(), Some(due));
            lost.heard(&key, spoke);
            assert!(lost.is_due(&key, EPOCH, due));
        }
    }

    #[test]
    fn many_are_asked_about_one_after_the_other() {
        let names: Vec<String> = (0..5_000).map(|number| format!("b{number}")).collect();
        let (mut lost, start) = reported(names.iter().map(String::as_str));
        let asked = start + GRACE;
        assert_eq!(lost.take(4_000, asked).len(), 4_000);
        names.iter().for_each(|name| lost.retry_undecided(&master(name), asked));
        assert_eq!(lost.take(9, asked + 3 * GRACE), []);
        assert_eq!(lost.next_due(), Some(asked + 5 * GRACE));
    }

    #[test]
    fn brokers_that_were_reported_one_by_one_are_each_asked_about_once_a_grace() {
        for first_gone in ["b", "b2", "c"] {
            let (mut lost, start) = reported([]);
            for number in 0..40 {
                lost.add(&master(&format!("b{number}")), EPOCH, start + GRACE * number / 40);
            }
            let mut questions = 0;
            while let Some(now) = lost.next_due().filter(|due| *due < start + 13 * GRACE) {
                for (key, epoch) in lost.take(99, now) {
                    questions += usize::from(now >= start + 3 * GRACE);
                    match *key.name >= *first_gone {
                        true => lost.retry_gone(&key, epoch, now),
                        false => lost.retry_undecided(&key, now),
                    }
                }
            }
            assert_eq!(questions, 40 * 10, "gone from {first_gone} on");
        }
    }

    #[test]
    fn what_was_told_during_the_question_or_of_a_later_registration_stays() {
        let (mut lost, start) = reported(["a"]);
        lost.take(9, start);
        lost.add(&master("a"), EPOCH + 1, start);
        assert_eq!(lost.take(9, start), [], "one question at a time");
        lost.remove(&master("a"), EPOCH, start);
        assert_eq!(lost.take(9, start), [(master("a"), EPOCH + 1)]);
        let asked = start + GRACE;
        lost.add(&master("a"), EPOCH + 1, asked + GRACE / 10);
        lost.remove(&master("a"), EPOCH + 1, asked);
        let taken = lost.take(9, asked + GRACE);
        assert_eq!(taken, [(master("a"), EPOCH + 1)], "its last connection has ended since");
        lost.remove(&master("a"), EPOCH + 1, asked + GRACE);
        assert_eq!(lost.next_due(), None);
    }

    #[test]
    fn a_new_term_begins_with_nobody_and_without_a_grace_nothing_is_kept() {
        let (mut lost, start) = reported([]);
        lost.set_term(1);
        lost.add(&master("a"), EPOCH, start);
        lost.set_term(1);
        assert_eq!(lost.next_due(), Some(start + GRACE));
        lost.set_term(2);
        assert_eq!(lost.next_due(), None);
        let mut lost = Disconnected::new(Duration::ZERO);
        lost.add(&master("a"), EPOCH, start);
        assert_eq!(lost.next_due(), None);
    }
}
