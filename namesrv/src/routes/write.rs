//! One setter for each kind of row. It keeps the digest, the derived index and the changes in step. The setters of
//! topics are in `queues.rs`, and the rules of RocketMQ are elsewhere.
//!
//! A setter that finds the same row changes nothing, not even `modified`.

use std::sync::Arc;

use imbl::OrdMap;
use signpost_raft::machine::Index;

use super::changes::{RegistrationChange, RegistrationEvent};
use super::command::BrokerKey;
use super::row::{BrokerRow, Fence, KvRow, Name, Registration, Row};
use super::tables::{NameIndex, RouteTables};

impl RouteTables {
    fn add_to_digest(&mut self, row: &Row) {
        self.add_share(row.share());
    }

    fn take_from_digest(&mut self, row: &Row) {
        self.remove_share(row.share());
    }

    /// Notes in the digest that one row has gone and another has come. Either may be missing.
    pub(super) fn replace_in_digest(&mut self, went: Option<Row>, came: Option<Row>) {
        self.remove_share(went.map_or(0, |row| row.share()));
        self.add_share(came.map_or(0, |row| row.share()));
    }

    pub(super) fn add_share(&mut self, share: u128) {
        self.digest = self.digest.wrapping_add(share);
    }

    pub(super) fn remove_share(&mut self, share: u128) {
        self.digest = self.digest.wrapping_sub(share);
    }

    pub(super) fn set_cluster_version(&mut self, version: u32) {
        self.take_from_digest(&Row::ClusterVersion(self.cluster_version));
        self.cluster_version = version;
        self.add_to_digest(&Row::ClusterVersion(version));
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
        if let Some(before) = before {
            self.take_from_digest(&Row::Broker { name: name.clone(), row: before });
        }
        let row = Arc::new(row);
        self.add_to_digest(&Row::Broker { name: name.clone(), row: row.clone() });
        self.brokers.insert(name.clone(), row);
        self.changes.brokers.insert(name.clone());
    }

    pub(super) fn remove_broker(&mut self, name: &str) {
        if let Some((name, row)) = self.brokers.remove_with_key(name) {
            self.changes.brokers.insert(name.clone());
            self.take_from_digest(&Row::Broker { name, row });
        }
    }

    /// Sets a live registration, also in the cluster table and the derived index.
    pub(super) fn put_live(&mut self, registration: Registration) {
        let key = registration.key.clone();
        let registration = Arc::new(registration);
        if let Some(before) = self.live.get(&*key).cloned() {
            self.take_from_digest(&Row::Live(before));
        } else {
            let name = self.name(&key.name);
            self.put_cluster_member(&key.cluster, name.clone());
            self.names.entry(name).or_default().keys.insert(key.clone());
        }
        self.add_to_digest(&Row::Live(registration.clone()));
        self.live.insert(key, registration);
    }

    /// Undoes `put_live`.
    pub(super) fn remove_live(&mut self, key: &BrokerKey) -> Option<Arc<Registration>> {
        let registration = self.live.remove(key)?;
        self.take_from_digest(&Row::Live(registration.clone()));
        self.update_index(&key.name, |names| {
            names.keys.remove(key);
        });
        if self.registrations_of(&key.name).all(|other| other.key.cluster != key.cluster) {
            self.remove_cluster_member(&key.cluster, &key.name);
        }
        Some(registration)
    }

    fn put_cluster_member(&mut self, cluster: &str, broker: Name) {
        if self.is_in_cluster(cluster, &broker) {
            return;
        }
        let cluster = stored_name(&self.clusters, cluster);
        self.clusters.entry(cluster.clone()).or_default().insert(broker.clone());
        self.add_to_digest(&Row::ClusterMember { cluster, broker });
    }

    fn remove_cluster_member(&mut self, cluster: &str, broker: &str) {
        let Some((cluster, names)) = self.clusters.get_key_value(cluster) else { return };
        let (cluster, mut names) = (cluster.clone(), names.clone());
        let Some(broker) = names.remove(broker) else { return };
        if names.is_empty() {
            self.clusters.remove(&cluster);
        } else {
            self.clusters.insert(cluster.clone(), names);
        }
        self.take_from_digest(&Row::ClusterMember { cluster, broker });
    }

    /// Sets or removes a broker's filter servers. Returns whether they have changed.
    pub(super) fn put_filter_servers(&mut self, key: &Arc<BrokerKey>, servers: &[String]) -> bool {
        if self.filter_servers(key) == servers {
            return false;
        }
        if let Some((key, servers)) = self.filter_servers.remove_with_key(&**key) {
            self.take_from_digest(&Row::FilterServers { key, servers });
        }
        if !servers.is_empty() {
            let (key, servers) = (key.clone(), Arc::new(servers.to_vec()));
            self.add_to_digest(&Row::FilterServers { key: key.clone(), servers: servers.clone() });
            self.filter_servers.insert(key, servers);
        }
        true
    }

    pub(super) fn put_fence(&mut self, key: Arc<BrokerKey>, fence: Fence) {
        let (went, came) = self.fences.set(key, fence);
        for row in went {
            self.take_from_digest(&row);
        }
        self.add_to_digest(&came);
    }

    pub(super) fn remove_fence(&mut self, key: &BrokerKey) {
        if let Some(row) = self.fences.remove(key) {
            self.take_from_digest(&row);
        }
    }

    pub(super) fn put_kv_row(&mut self, namespace: &str, key: &str, row: KvRow) {
        let namespace = self.kv_namespace(namespace);
        let rows = self.kv.entry(namespace.clone()).or_default();
        let (key, row) = (stored_name(rows, key), Arc::new(row));
        let before = rows.insert(key.clone(), row.clone());
        let kv = |row| Row::Kv { namespace: namespace.clone(), key: key.clone(), row };
        self.replace_in_digest(before.map(kv), Some(kv(row)));
        self.changes.kv.insert((namespace, key));
    }

    /// The namespace as the table holds it. It is created if it does not exist.
    fn kv_namespace(&mut self, namespace: &str) -> Name {
        if let Some((namespace, _)) = self.kv.get_key_value(namespace) {
            return namespace.clone();
        }
        let namespace: Name = namespace.into();
        self.kv.insert(namespace.clone(), OrdMap::new());
        self.add_to_digest(&Row::KvNamespace(namespace.clone()));
        namespace
    }

    pub(super) fn remove_kv_row(&mut self, namespace: &str, key: &str) -> bool {
        let Some((namespace, rows)) = self.kv.get_key_value(namespace) else { return false };
        let (namespace, mut rows) = (namespace.clone(), rows.clone());
        let Some((key, row)) = rows.remove_with_key(key) else { return false };
        self.kv.insert(namespace.clone(), rows);
        self.take_from_digest(&Row::Kv { namespace: namespace.clone(), key: key.clone(), row });
        self.changes.kv.insert((namespace, key));
        true
    }

    /// This topic's name as the tables hold it.
    pub(super) fn topic_name(&self, topic: &str) -> Name {
        stored_name(&self.topics, topic)
    }

    /// This broker name as the tables hold it.
    pub(super) fn name(&self, broker: &str) -> Name {
        stored_name(&self.names, broker)
    }

    pub(super) fn note(
        &mut self,
        index: Index,
        registration: &Registration,
        what: RegistrationEvent,
    ) {
        self.changes.registrations.push(RegistrationChange {
            key: registration.key.clone(),
            epoch: registration.epoch,
            address: registration.address.clone(),
            index,
            what,
        });
    }

    pub(super) fn update_index(&mut self, broker: &str, update: impl FnOnce(&mut NameIndex)) {
        let Some(names) = self.names.get_mut(broker) else { return };
        update(names);
        if names.topics.is_empty() && names.keys.is_empty() {
            self.names.remove(broker);
        }
    }
}

/// A name as this table holds it, so that it is stored only once. A name that the table lacks is allocated.
pub(super) fn stored_name<V>(table: &OrdMap<Name, V>, name: &str) -> Name {
    table.get_key_value(name).map_or_else(|| name.into(), |(name, _)| name.clone())
}
