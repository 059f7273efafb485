//! The possible states of one topic on one broker. Pure.
//!
//! A call whose outcome is unknown may have been carried out, may still be, or may never be. So a
//! [`Share`] holds all states that fit what callers were told. Each further answer, and each
//! look at a quiet moment, rules some of them out.

use std::collections::{BTreeMap, BTreeSet};

use signpost_remoting::perm::READ;

/// A topic's queue counts and permission, in a route or in a broker's own table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub(crate) struct Queues {
    #[serde(rename = "readQueueNums")]
    pub(crate) read: u32,
    #[serde(rename = "writeQueueNums")]
    pub(crate) write: u32,
    pub(crate) perm: u32,
}

impl Queues {
    /// The values that a new topic gets for the fields that a change does not name.
    const DEFAULT: Self = Self { read: 16, write: 16, perm: 6 };

    /// Whether consumers can read this queue.
    pub(crate) fn shows(self, queue: u32) -> bool {
        self.perm & READ != 0 && queue < self.read
    }
}

/// What a caller asks a topic to be. What is not named stays as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wish {
    pub(crate) read: Option<u32>,
    pub(crate) write: Option<u32>,
    pub(crate) perm: Option<u32>,
}

impl From<Queues> for Wish {
    fn from(queues: Queues) -> Self {
        Self { read: Some(queues.read), write: Some(queues.write), perm: Some(queues.perm) }
    }
}

impl Wish {
    /// The same wish, with a value for every field that it does not name.
    pub(crate) fn named(self) -> Self {
        self.on(Some(Queues { read: 1, write: 1, perm: 6 })).into()
    }

    /// The queues of a topic after this change.
    pub(crate) fn on(self, before: Option<Queues>) -> Queues {
        let before = before.unwrap_or(Queues::DEFAULT);
        let write = self.write.unwrap_or(before.write);
        // Every write queue is also a read queue, unless the caller has named the number of read queues.
        let read = self.read.unwrap_or(before.read.max(write));
        Queues { read, write, perm: self.perm.unwrap_or(before.perm) }
    }
}

/// What happens to a topic on a broker. Messages have numbers that grow with time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// It is created or changed.
    Put(Wish),
    /// It is deleted, with its messages.
    Deleted,
    /// This message is acknowledged: there is such a topic.
    Sent(u64),
    /// The same, and if there was no such topic the message has made it.
    SentOrMade(u64, Queues),
    /// A message that was not acknowledged has made the topic, if there was none.
    Made(Queues),
}

/// A topic from its creation to its deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Life {
    /// Messages with lower numbers belong to earlier lives.
    since: u64,
    queues: Queues,
}

impl Event {
    /// The number of the message that it acknowledges.
    pub(crate) fn message(&self) -> Option<u64> {
        match self {
            Self::Sent(number) | Self::SentOrMade(number, _) => Some(*number),
            Self::Put(_) | Self::Deleted | Self::Made(_) => None,
        }
    }

    /// The topic's state after this event, or `None` if the event cannot happen in this state. A life that begins now has
    /// messages from number `since` on.
    fn on(self, life: Option<Life>, since: u64) -> Option<Option<Life>> {
        let begin = |since, queues| life.unwrap_or(Life { since, queues });
        match self {
            Self::Put(wish) => {
                let queues = wish.on(life.map(|life| life.queues));
                Some(Some(Life { queues, ..begin(since, queues) }))
            }
            Self::Deleted => Some(None),
            Self::Sent(_) => life.map(Some),
            Self::SentOrMade(number, queues) => Some(Some(begin(number, queues))),
            Self::Made(queues) => Some(Some(begin(since, queues))),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Message {
    queue: u32,
    /// It was acknowledged, or seen: it must not be lost. Any other one may be there or not, and may come
    /// later than it was sent, into the next topic of that name.
    is_kept: bool,
}

/// What is seen of a topic on a broker at a quiet moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// As the broker has it; none if it has no such topic.
    pub(crate) queues: Option<Queues>,
    /// The messages that a consumer reads: number and queue.
    pub(crate) messages: Vec<(u64, u32)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wrong {
    /// It was deleted, and is there.
    Returned(Queues),
    /// It was created and not deleted since, and is not there.
    Vanished(Queues),
    /// It is not what callers were told.
    Queues { seen: Queues, told: Queues },
    /// An acknowledged message cannot be read.
    Lost(u64),
    /// A message can be read although its topic was deleted since, and made anew.
    FromEarlierLife(u64),
    /// A message can be read more than once.
    Twice(u64),
    /// A message can be read in a queue that it was never sent to.
    Stray(u64, u32),
    /// A message was acknowledged when there was no such topic.
    IntoNothing(u64),
}

/// A topic on a broker: all that may be true of it.
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub(crate) struct Share {
    /// `None` means that there is no such topic.
    #[default([None].into())]
    states: BTreeSet<Option<Life>>,
    /// What may still happen, until the next quiet moment.
    late: BTreeSet<Event>,
    messages: BTreeMap<u64, Message>,
}

impl Share {
    /// All queues that the topic may have now. `None` means that it may not exist.
    pub(crate) fn possible(&self) -> BTreeSet<Option<Queues>> {
        self.states.iter().map(|state| state.map(|life| life.queues)).collect()
    }

    /// A message was sent to this queue. `is_kept`: it was acknowledged by a broker that knew what the
    /// name cluster knows; otherwise it may be there or not.
    pub(crate) fn sent(&mut self, number: u64, queue: u32, is_kept: bool) {
        self.messages.insert(number, Message { queue, is_kept });
    }

    /// One event happened, or two at once in either order. Lives that begin now have messages from
    /// number `since` on.
    ///
    /// # Errors
    /// When they cannot have happened; then nothing is changed.
    pub(crate) fn happened(&mut self, together: &[Event], since: u64) -> Result<(), Wrong> {
        let mut after = BTreeSet::new();
        assert!(together.len() <= 2, "more events have more orders");
        for order in [together.to_vec(), together.iter().rev().copied().collect()] {
            let (mut states, mut since) = (self.states.clone(), since);
            for event in order {
                states = self.with_late(states, since);
                states = states.into_iter().filter_map(|life| event.on(life, since)).collect();
                since = event.message().map_or(since, |number| number + 1);
            }
            after.extend(self.with_late(states, since));
        }
        if after.is_empty() {
            let number = together.iter().find_map(Event::message);
            return Err(Wrong::IntoNothing(number.unwrap_or_default()));
        }
        self.states = after;
        Ok(())
    }

    /// This event happens now, later or never.
    pub(crate) fn may_happen(&mut self, event: Event, since: u64) {
        self.late.insert(event);
        self.states = self.with_late(self.states.clone(), since);
    }

    /// These states, and all states that the late events can lead to from them.
    fn with_late(&self, mut states: BTreeSet<Option<Life>>, since: u64) -> BTreeSet<Option<Life>> {
        let mut open: Vec<Option<Life>> = states.iter().copied().collect();
        while let Some(life) = open.pop() {
            let next = self.late.iter().filter_map(|event| event.on(life, since));
            open.extend(next.filter(|next| states.insert(*next)));
        }
        states
    }

    /// What is wrong, in the possible state that explains most of what is seen.
    pub(crate) fn wrong(&self, seen: &Seen) -> Vec<Wrong> {
        let is_of_existence =
            |wrong: &Wrong| matches!(wrong, Wrong::Returned(_) | Wrong::Vanished(_));
        let each = self.states.iter().map(|state| self.wrong_if(*state, seen));
        each.min_by_key(|wrong| (wrong.iter().any(is_of_existence), wrong.len()))
            .unwrap_or_default()
    }

    fn wrong_if(&self, state: Option<Life>, seen: &Seen) -> Vec<Wrong> {
        let (life, queues) = match (state, seen.queues) {
            (None, None) => return Vec::new(),
            (None, Some(queues)) => return vec![Wrong::Returned(queues)],
            (Some(life), None) => return vec![Wrong::Vanished(life.queues)],
            (Some(life), Some(queues)) => (life, queues),
        };
        let mut wrong = Vec::new();
        if queues != life.queues {
            wrong.push(Wrong::Queues { seen: queues, told: life.queues });
        }
        let mut read = BTreeSet::new();
        for &(number, queue) in &seen.messages {
            let message = self.messages.get(&number).filter(|message| message.queue == queue);
            wrong.extend(match message {
                _ if !read.insert(number) => Some(Wrong::Twice(number)),
                Some(message) if !message.is_kept => None,
                _ if number < life.since => Some(Wrong::FromEarlierLife(number)),
                Some(_) => None,
                None => Some(Wrong::Stray(number, queue)),
            });
        }
        for (number, message) in self.messages.range(life.since..) {
            if message.is_kept && queues.shows(message.queue) && !read.contains(number) {
                wrong.push(Wrong::Lost(*number));
            }
        }
        wrong
    }

    /// Takes what is seen, which has no faults, as the truth from now on. Every call has had its effect, or never will.
    pub(crate) fn accept(&mut self, seen: &Seen) {
        self.late.clear();
        let fits = |state: &&Option<Life>| self.wrong_if(**state, seen).is_empty();
        let states: BTreeSet<Option<Life>> = self.states.iter().filter(fits).copied().collect();
        let since = states.iter().flatten().map(|life| life.since).min().unwrap_or_default();
        let read: BTreeSet<u64> = seen.messages.iter().map(|(number, _)| *number).collect();
        self.messages.retain(|number, message| {
            if seen.queues.is_some_and(|queues| !queues.shows(message.queue)) {
                return !message.is_kept || *number >= since;
            }
            message.is_kept = true;
            read.contains(number)
        });
        // Messages that came late belong to this life, too.
        let first = read.first().copied().unwrap_or(since);
        let earlier = |life: Life| Life { since: life.since.min(first), ..life };
        self.states = states.into_iter().map(|state| state.map(earlier)).collect();
    }
}
