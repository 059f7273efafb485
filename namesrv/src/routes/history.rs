//! The last changes of the tables: what was done, when, by whom, and to which topics.
//!
//! No command's outcome depends on the history, so no digest holds it. Each replica derives it from the log entries that it applies.
//! Snapshots carry it once the cluster's version allows that.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;

use super::command::Caller;
use super::content::hash_of;
use super::events::Summary;
use super::row::Name;

/// How many events are kept.
const EVENTS_MAX: usize = 10_000;
/// How many topics one event names.
const TOPICS_OF_EVENT_MAX: usize = 1_000;
/// How many topics all events name together.
const TOPICS_MAX: usize = 100_000;

/// A log entry that has changed something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) index: Index,
    /// Milliseconds since 1970. `None` means that neither the log nor this replica knows it.
    pub(crate) time_ms: Option<u64>,
    /// Who asked for the change. `None` means that the log entry names no caller.
    pub(crate) caller: Option<Caller>,
    pub(crate) summary: Summary,
    /// The topics whose queues have changed, up to `TOPICS_OF_EVENT_MAX`.
    pub(crate) topics: Vec<Name>,
    /// How many topics have changed, including those not in `topics`.
    pub(crate) topic_count: usize,
}

impl Event {
    /// Whether it is known to have changed the queues of this topic.
    pub(crate) fn names(&self, topic: &str) -> bool {
        self.topics.iter().any(|named| **named == *topic)
    }

    /// Whether it has changed more topics than it names.
    pub(crate) fn is_cut(&self) -> bool {
        self.topic_count > self.topics.len()
    }

    /// The broker name that it is about.
    pub(crate) fn broker(&self) -> Option<&str> {
        (self.summary.action.names().0 == "broker").then_some(&*self.summary.subject)
    }
}

/// The last events. Cloning takes constant time between two commands.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    events: OrdMap<Index, Arc<Event>>,
    /// Events up to this index are not known.
    floor: Index,
    /// How many topics `events` name.
    named: usize,
    /// The topics that the present command has changed so far, and their number.
    pub(super) touched: (Vec<Name>, usize),
    /// The time of events whose log entry has none.
    pub(super) now_ms: Option<u64>,
}

impl History {
    /// A history that begins after this index.
    pub(super) fn after(floor: Index) -> Self {
        Self { floor, ..Self::default() }
    }

    /// Events up to this index are not known.
    pub(crate) fn floor(&self) -> Index {
        self.floor
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Arc<Event>> {
        self.events.get(&index)
    }

    /// The events after this index, the oldest first.
    pub(crate) fn since(&self, index: Index) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        self.events.range(index.saturating_add(1)..).map(|(_, event)| event)
    }

    /// A checksum over the floor and all events.
    pub(super) fn checksum(&self) -> u64 {
        self.events.values().map(hash_of).fold(hash_of(&self.floor), u64::wrapping_add)
    }

    /// All events, the oldest first.
    pub(super) fn into_events(self) -> impl Iterator<Item = Arc<Event>> + Send {
        self.events.into_iter().map(|(_, event)| event)
    }

    /// Notes that the present command has changed the queues of this topic.
    pub(super) fn touch(&mut self, topic: &Name) {
        let (topics, count) = &mut self.touched;
        // A command about one topic changes it once for each broker.
        if topics.last() != Some(topic) {
            *count += 1;
            if topics.len() < TOPICS_OF_EVENT_MAX {
                topics.push(topic.clone());
            }
        }
    }

    /// Ends the present command. Without a summary it has done nothing that the history keeps.
    pub(super) fn record(
        &mut self,
        index: Index,
        summary: Option<Summary>,
        caller: Option<Caller>,
        time_ms: Option<u64>,
    ) {
        let (topics, topic_count) = std::mem::take(&mut self.touched);
        if let Some(summary) = summary {
            let time_ms = time_ms.or(self.now_ms);
            self.push(Arc::new(Event { index, time_ms, caller, summary, topics, topic_count }));
        }
    }

    /// Adds the newest event, and forgets the oldest ones beyond the limits.
    pub(super) fn push(&mut self, event: Arc<Event>) {
        self.named += event.topics.len();
        self.events.insert(event.index, event);
        while (self.events.len() > EVENTS_MAX || self.named > TOPICS_MAX)
            && let Some(oldest) = self.events.get_min().map(|(index, _)| *index)
        {
            self.named -= self.events.remove(&oldest).map_or(0, |event| event.topics.len());
            self.floor = oldest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::Action;

    fn record(history: &mut History, index: Index, topics: usize) {
        (0..topics).for_each(|number| history.touch(&format!("T{number}").into()));
        let summary = Summary { action: Action::Expired, subject: "a".into(), detail: "".into() };
        history.record(index, Some(summary), None, None);
    }

    #[test]
    fn the_oldest_events_are_forgotten_and_raise_the_floor() {
        let mut history = History::default();
        (1..=EVENTS_MAX as u64 + 5).for_each(|index| record(&mut history, index, 0));
        assert_eq!((history.floor(), history.since(0).count()), (5, EVENTS_MAX));
        assert_eq!(history.since(0).next().map(|event| event.index), Some(6));
    }

    #[test]
    fn events_with_many_topics_take_bounded_memory() {
        let mut history = History::default();
        (1..=103).for_each(|index| record(&mut history, index, TOPICS_OF_EVENT_MAX + 7));
        assert_eq!((history.floor(), history.named), (3, TOPICS_MAX));
        let event = history.get(103).expect("the newest");
        assert!(event.is_cut() && event.names("T0") && !event.names("T1003"));
        assert_eq!(event.topic_count, TOPICS_OF_EVENT_MAX + 7);
    }
}
