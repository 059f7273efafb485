//! What backups and exports need of the tables, beside their sections.

use signpost_api::PENDING_TOPICS;

use super::row::Name;
use super::tables::RouteTables;

impl RouteTables {
    /// The KV configuration that users have written: namespace, key and value, sorted.
    pub fn users_kv(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let namespaces = self.kv.iter().filter(|(namespace, _)| &***namespace != PENDING_TOPICS);
        namespaces.flat_map(|(namespace, rows)| {
            rows.iter().map(move |(key, row)| (&**namespace, &**key, &*row.value))
        })
    }

    /// Forgets the changes of topics that brokers have not confirmed, and returns these topics. This is for tables that
    /// no log drives yet.
    pub(crate) fn forget_pending_topics(&mut self) -> Vec<String> {
        let rows = self.kv_namespace_rows(PENDING_TOPICS).into_iter().flatten();
        let topics: Vec<Name> = rows.map(|(topic, _)| topic.clone()).collect();
        for topic in &topics {
            self.remove_kv_row(PENDING_TOPICS, topic);
        }
        topics.iter().map(ToString::to_string).collect()
    }
}
