//! Questions about the past, answered from the tables and their history. The functions are pure.
//!
//! | file | answers |
//! | --- | --- |
//! | this file | which changes there were |
//! | `explain` | why a topic has no route, or why its route is as it is |

mod explain;
#[cfg(test)]
mod tests;

use signpost_api as types;
use signpost_raft::machine::Index;

pub(crate) use self::explain::{FINDINGS_MAX, explain, last_change};
use crate::access::{ACCESS_VERSION, Caller, Identity};
use crate::machine::View;
use crate::routes::{Action, Event, RouteTables};

/// How many topics an event names in an answer.
const TOPICS_SHOWN: usize = 20;

/// Which events are wanted. A field that is `None` matches every event.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Filter<'q> {
    pub(crate) kind: Option<&'q str>,
    pub(crate) topic: Option<&'q str>,
    pub(crate) broker: Option<&'q str>,
}

impl Filter<'_> {
    fn matches(&self, event: &Event, tables: &RouteTables) -> bool {
        self.kind.is_none_or(|kind| event.summary.action.names().0 == kind)
            && self.broker.is_none_or(|broker| event.broker() == Some(broker))
            && self.topic.is_none_or(|topic| concerns(event, topic, tables))
    }
}

/// Whether an event has changed the queues of a topic, or something about one of the brokers that it has now.
fn concerns(event: &Event, topic: &str, tables: &RouteTables) -> bool {
    let has_topic = |broker| tables.queue(topic, broker).is_some();
    let is_of_other_topics =
        event.summary.action == Action::Changed && event.topic_count > 0 && !event.is_cut();
    event.names(topic)
        || tables.removed_at(topic) == Some(event.index)
        || (event.broker().is_some_and(has_topic) && !is_of_other_topics)
}

/// The first `limit` events after an index. Without an index, the last ones.
pub(crate) fn events(
    view: &View,
    filter: Filter<'_>,
    after: Option<Index>,
    limit: usize,
) -> types::Events {
    let history = view.tables.history();
    let found = history.since(after.unwrap_or(0)).filter(|of| filter.matches(of, &view.tables));
    let mut events: Vec<types::Event> = match after {
        Some(_) => found.take(limit).map(|event| shown(event)).collect(),
        None => found.rev().take(limit).map(|event| shown(event)).collect(),
    };
    events.sort_by_key(|event| event.index);
    let next = match events.last() {
        Some(last) if after.is_some() && events.len() == limit => last.index,
        _ => view.applied.max(after.unwrap_or(0)),
    };
    let names_callers = view.tables.cluster_version() >= ACCESS_VERSION;
    types::Events { events, floor: history.floor(), next, names_callers }
}

fn shown(event: &Event) -> types::Event {
    let (kind, action) = event.summary.action.names();
    types::Event {
        index: event.index,
        time_ms: event.time_ms,
        kind: kind.to_owned(),
        action: action.to_owned(),
        subject: event.summary.subject.clone(),
        detail: event.summary.detail.clone(),
        by: event.caller.as_ref().map(author),
        topics: event.topics.iter().take(TOPICS_SHOWN).map(|topic| topic.to_string()).collect(),
        topic_count: event.topic_count as u64,
    }
}

/// A caller as answers show it.
pub(crate) fn author(caller: &Caller) -> types::Author {
    let (who, credential) = match &caller.identity {
        Identity::Operator { replica } if caller.address.is_none() => {
            (format!("replica {replica}"), None)
        }
        Identity::Credential { name, .. } => (caller.identity.to_string(), Some(name.to_string())),
        other => (other.to_string(), None),
    };
    let host = caller.address.map(|host| host.to_string());
    types::Author { who, credential, host, call: caller.call.to_string() }
}
