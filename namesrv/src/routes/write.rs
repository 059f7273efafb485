//! One setter for each kind of row. Each also updates the digest, the lookup table by broker name
//! (`RouteTables::names`), and the list of changes. The setters of KV, group, drain and access rows are in their own
//! files. The rules of RocketMQ are elsewhere.
//!
//! A setter that finds the same row changes nothing, not even `modified`.

use std::sync::Arc;

use imbl::OrdMap;
use signpost_raft::machine::Index;

use super::changes::{RegistrationChange, RegistrationEvent};
use super::command::{BrokerKey, Claim};
use super::pace::Pace;
use super::row::{
    BrokerRow, Name, QueueRow, Registration, Row, TopicRow, queue_share, topic_share,
};
use super::tables::{NameIndex, RouteTables};

impl RouteTables {
    /// Removes the row `old` from the digest, and adds the row `new`. Either may be missing.
    pub(super) fn replace_in_digest<V>(
        &mut self,
        old: Option<V>,
        new: Option<V>,
        row: impl Fn(V) -> Row,
    ) {
        self.remove_share(old.map_or(0, |value| row(value).share()));
        self.add_share(new.map_or(0, |value| row(value).share()));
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

/// The setters of topics and their queues. A registration may have 200,000 topics, so each lookup and copy matters.
impl RouteTables {
    /// Removes a topic that a broker no longer has. Queues that an operator has made stay.
    pub(super) fn unregister_queue(&mut self, index: Index, topic: &Name, broker: &Name) {
        let row = self.queue(topic, broker);
        if row.is_some_and(|row| row.registered) && self.take_queue(index, topic, broker) {
            self.update_index(broker, |names| names.topics.remove(topic));
        }
    }

    /// Sets a broker's queues of a topic. Returns whether clients see a change.
    pub(super) fn put_queue(
        &mut self,
        index: Index,
        topic: &Name,
        broker: &Name,
        row: QueueRow,
    ) -> bool {
        let Some(existing) = self.topics.get(topic) else {
            self.put_first_queue(index, topic.clone(), broker.clone(), row);
            return true;
        };
        let place = existing.place_of(broker);
        let visible = match place {
            Ok(place) => {
                let before = &existing.queues[place].1;
                if *before == row {
                    return false;
                }
                let visible = before.queues != row.queues || before.mapping != row.mapping;
                self.remove_share(queue_share(topic, broker, before));
                visible
            }
            Err(_) => {
                self.names.entry(broker.clone()).or_default().topics.insert(topic.clone());
                true
            }
        };
        self.add_share(queue_share(topic, broker, &row));
        self.update_queues(index, topic, visible, |queues| match place {
            Ok(place) => queues[place].1 = row,
            Err(place) => {
                // Without this the capacity would double, and most topics get no further broker.
                queues.reserve_exact(1);
                queues.insert(place, (broker.clone(), row));
            }
        });
        visible
    }

    fn put_first_queue(&mut self, index: Index, topic: Name, broker: Name, row: QueueRow) {
        self.add_share(queue_share(&topic, &broker, &row));
        let queues = vec![(broker.clone(), row)];
        let row = TopicRow { queues, modified: index, order_conf_modified: 0 };
        self.add_share(topic_share(&topic, &row));
        self.topics.insert(topic.clone(), Arc::new(row));
        self.names.entry(broker).or_default().topics.insert(topic.clone());
        self.deletions.forget(&topic);
        self.note_topic(topic);
    }

    /// Removes a broker's queues from a topic, and the topic with its last queues. Returns whether there were any.
    /// The caller updates the derived index.
    pub(super) fn take_queue(&mut self, index: Index, topic: &Name, broker: &Name) -> bool {
        let Some(existing) = self.topics.get(topic) else { return false };
        let Ok(place) = existing.place_of(broker) else { return false };
        // From here on there must be no second reference to the row. Otherwise each removal would copy the whole
        // list, even if no reader sees the row.
        let is_last = existing.queues.len() == 1;
        self.remove_share(queue_share(topic, broker, &existing.queues[place].1));
        if is_last {
            self.remove_topic(index, topic);
        } else {
            self.update_queues(index, topic, true, |queues| drop(queues.remove(place)));
        }
        true
    }

    /// Removes the queues of all brokers, or of those of one cluster, from a topic. Returns how many had queues.
    pub(super) async fn remove_queues(
        &mut self,
        index: Index,
        topic: &str,
        cluster: Option<&str>,
        pace: &mut Pace,
    ) -> u32 {
        let topic = &self.topic_name(topic);
        let Some(existing) = self.topics.get(topic) else { return 0 };
        let only = cluster.map(|cluster| self.clusters.get(cluster).cloned().unwrap_or_default());
        let is_gone = |name: &str| only.as_ref().is_none_or(|names| names.contains(name));
        let mut gone = Vec::with_capacity(existing.queues.len());
        for (broker, row) in existing.queues.iter().filter(|(name, _)| is_gone(name)) {
            pace.row().await;
            gone.push((broker.clone(), queue_share(topic, broker, row)));
        }
        if gone.len() == existing.queues.len() {
            self.remove_topic(index, topic);
        } else if !gone.is_empty() {
            // All are removed at once. One by one, each would move all rows behind it.
            self.update_queues(index, topic, true, |queues| queues.retain(|of| !is_gone(&of.0)));
        }
        for (broker, share) in &gone {
            pace.row().await;
            self.remove_share(*share);
            self.update_index(broker, |names| names.topics.remove(topic));
        }
        u32::try_from(gone.len()).unwrap_or(u32::MAX)
    }

    fn remove_topic(&mut self, index: Index, topic: &Name) {
        if let Some(row) = self.topics.remove(topic) {
            self.remove_share(topic_share(topic, &row));
        }
        // Once the floor has reached this index, `absent_modified` returns it for every topic, so no entry is needed.
        if self.deletions.floor < index {
            self.deletions.add(topic.clone(), index, ());
        }
        self.note_topic(topic.clone());
    }

    /// Notes that clients see a change of this topic's queues.
    fn note_topic(&mut self, topic: Name) {
        self.history.touch(&topic);
        self.changes.add_topic(topic);
    }

    /// Changes a topic's row, if the topic exists. The caller updates the digest for the queues that it changes.
    pub(super) fn update_topic(&mut self, topic: &str, update: impl FnOnce(&mut TopicRow)) {
        let Some(row) = self.topics.get_mut(topic) else { return };
        let before = topic_share(topic, row);
        update(Arc::make_mut(row));
        let after = topic_share(topic, row);
        self.remove_share(before);
        self.add_share(after);
    }

    fn update_queues(
        &mut self,
        index: Index,
        topic: &Name,
        visible: bool,
        update: impl FnOnce(&mut Vec<(Name, QueueRow)>),
    ) {
        self.update_topic(topic, |row| {
            update(&mut row.queues);
            row.modified = if visible { index } else { row.modified };
        });
        if visible {
            self.note_topic(topic.clone());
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
