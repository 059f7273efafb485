//! KV configuration (RocketMQ's `PUT_KV_CONFIG` and related requests). It includes the order configuration of topics.

use std::sync::Arc;

use signpost_api::PENDING_TOPICS;
use signpost_raft::machine::Index;

use super::command::{Refusal, RouteOutcome};
use super::row::{KvRow, Name, Row};
use super::tables::RouteTables;
use super::write::{replace, stored_name};

/// The longest namespace and key that the endpoints accept.
pub const KV_NAME_BYTES_MAX: usize = 255;
/// The largest value that the endpoints accept.
pub const KV_VALUE_BYTES_MAX: usize = 64 * 1024;

/// The namespace of order topic configuration: topic → `broker:queues;broker:queues`.
pub const ORDER_TOPIC_CONFIG: &str = "ORDER_TOPIC_CONFIG";

impl RouteTables {
    /// The value of a key, and when it was set.
    pub fn kv(&self, namespace: &str, key: &str) -> Option<&Arc<KvRow>> {
        self.kv.get(namespace)?.get(key)
    }

    /// All keys of a namespace, sorted. `None` means that there never was such a namespace. An emptied namespace stays.
    pub fn kv_namespace_rows(
        &self,
        namespace: &str,
    ) -> Option<impl Iterator<Item = (&Name, &Arc<KvRow>)>> {
        Some(self.kv.get(namespace)?.iter())
    }

    /// Sets a key, or without a value deletes it.
    pub(super) fn set_kv(
        &mut self,
        index: Index,
        namespace: &str,
        key: &str,
        value: Option<&str>,
        if_index: Option<Index>,
    ) -> RouteOutcome {
        let before = self.kv(namespace, key);
        let modified = before.map_or(0, |row| row.modified);
        if if_index.is_some_and(|expected| expected != modified) {
            return RouteOutcome::Refused(Refusal::IndexMismatch { modified });
        }
        if before.map(|row| &*row.value) == value {
            return RouteOutcome::Written { changed: 0 };
        }
        let row = value.map(|value| Arc::new(KvRow { value: value.into(), modified: index }));
        self.set_kv_row(namespace, key, row);
        // A route's `modified` must also grow when its order configuration is deleted. Then no row is left that could
        // hold the index, so the topic holds it.
        if namespace == ORDER_TOPIC_CONFIG {
            self.update_topic(key, |row| row.order_conf_modified = index);
        }
        RouteOutcome::Written { changed: 1 }
    }

    fn set_kv_row(&mut self, namespace: &str, key: &str, row: Option<Arc<KvRow>>) {
        let namespace = stored_name(&self.kv, namespace);
        if !self.kv.contains_key(&namespace) {
            self.add_share(Row::KvNamespace(namespace.clone()).share());
        }
        let rows = self.kv.entry(namespace.clone()).or_default();
        let key = stored_name(rows, key);
        let before = replace(rows, &key, row.clone());
        let kv = |row| Row::Kv { namespace: namespace.clone(), key: key.clone(), row };
        self.replace_in_digest(before, row, kv);
        self.changes.kv.insert((namespace, key));
    }

    /// The KV configuration that users have written: namespace, key and value, sorted.
    pub fn users_kv(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let namespaces = self.kv.iter().filter(|(namespace, _)| &***namespace != PENDING_TOPICS);
        namespaces.flat_map(|(namespace, rows)| {
            rows.iter().map(move |(key, row)| (&**namespace, &**key, &*row.value))
        })
    }

    /// Forgets the changes of topics that brokers have not confirmed, and returns these topics. This is for tables that
    /// come from a backup. A restored cluster must not make these changes: since the backup such a topic may have been
    /// deleted and created again, and deleting it once more would destroy its messages.
    pub fn forget_pending_topics(&mut self) -> Vec<String> {
        let rows = self.kv_namespace_rows(PENDING_TOPICS).into_iter().flatten();
        let topics: Vec<String> = rows.map(|(topic, _)| topic.to_string()).collect();
        for topic in &topics {
            self.set_kv_row(PENDING_TOPICS, topic, None);
        }
        topics
    }
}
