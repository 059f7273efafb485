//! Checks all invariants of the tables, from the rows alone. This is done when a snapshot is restored, and by tests
//! after random commands.

use std::collections::BTreeSet;

use imbl::OrdMap;

use super::access::access_rows;
use super::row::{Name, Row};
use super::tables::{NameIndex, RouteTables};
use crate::access::{ACCESS_VERSION, AccessTable};

impl RouteTables {
    /// The digest, computed from all rows.
    pub fn recompute_digest(&self) -> u128 {
        self.clone().into_rows().fold(0, |sum, row| sum.wrapping_add(row.share()))
    }

    /// Checks the digest, the content digests, the derived tables, and the invariants that `tables.rs` lists.
    pub fn check(&self) -> Result<(), String> {
        self.check_live()?;
        self.check_addresses()?;
        self.check_topics()?;
        if self.cluster_version < ACCESS_VERSION && *self.access != AccessTable::default() {
            return Err("there is access control, which the cluster's version does not have".into());
        }
        self.access.check()?;
        if let Some((name, _)) = self.groups().find(|(_, group)| !group.is_sound()) {
            return Err(format!("the master or the in-sync set of {name} are not its members"));
        }
        if self.names != self.derive_names() {
            return Err("the index of broker names is not what topics and live brokers say".into());
        }
        if self.digest != self.recompute_digest() {
            return Err("the digest is not that of the rows".into());
        }
        Ok(())
    }

    fn check_live(&self) -> Result<(), String> {
        let mut members = BTreeSet::new();
        for (key, live) in &self.live {
            let digest = live.content.recompute().wrapping_add(live.rest_hash);
            if *key != live.key {
                return Err(format!("{key:?} holds the registration of {:?}", live.key));
            }
            if live.content_digest != digest {
                return Err(format!("{key:?}: the content digest is not that of its topics"));
            }
            if self.fence(key).is_some() {
                return Err(format!("{key:?} is live and fenced"));
            }
            let slot = self.broker(&key.name).and_then(|row| row.addresses.get(&key.id));
            if slot.is_none() {
                return Err(format!("{key:?} is live and has no address"));
            }
            members.insert((key.cluster.as_str(), key.name.as_str()));
        }
        let clusters = self.clusters.iter();
        let listed: BTreeSet<(&str, &str)> = clusters
            .flat_map(|(cluster, names)| names.iter().map(|name| (&**cluster, &**name)))
            .collect();
        if listed != members || self.clusters.values().any(|names| names.is_empty()) {
            return Err("the cluster table is not that of the live brokers".into());
        }
        let without_owner = self.filter_servers.keys().find(|key| !self.live.contains_key(*key));
        without_owner.map_or(Ok(()), |key| Err(format!("{key:?} has filter servers, but is gone")))
    }

    fn check_addresses(&self) -> Result<(), String> {
        for (name, row) in &self.brokers {
            if row.addresses.is_empty() {
                return Err(format!("broker name {name} has no address"));
            }
            for (id, slot) in &row.addresses {
                let mut owners = self.registrations_in(&slot.cluster, name);
                if !owners.any(|live| live.key.id == *id && live.address == slot.address) {
                    return Err(format!(
                        "no registration has the address {} of {name} {id}",
                        slot.address
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_topics(&self) -> Result<(), String> {
        for (topic, row) in &self.topics {
            if row.queues.is_empty() || !row.queues.is_sorted_by(|a, b| a.0 < b.0) {
                return Err(format!("topic {topic} has no queues, or unsorted ones"));
            }
            if let Some((name, _)) = row.queues.iter().find(|(name, _)| self.broker(name).is_none())
            {
                return Err(format!("topic {topic} has queues on {name}, which is not there"));
            }
        }
        Ok(())
    }

    /// The derived index, computed from all rows.
    pub(super) fn derive_names(&self) -> OrdMap<Name, NameIndex> {
        let mut names: OrdMap<Name, NameIndex> =
            self.brokers.keys().map(|name| (name.clone(), NameIndex::default())).collect();
        for (topic, row) in &self.topics {
            for (name, _) in &row.queues {
                names.entry(name.clone()).or_default().topics.insert(topic.clone());
            }
        }
        for key in self.live.keys() {
            names.entry(key.name.as_str().into()).or_default().keys.insert(key.clone());
        }
        names
    }

    /// All rows of the replicated tables in canonical order.
    pub(super) fn into_rows(self) -> impl Iterator<Item = Row> + Send {
        let filters = self.filter_servers.into_iter();
        std::iter::once(Row::ClusterVersion(self.cluster_version))
            .chain(self.topics.into_iter().flat_map(|(topic, row)| {
                let head = Row::Topic {
                    topic: topic.clone(),
                    modified: row.modified,
                    order_conf_modified: row.order_conf_modified,
                };
                let places = 0..row.queues.len();
                std::iter::once(head).chain(places.map(move |place| {
                    let (broker, queue) = row.queues[place].clone();
                    Row::Queue { topic: topic.clone(), broker, row: queue }
                }))
            }))
            .chain(self.brokers.into_iter().map(|(name, row)| Row::Broker { name, row }))
            .chain(self.clusters.into_iter().flat_map(|(cluster, names)| {
                let names = names.into_iter();
                names.map(move |broker| Row::ClusterMember { cluster: cluster.clone(), broker })
            }))
            .chain(self.live.into_iter().map(|(_, registration)| Row::Live(registration)))
            .chain(filters.map(|(key, servers)| Row::FilterServers { key, servers }))
            .chain(self.kv.into_iter().flat_map(|(namespace, rows)| {
                let head = Row::KvNamespace(namespace.clone());
                std::iter::once(head).chain(rows.into_iter().map(move |(key, row)| Row::Kv {
                    namespace: namespace.clone(),
                    key,
                    row,
                }))
            }))
            .chain(self.fences.into_sorted().map(Row::fence))
            .chain(access_rows(&self.access))
            .chain(self.drains.into_iter().map(|(broker, drain)| Row::Drain { broker, drain }))
            .chain(self.groups.into_iter().map(|(name, group)| Row::Group { name, group }))
    }
}
