//! The queues of a topic after a change: what the change does not name stays as it is. The functions are pure.

use std::collections::BTreeMap;

use signpost_api::TopicConfig;
use signpost_remoting::perm::WRITE;

use super::pending;
use crate::answers::QueueChange;
use crate::errors::{ServiceError, Unavailable};
use crate::history::last_change;
use crate::routes::command::{BrokerName, QueueConfig};
use crate::routes::content::topic_hash;
use crate::routes::{Action, RouteTables};

/// The topic's queues on each of these brokers after the change. Fails if its present queues on one are not known.
pub(crate) fn changed(
    tables: &RouteTables,
    topic: &str,
    changes: &BTreeMap<BrokerName, QueueChange>,
) -> Result<BTreeMap<BrokerName, QueueConfig>, ServiceError> {
    if let Some(name) = changes.keys().find(|name| are_unknown(tables, topic, name)) {
        let why = format!(
            "{name} has no master, so the settings of {topic} there are not known, and a change could hide \
             messages: start its master, or name only the other brokers"
        );
        return Err(Unavailable::Refused(why).into());
    }
    let merge = |(broker, change): (&BrokerName, _)| {
        (broker.clone(), merged(present(tables, topic, broker).as_ref(), change))
    };
    Ok(changes.iter().map(merge).collect())
}

/// Whether an absent master may have the topic with settings that no route shows. That is so if its slave has started
/// before it, because slaves bring no queues.
fn are_unknown(tables: &RouteTables, topic: &str, broker: &str) -> bool {
    let is_listed = tables.registrations_of(broker).any(|slave| slave.content.get(topic).is_some());
    // Embedded slaves and new ones list nothing. Each master registers a topic that is named after it. If the routes lack
    // that one, they lack its other topics too.
    let is_likely = tables.queue(broker, broker).is_none()
        && (tables.group(broker).is_some() || tables.topic(topic).is_some());
    tables.broker(broker).is_some()
        && !tables.has_master(broker)
        && !pending::of_topic(tables, topic).contains_key(broker)
        && tables.queue(topic, broker).is_none()
        && (is_listed || is_likely)
}

/// The queues that a change starts from. An unconfirmed change comes before the route, where a registration may have put
/// older queues meanwhile.
fn present(tables: &RouteTables, topic: &str, broker: &str) -> Option<QueueConfig> {
    let waiting = waiting(tables, topic, broker);
    let Some(routed) = routed(tables, topic, broker) else { return waiting };
    if !tables.has_master(broker) {
        // A slave that acts as master must stay read-only in the route.
        return Some(QueueConfig { perm: routed.perm, ..waiting.unwrap_or(routed) });
    }
    waiting.or_else(|| with_own_perm(tables, topic, broker)).or(Some(routed))
}

/// The queues as the master has registered them, if `wipeWritePerm` or `addWritePerm` has changed the route's permission.
fn with_own_perm(tables: &RouteTables, topic: &str, broker: &str) -> Option<QueueConfig> {
    let row = tables.queue(topic, broker)?;
    let hash = tables.live_master(broker)?.content.get(topic)?;
    // A registration keeps only a hash of each topic, so the other permissions are tried.
    let others = (0..16).filter(|perm| *perm != row.queues.perm);
    let mut candidates = others.map(|perm| QueueConfig { perm, ..row.queues.clone() });
    let own = candidates.find(|queues| topic_hash(queues, row.mapping.as_deref()) == hash)?;
    // The difference may also come from a change that the broker has not registered yet. Then the route is right.
    let action = last_change(tables, topic, broker)?.summary.action;
    matches!(action, Action::PermissionWiped | Action::PermissionRestored).then_some(own)
}

/// The topic's permission at an absent master, where the route may not show it: a slave that acts as master is routed
/// without the write permission.
pub(super) fn perm_of_absent_master(
    tables: &RouteTables,
    topic: &str,
    broker: &str,
) -> Option<u32> {
    let mut writable = routed(tables, topic, broker).filter(|_| !tables.has_master(broker))?;
    writable.perm |= WRITE;
    let hash = Some(topic_hash(&writable, None));
    let is_writable = tables.registrations_of(broker).any(|slave| slave.content.get(topic) == hash);
    Some(waiting(tables, topic, broker).or(is_writable.then_some(writable))?.perm)
}

fn routed(tables: &RouteTables, topic: &str, broker: &str) -> Option<QueueConfig> {
    Some(tables.queue(topic, broker)?.queues.clone())
}

/// The queues of an earlier change that the broker has not confirmed.
fn waiting(tables: &RouteTables, topic: &str, broker: &str) -> Option<QueueConfig> {
    Some(queues_of(&pending::of_topic(tables, topic).remove(broker)?.put?.queues))
}

/// The queues in the form of the API.
pub(super) fn config_of(queues: &QueueConfig) -> TopicConfig {
    TopicConfig {
        read_queue_nums: queues.read_queues,
        write_queue_nums: queues.write_queues,
        perm: queues.perm,
        topic_sys_flag: queues.sys_flag,
        order: queues.order,
    }
}

/// The queues in the form of the tables.
pub(crate) fn queues_of(config: &TopicConfig) -> QueueConfig {
    QueueConfig {
        read_queues: config.read_queue_nums,
        write_queues: config.write_queue_nums,
        perm: config.perm,
        sys_flag: config.topic_sys_flag,
        order: config.order,
    }
}

/// A read count that the change does not name rises to the write count, so that all messages can be read.
fn merged(present: Option<&QueueConfig>, change: &QueueChange) -> QueueConfig {
    let present = present.cloned().unwrap_or_else(|| queues_of(&TopicConfig::default()));
    let write_queues = change.write_queues.unwrap_or(present.write_queues);
    QueueConfig {
        read_queues: change.read_queues.unwrap_or(present.read_queues.max(write_queues)),
        write_queues,
        perm: change.perm.unwrap_or(present.perm),
        sys_flag: change.sys_flag.unwrap_or(present.sys_flag),
        order: change.order.unwrap_or(present.order),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_named_stays_and_all_that_is_written_can_be_read() {
        let present =
            QueueConfig { read_queues: 4, write_queues: 4, perm: 4, sys_flag: 1, order: true };
        let (none, some) = (None, Some(&present));
        for (present, read_queues, write_queues, expected) in [
            (none, None, None, (16, 16)),
            (none, None, Some(32), (32, 32)),
            (none, None, Some(4), (16, 4)),
            (none, Some(2), Some(4), (2, 4)),
            (some, None, None, (4, 4)),
            (some, None, Some(32), (32, 32)),
            (some, None, Some(2), (4, 2)),
            (some, Some(8), None, (8, 4)),
            (some, Some(2), None, (2, 4)),
        ] {
            let change = QueueChange { read_queues, write_queues, ..QueueChange::default() };
            let merged = merged(present, &change);
            assert_eq!((merged.read_queues, merged.write_queues), expected, "{change:?}");
        }
        assert_eq!(merged(some, &QueueChange::default()), present);
        let readable = QueueChange { perm: Some(6), order: Some(false), ..QueueChange::default() };
        assert_eq!(merged(some, &readable), QueueConfig { perm: 6, order: false, ..present });
    }
}
