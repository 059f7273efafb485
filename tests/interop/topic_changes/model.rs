//! What all brokers must hold of all topics, by what callers were told, and the verdict on what is
//! seen at a quiet moment. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::share::{Event, Queues, Seen, Share, Wrong};

/// The names of a topic and of a broker.
pub(crate) type Place = (String, String);

/// Topics by broker, as a replica's routes or the brokers' own tables have them.
pub(crate) type Table = BTreeMap<Place, Queues>;

/// All that is seen at a quiet moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    /// What each replica answers.
    pub(crate) routes: BTreeMap<u64, Table>,
    /// What the brokers themselves have.
    pub(crate) brokers: Table,
    /// The messages that consumers read: number and queue.
    pub(crate) messages: BTreeMap<Place, Vec<(u64, u32)>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A replica's route and the broker's own table differ.
    Differ { place: Place, replica: u64, route: Option<Queues>, broker: Option<Queues> },
    /// The broker has something else than callers were told.
    Broken { place: Place, wrong: Wrong },
    /// A call failed although nothing was broken.
    Refused { place: Place, why: String },
    /// Somebody does not answer, although nothing is broken any more.
    Unseen(String),
}

impl Fault {
    pub(crate) fn topic(&self) -> &str {
        match self {
            Self::Differ { place, .. }
            | Self::Broken { place, .. }
            | Self::Refused { place, .. } => &place.0,
            Self::Unseen(_) => "",
        }
    }
}

/// The places where a replica's routes differ from the brokers' own tables.
pub(crate) fn differences(routes: &BTreeMap<u64, Table>, brokers: &Table) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (replica, table) in routes {
        for place in BTreeSet::from_iter(table.keys().chain(brokers.keys())) {
            let (route, broker) = (table.get(place).copied(), brokers.get(place).copied());
            if route != broker {
                let (place, replica) = (place.clone(), *replica);
                faults.push(Fault::Differ { place, replica, route, broker });
            }
        }
    }
    faults
}

/// What callers were told of all topics on all brokers.
#[derive(Debug, Default)]
pub(crate) struct Model {
    shares: BTreeMap<Place, Share>,
    next_message: u64,
}

impl Model {
    pub(crate) fn number(&mut self) -> u64 {
        self.next_message += 1;
        self.next_message - 1
    }

    /// All that may be true of a topic on a broker.
    pub(crate) fn share(&mut self, place: &Place) -> &mut Share {
        self.shares.entry(place.clone()).or_default()
    }

    /// The events that a broker may get if it learns of this one late. The fields that a change does not name were
    /// filled in when the change was made.
    pub(crate) fn as_told_later(&self, place: &Place, event: Event) -> Vec<Event> {
        let (Event::Put(_), Some(share)) = (event, self.shares.get(place)) else {
            return vec![event];
        };
        share.possible().into_iter().flatten().map(|queues| Event::Put(queues.into())).collect()
    }

    /// These events happened to a topic on a broker, at the same time if there are several.
    pub(crate) fn happened(&mut self, place: &Place, together: &[Event]) -> Result<(), Fault> {
        let since = together.iter().filter_map(Event::message).min().unwrap_or(self.next_message);
        let happened = self.share(place).happened(together, since);
        happened.map_err(|wrong| Fault::Broken { place: place.clone(), wrong })
    }

    /// The outcome of a call is unknown.
    pub(crate) fn may_happen(&mut self, place: &Place, event: Event) {
        let since = self.next_message;
        self.share(place).may_happen(event, since);
    }

    /// All that is wrong with what is seen.
    pub(crate) fn judge(&self, view: &View) -> Vec<Fault> {
        let mut faults = differences(&view.routes, &view.brokers);
        let places = self.shares.keys().chain(view.brokers.keys()).chain(view.messages.keys());
        for place in BTreeSet::from_iter(places) {
            let share = self.shares.get(place).cloned().unwrap_or_default();
            let wrong = share.wrong(&seen(view, place)).into_iter();
            faults.extend(wrong.map(|wrong| Fault::Broken { place: place.clone(), wrong }));
        }
        faults
    }

    /// Takes a view that has no faults as the truth from now on.
    pub(crate) fn accept(&mut self, view: &View) {
        for (place, share) in &mut self.shares {
            share.accept(&seen(view, place));
        }
    }
}

fn seen(view: &View, place: &Place) -> Seen {
    Seen {
        queues: view.brokers.get(place).copied(),
        messages: view.messages.get(place).cloned().unwrap_or_default(),
    }
}
