//! Drained brokers: routes show their queues without the write permission, so that producers choose others.
//!
//! A drain is a row of its own, and the queues' rows stay as they are. So no registration, expiry or restart ends it,
//! and afterwards each queue has the permission that it had.

use std::collections::BTreeSet;
use std::sync::Arc;

use signpost_raft::machine::Index;
use signpost_remoting::body::route::order_entries;
use signpost_remoting::perm::WRITE;

use super::command::{BrokerName, Caller, DrainChange, QueueConfig, Refusal, RouteOutcome};
use super::kv::ORDER_TOPIC_CONFIG;
use super::row::{Drain, Name, Row};
use super::tables::RouteTables;
use super::write::replace;

impl RouteTables {
    pub(crate) fn drain(&self, broker: &str) -> Option<&Arc<Drain>> {
        self.drains.get(broker)
    }

    /// All drains, sorted by broker name.
    pub(crate) fn drains(&self) -> impl Iterator<Item = (&Name, &Arc<Drain>)> {
        self.drains.iter()
    }

    /// The permissions that routes show for these queues of a broker name.
    pub(super) fn shown_perm(&self, broker: &str, queues: &QueueConfig) -> u32 {
        let is_read_only = self.drains.contains_key(broker) || self.is_master_in_doubt(broker);
        if is_read_only { queues.perm & !WRITE } else { queues.perm }
    }

    /// Whether producers send to these queues of a broker name.
    pub(crate) fn takes_messages(&self, broker: &str, queues: &QueueConfig) -> bool {
        !self.drains.contains_key(broker) && self.takes_messages_unless_drained(broker, queues)
    }

    fn takes_messages_unless_drained(&self, broker: &str, queues: &QueueConfig) -> bool {
        queues.perm & WRITE != 0
            && !self.is_master_in_doubt(broker)
            && queues.write_queues > 0
            && self.has_master(broker)
    }

    /// The topics for which this broker is the only one that accepts messages, apart from those that are `missing`. Its
    /// own drain does not count.
    pub(crate) fn written_only_to<'t>(
        &'t self,
        broker: &'t str,
        missing: &BTreeSet<BrokerName>,
    ) -> impl Iterator<Item = &'t Name> {
        self.topics_of(broker).filter(move |topic| {
            let queues = self.topic(topic).into_iter().flat_map(|row| &row.queues);
            let takers = queues.filter(|(name, row)| match **name == *broker {
                true => self.takes_messages_unless_drained(name, &row.queues),
                false => self.takes_messages(name, &row.queues),
            });
            takers
                .map(|(name, _)| &**name)
                .filter(|name| *name == broker || !missing.contains(*name))
                .eq([broker])
        })
    }

    /// Whether producers send this topic's messages to a broker whatever permission the route shows. They do if
    /// the route's order configuration, or the mapping of a static topic, gives it a queue.
    pub(crate) fn is_pinned_to(&self, topic: &str, broker: &str, with_order_conf: bool) -> bool {
        let mapping = self.queue(topic, broker).and_then(|row| row.mapping.as_ref());
        with_order_conf && self.order_conf(topic).any(|(name, count)| name == broker && count > 0)
            || mapping.is_some_and(|mapping| !mapping.curr_id_map.is_empty())
    }

    /// The brokers in a topic's order configuration, each with its number of queues.
    pub(crate) fn order_conf(&self, topic: &str) -> impl Iterator<Item = (&str, u32)> {
        order_entries(self.kv(ORDER_TOPIC_CONFIG, topic).map_or("", |row| &row.value))
    }

    pub(super) fn change_drain(
        &mut self,
        index: Index,
        broker: &str,
        change: DrainChange,
        caller: &Caller,
    ) -> RouteOutcome {
        let drain = match (change, self.drain(broker)) {
            (DrainChange::Begin { .. }, None) if self.broker(broker).is_none() => {
                return RouteOutcome::Refused(Refusal::UnknownBroker {
                    broker_name: broker.into(),
                });
            }
            (DrainChange::Begin { for_ms, reason }, _) => {
                let caller = caller.clone();
                Some(Drain { since: index, caller, reason, left_ms: for_ms, counted: index })
            }
            (DrainChange::End, Some(_)) => None,
            (DrainChange::Count { counted, left_ms }, Some(drain)) if drain.counted == counted => {
                (left_ms > 0).then(|| Drain { left_ms, counted: index, ..Drain::clone(drain) })
            }
            // The drain has already ended, or was requested again after the leader counted its time.
            (DrainChange::End | DrainChange::Count { .. }, _) => {
                return RouteOutcome::Written { changed: 0 };
            }
        };
        let (broker, drain) = (self.name(broker), drain.map(Arc::new));
        let before = replace(&mut self.drains, &broker, drain.clone());
        let is_switched = before.is_some() != drain.is_some();
        self.replace_in_digest(before, drain, |drain| Row::Drain { broker: broker.clone(), drain });
        if is_switched {
            self.touch_routes_of(index, &broker);
        }
        RouteOutcome::Written { changed: 1 }
    }
}
