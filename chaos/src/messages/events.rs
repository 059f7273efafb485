//! What producers and consumers were told, and what the brokers' logs hold. The checkers know a run only from this.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::history::{Call, Operation, Outcome, Place};

/// One thing that a client has learned or done. `id` is a message's body, which no other message of the run has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(crate) enum Event {
    /// A send was answered with `SEND_OK`.
    Acknowledged { id: String, place: Place },
    /// A send has failed, and the producer says that the message was surely not stored.
    Refused { id: String, why: String },
    /// A message may have been stored. It is not sent again.
    Unknown { id: String, why: String },
    /// A consumer has processed a message, and has not told its broker yet.
    Handled { group: String, id: String, place: Place },
    /// A broker has reported a group's progress. Messages that were handled before that answer precede this event.
    Progress { group: String, place: Place },
    /// A broker has acknowledged a group's progress.
    Committed { group: String, place: Place },
    /// Progress was sent without an acknowledgement. It may be stored at any later time.
    CommitUnknown { group: String, place: Place },
}

impl Event {
    /// What the producer of this message was told.
    pub(super) fn of_send(id: String, outcome: Outcome) -> Event {
        match outcome {
            Outcome::Answered(answer) => {
                let place = *answer.place.expect("an acknowledged send has a place");
                Event::Acknowledged { id, place }
            }
            Outcome::Refused(why) => Event::Refused { id, why },
            Outcome::Unknown(why) => Event::Unknown { id, why },
        }
    }
}

/// An event with its time.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// When it was written down, since the clients began. The checkers use only the order of entries.
    pub(crate) at_ms: u64,
    #[serde(flatten)]
    pub(crate) event: Event,
}

impl Entry {
    /// What a producer of a run with the name service's faults was told. `None` means that this is no send.
    pub(crate) fn of_send(operation: &Operation) -> Option<Self> {
        let Call::Send(message) = &operation.call else { return None };
        let event = Event::of_send(message.id.clone(), operation.outcome.clone());
        Some(Self { at_ms: operation.ended.as_millis() as u64, event })
    }
}

/// A message in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Its body.
    pub(crate) id: String,
    /// Where consumers find it.
    pub(crate) place: Place,
    /// Its position in the commit log, in bytes.
    pub(crate) position: i64,
}

/// The log of each process, by broker name and then by process.
pub(crate) type Logs = BTreeMap<String, BTreeMap<String, Vec<Record>>>;

/// The events of a run as they come.
#[derive(Debug, smart_default::SmartDefault)]
pub(super) struct History {
    #[default(Instant::now())]
    begun: Instant,
    pub(super) entries: Mutex<Vec<Entry>>,
}

impl History {
    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    pub(super) fn add(&self, event: Event) {
        let at_ms = u64::try_from(self.now().as_millis()).unwrap_or(u64::MAX);
        self.entries.lock().push(Entry { at_ms, event });
    }
}
