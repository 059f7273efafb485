//! Permissions, drains, topics and KV configuration, as operators set them.

use std::collections::BTreeMap;

use signpost_namesrv::routes::command::*;

use super::Model;

impl Model {
    pub(super) fn set_writable(&mut self, name: &str, writable: bool) -> u32 {
        let mut changed = 0;
        for queues in self.topics.values_mut() {
            if let Some((config, _)) = queues.get_mut(name) {
                let perm = if writable { 6 } else { config.perm & !2 };
                changed += u32::from(perm != config.perm);
                config.perm = perm;
            }
        }
        changed
    }

    pub(super) fn change_drain(
        &mut self,
        index: u64,
        name: &str,
        change: &DrainChange,
    ) -> RouteOutcome {
        let before = self.drains.get(name).copied();
        let after = match change {
            DrainChange::Begin { .. } if before.is_none() && !self.brokers.contains_key(name) => {
                return RouteOutcome::Refused(Refusal::UnknownBroker { broker_name: name.into() });
            }
            DrainChange::Begin { .. } => Some(index),
            DrainChange::Count { counted, .. } if before != Some(*counted) => before,
            DrainChange::End | DrainChange::Count { left_ms: 0, .. } => None,
            DrainChange::Count { .. } => Some(index),
        };
        self.drains.remove(name);
        self.drains.extend(after.map(|counted| (name.to_owned(), counted)));
        RouteOutcome::Written { changed: u32::from(before != after) }
    }

    pub(super) fn put_topic(
        &mut self,
        topic: &str,
        on: &BTreeMap<String, QueueConfig>,
    ) -> RouteOutcome {
        if let Some(unknown) = on.keys().find(|name| !self.brokers.contains_key(*name)) {
            let broker_name = unknown.clone();
            return RouteOutcome::Refused(Refusal::UnknownBroker { broker_name });
        }
        let mut changed = 0;
        for (name, config) in on {
            let queues = self.topics.entry(topic.to_owned()).or_default();
            let before = queues.get(name).cloned();
            changed += u32::from(before.as_ref().map(|row| &row.0) != Some(config));
            queues.insert(name.clone(), (config.clone(), before.is_some_and(|row| row.1)));
        }
        RouteOutcome::Written { changed }
    }

    pub(super) fn delete_topic(&mut self, topic: &str, cluster: Option<&String>) -> RouteOutcome {
        let Some(queues) = self.topics.get_mut(topic) else {
            return RouteOutcome::Written { changed: 0 };
        };
        let before = queues.len();
        let live = &self.live;
        let is_in = |name: &String, cluster: &String| {
            live.keys().any(|key| key.name == *name && key.cluster == *cluster)
        };
        queues.retain(|name, _| cluster.is_some_and(|cluster| !is_in(name, cluster)));
        let changed = (before - queues.len()) as u32;
        self.topics.retain(|_, queues| !queues.is_empty());
        RouteOutcome::Written { changed }
    }

    pub(super) fn set_kv(
        &mut self,
        index: u64,
        (namespace, key): (&str, &str),
        value: Option<&String>,
        if_index: Option<u64>,
    ) -> RouteOutcome {
        let rows = self.kv.get(namespace);
        let before = rows.and_then(|rows| rows.get(key)).cloned();
        let modified = before.as_ref().map_or(0, |(_, modified)| *modified);
        if if_index.is_some_and(|expected| expected != modified) {
            return RouteOutcome::Refused(Refusal::IndexMismatch { modified });
        }
        if before.as_ref().map(|(before, _)| before) == value {
            return RouteOutcome::Written { changed: 0 };
        }
        let rows = self.kv.entry(namespace.to_owned()).or_default();
        rows.remove(key);
        rows.extend(value.map(|value| (key.to_owned(), (value.clone(), index))));
        RouteOutcome::Written { changed: 1 }
    }
}
