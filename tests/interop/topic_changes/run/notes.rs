//! What callers were told, for the model and for reports.

use super::{Run, Way, place};
use crate::topic_changes::clients::Outcome;
use crate::topic_changes::model::Fault;
use crate::topic_changes::operators::{Change, Operator, Told};
use crate::topic_changes::share::Event;

impl Run {
    /// Notes a message. Answers what its acknowledgement proves, if it was acknowledged by a broker that
    /// is in touch with the name cluster.
    pub(super) fn note_send(
        &mut self,
        topic: &'static str,
        Way { broker, queue, made }: Way,
        number: u64,
        outcome: &Outcome,
        is_in_touch: bool,
    ) -> Option<Event> {
        let name = &self.brokers[broker].name;
        let place = place(topic, name);
        let text = format!("message {number} to queue {queue} of {name}: {outcome:?}");
        self.history[1].push((topic, text));
        self.tally.message(outcome);
        let is_kept = outcome.is_done() && is_in_touch;
        if !matches!(outcome, Outcome::Failed(_)) {
            self.model.sent(&place, number, queue, is_kept);
        }
        match (is_kept, made) {
            (true, Some(made)) => Some(Event::SentOrMade(number, made)),
            (true, None) => Some(Event::Sent(number)),
            (false, Some(made)) => {
                self.model.may_happen(&place, Event::Made(made));
                None
            }
            (false, None) => None,
        }
    }

    /// Notes what became of a change, and of a message that was sent at the same time.
    pub(super) fn note_change(
        &mut self,
        topic: &'static str,
        by: Operator,
        change: &Change,
        told: &Told,
        mut sent: Option<(&str, Event)>,
    ) {
        self.history[1].push((topic, format!("{by:?}: {change:?}: {told:?}")));
        self.tally.change(by, told);
        if by == Operator::Mqadmin {
            self.told_by_mqadmin.insert(topic);
        }
        let event = match change {
            Change::Put { wish, .. } => Event::Put(*wish),
            Change::Delete | Change::DeleteUnrouted => Event::Deleted,
        };
        for (broker, outcome) in told {
            self.must_be_done(topic, broker, outcome);
            let sent_here = sent.take_if(|(to, _)| *to == broker.as_str());
            let mut together = Vec::from_iter(sent_here.map(|(_, event)| event));
            let place = place(topic, broker);
            match outcome {
                Outcome::Failed(_) => {}
                Outcome::Done | Outcome::Later(_) if !matches!(change, Change::DeleteUnrouted) => {
                    together.push(event);
                }
                _ => self.model.may_happen(&place, event),
            }
            if by == Operator::Mqadmin {
                let earlier = self.unconfirmed.iter().filter(|(of, _)| *of == place);
                earlier.for_each(|(_, event)| self.model.may_happen(&place, *event));
            }
            self.happened(topic, broker, &together);
            if by != Operator::Mqadmin && !self.is_calm && !matches!(outcome, Outcome::Failed(_)) {
                let later = self.model.as_told_later(&place, event).into_iter().chain([event]);
                self.unconfirmed.extend(later.map(|event| (place.clone(), event)));
            }
        }
        if let Some((broker, event)) = sent {
            self.happened(topic, broker, &[event]);
        }
    }

    pub(super) fn happened(&mut self, topic: &str, broker: &str, events: &[Event]) {
        if !events.is_empty()
            && let Err(fault) = self.model.happened(&place(topic, broker), events)
        {
            self.fail(&[fault]);
        }
    }

    /// While nothing is broken, whatever is asked for is done.
    pub(super) fn must_be_done(&self, topic: &str, broker: &str, outcome: &Outcome) {
        if self.is_calm && !outcome.is_done() {
            let (place, why) = (place(topic, broker), format!("{outcome:?}"));
            self.fail(&[Fault::Refused { place, why }]);
        }
    }

    /// Ends the test with what is wrong, and what was done to the topics that it is about.
    pub(super) fn fail(&self, faults: &[Fault]) -> ! {
        eprintln!("What was done since the last but one quiet moment:");
        for (topic, line) in self.history.iter().flatten() {
            if topic.is_empty() || faults.iter().any(|fault| fault.topic() == *topic) {
                eprintln!("  {topic} {line}");
            }
        }
        panic!("seed {}, after {} steps: {faults:#?}", self.seed, self.tally.steps)
    }
}
