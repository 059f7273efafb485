//! One setter for each kind of row. It keeps the digest, the derived index and the changes in step. The setters of
//! topics are in `queues.rs`, that of keys is in `kv.rs`, and the rules of RocketMQ are elsewhere.
//!
//! A setter that finds the same row changes nothing, not even `modified`.

use std::sync::Arc;

use imbl::OrdMap;
use signpost_raft::machine::Index;

use super::changes::{RegistrationChange, RegistrationEvent};
use super::command::{BrokerKey, Claim};
use super::row::{BrokerRow, Name, Registration, Row};
use super::tables::{NameIndex, RouteTables};

impl RouteTables {
    /// Notes in the digest that one row has gone and another has come. Either may be missing.
    pub(super) fn replace_in_digest<V>(
        &mut self,
        went: Option<V>,
        came: Option<V>,
        row: impl Fn(V) -> Row,
    ) {
        self.remove_share(went.map_or(0, |value| row(value).share()));
        self.add_share(came.map_or(0, |value| row(value).share()));
    }

    pub(super) fn add_share(&mut self, share: u128) {
        self.digest = self.digest.wrapping_add(share);
    }

    pub(super) fn remove_share(&mut self, share: u128) {
        self.digest = self.digest.wrapping_sub(share);
    }

    /// Sets a broker name's addresses. `modified` changes if they do, or if `stamp` is set.
    pub(super) fn put_broker(
        &mut self,
        index: Index,
        name: &Name,
        mut row: BrokerRow,
        stamp: bool,
    ) {
        let before = self.brokers.get(name).cloned();
        if before.as_deref() == Some(&row) && !stamp {
            return;
        }
        row.modified = index;
        let row = Arc::new(row);
        self.brokers.insert(name.clone(), row.clone());
        self.replace_in_digest(before, Some(row), |row| Row::Broker { name: name.clone(), row });
        self.changes.brokers.insert(name.clone());
    }

    /// Marks the routes of all topics of a broker name as changed at this index.
    pub(super) fn touch_routes_of(&mut self, index: Index, name: &Name) {
        if let Some(row) = self.broker(name) {
            self.put_broker(index, name, BrokerRow::clone(row), true);
        }
    }

    pub(super) fn remove_broker(&mut self, name: &str) {
        if let Some((name, row)) = self.brokers.remove_with_key(name) {
            self.changes.brokers.insert(name.clone());
            self.remove_share(Row::Broker { name, row }.share());
        }
    }

    /// Sets a live registration, also in the cluster table and the derived index.
    pub(super) fn put_live(&mut self, registration: Registration) {
        let key = registration.key.clone();
        let registration = Arc::new(registration);
        let before = self.live.insert(key.clone(), registration.clone());
        if before.is_none() {
            let broker = self.name(&key.name);
            self.names.entry(broker.clone()).or_default().keys.insert(key.clone());
            if !self.is_in_cluster(&key.cluster, &broker) {
                let cluster = stored_name(&self.clusters, &key.cluster);
                self.clusters.entry(cluster.clone()).or_default().insert(broker.clone());
                self.add_share(Row::ClusterMember { cluster, broker }.share());
            }
        }
        self.replace_in_digest(before, Some(registration), Row::Live);
    }

    /// Undoes `put_live`.
    pub(super) fn remove_live(&mut self, key: &BrokerKey) -> Option<Arc<Registration>> {
        let registration = self.live.remove(key)?;
        self.remove_share(Row::Live(registration.clone()).share());
        self.update_index(&key.name, |names| names.keys.remove(key));
        let cluster = stored_name(&self.clusters, &key.cluster);
        if self.registrations_in(&cluster, &key.name).next().is_none()
            && let Some(names) = self.clusters.get_mut(&cluster)
            && let Some(broker) = names.remove(key.name.as_str())
        {
            if names.is_empty() {
                self.clusters.remove(&cluster);
            }
            self.remove_share(Row::ClusterMember { cluster, broker }.share());
        }
        Some(registration)
    }

    /// Sets or removes a broker's filter servers. Returns whether they have changed.
    pub(super) fn put_filter_servers(&mut self, key: &Arc<BrokerKey>, servers: &[String]) -> bool {
        if self.filter_servers(key) == servers {
            return false;
        }
        let servers = (!servers.is_empty()).then(|| Arc::new(servers.to_vec()));
        let before = replace(&mut self.filter_servers, key, servers.clone());
        let row = |servers| Row::FilterServers { key: key.clone(), servers };
        self.replace_in_digest(before, servers, row);
        true
    }

    pub(super) fn put_fence(&mut self, index: Index, key: Arc<BrokerKey>, claim: Claim) {
        self.remove_fence(&key);
        let forgotten = self.fences.add(key.clone(), index, claim);
        self.replace_in_digest(forgotten, Some((key, (index, claim))), Row::fence);
    }

    pub(super) fn remove_fence(&mut self, key: &BrokerKey) {
        let forgotten = self.fences.forget(key);
        self.replace_in_digest(forgotten, None, Row::fence);
    }

    /// This topic's name as the tables hold it.
    pub(super) fn topic_name(&self, topic: &str) -> Name {
        stored_name(&self.topics, topic)
    }

    /// This broker name as the tables hold it.
    pub(super) fn name(&self, broker: &str) -> Name {
        stored_name(&self.names, broker)
    }

    pub(super) fn note(&mut self, index: Index, live: &Registration, what: RegistrationEvent) {
        let (key, epoch, address) = (live.key.clone(), live.epoch, live.address.clone());
        self.changes.registrations.push(RegistrationChange { key, epoch, address, index, what });
    }

    pub(super) fn update_index<T>(&mut self, name: &str, update: impl FnOnce(&mut NameIndex) -> T) {
        let Some(names) = self.names.get_mut(name) else { return };
        update(names);
        if names.topics.is_empty() && names.keys.is_empty() {
            self.names.remove(name);
        }
    }
}

/// A name as this table holds it, so that it is stored only once. A name that the table lacks is allocated.
pub(super) fn stored_name<V>(table: &OrdMap<Name, V>, name: &str) -> Name {
    table.get_key_value(name).map_or_else(|| name.into(), |(name, _)| name.clone())
}

/// Sets a value, or with `None` removes it. Returns the former one.
pub(super) fn replace<K: Ord + Clone, V: Clone>(
    table: &mut OrdMap<K, V>,
    key: &K,
    value: Option<V>,
) -> Option<V> {
    match value {
        Some(value) => table.insert(key.clone(), value),
        None => table.remove(key),
    }
}
