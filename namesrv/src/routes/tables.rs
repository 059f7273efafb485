//! The tables themselves, and what can be asked of them.
//!
//! `RouteTables::check` checks these invariants, and tests call it after random commands:
//! - Each live registration has an address under its name and id. The address belongs to it, or to a registration of the same
//!   name and id in another cluster.
//! - The cluster table has exactly the clusters and names of live registrations.
//! - A topic has at least one queue row, and only rows of names in the address table.
//! - A key is live or fenced, never both.
//! - Each proof of a caller belongs to one credential.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use signpost_raft::machine::{Index, NodeId};
use smart_default::SmartDefault;

use super::changes::Changes;
use super::command::{BrokerKey, BrokerName, Claim};
use super::events::Summary;
use super::group::Group;
use super::history::History;
use super::removed::{DELETIONS_MAX, FENCES_MAX, Removed};
use super::row::{BrokerRow, Drain, Fence, KvRow, Name, QueueRow, Registration, Row, TopicRow};
use crate::access::AccessTable;

/// RocketMQ's route tables and KV configuration at one log index.
///
/// Cloning takes constant time, because versions share the memory that they have in common. Only
/// [`RouteTables::apply`] and [`RouteTables::restore`] change a running replica's tables.
#[derive(Debug, Clone, SmartDefault)]
pub struct RouteTables {
    #[default(1)]
    pub(super) cluster_version: u32,
    /// `topicQueueTable`.
    pub(super) topics: OrdMap<Name, Arc<TopicRow>>,
    /// `brokerAddrTable`.
    pub(super) brokers: OrdMap<Name, Arc<BrokerRow>>,
    /// `clusterAddrTable`.
    pub(super) clusters: OrdMap<Name, OrdSet<Name>>,
    /// `brokerLiveTable`.
    pub(super) live: OrdMap<Arc<BrokerKey>, Arc<Registration>>,
    /// `filterServerTable`.
    pub(super) filter_servers: OrdMap<Arc<BrokerKey>, Arc<Vec<String>>>,
    /// Namespaces of KV configuration. An emptied namespace stays, as in RocketMQ.
    pub(super) kv: OrdMap<Name, OrdMap<Name, Arc<KvRow>>>,
    /// A *fence* is the highest claim of a removed broker. It is kept to refuse that broker's late writes. A live broker
    /// has none: its highest claim is in its registration.
    #[default(Removed::new(FENCES_MAX))]
    pub(super) fences: Removed<Arc<BrokerKey>, Claim>,
    /// Who may do what.
    pub(super) access: Arc<AccessTable>,
    /// By broker name, whether that is registered or not.
    pub(super) drains: OrdMap<Name, Arc<Drain>>,
    /// By broker name, whether that is registered or not.
    pub(super) groups: OrdMap<Name, Arc<Group>>,
    /// Derived from `topics` and `live`.
    pub(super) names: OrdMap<Name, NameIndex>,
    /// Deleted topics, for `Signpost-Modified` of a 404 and for reads that wait for a topic. Not replicated.
    #[default(Removed::new(DELETIONS_MAX))]
    pub(super) deletions: Removed<Name, ()>,
    /// Not replicated.
    pub(super) changes: Changes,
    /// The digest does not cover the history.
    pub(super) history: History,
    #[default(Row::ClusterVersion(1).share())]
    pub(super) digest: u128,
}

/// Where a broker name occurs. This is derived, so that digests and snapshots do not hold it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NameIndex {
    /// Topics with queues on it.
    pub(super) topics: OrdSet<Name>,
    /// Its live registrations.
    pub(super) keys: OrdSet<Arc<BrokerKey>>,
}

/// The brokers, their addresses and clusters at one index. This shares its memory with the tables.
#[derive(Debug, Clone)]
pub(crate) struct KnownBrokers {
    brokers: OrdMap<Name, Arc<BrokerRow>>,
    clusters: OrdMap<Name, OrdSet<Name>>,
}

impl RouteTables {
    /// Empty tables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Empty tables that remember this many removed brokers. All replicas must have the same number, so only tests
    /// choose another one.
    pub fn with_fences_max(fences_max: usize) -> Self {
        Self { fences: Removed::new(fences_max), ..Self::default() }
    }

    /// A hash of all replicated rows. Equal tables have the same digest on every replica.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The version that gates new commands and rules.
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// What has changed since this was called last.
    pub fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Sets the time that the history records from now on for log entries without a timestamp.
    pub(crate) fn set_time(&mut self, now_ms: Option<u64>) {
        self.history.now_ms = now_ms;
    }

    /// Notes in the history that the name cluster has these members from this index on.
    pub(crate) fn note_members(&mut self, index: Index, voters: &[NodeId], learners: &[NodeId]) {
        self.history.record(index, Some(Summary::of_members(voters, learners)), None, None);
    }

    /// The live registration of this broker.
    pub fn registration(&self, key: &BrokerKey) -> Option<&Arc<Registration>> {
        self.live.get(key)
    }

    /// All live registrations, sorted by key.
    pub fn registrations(&self) -> impl ExactSizeIterator<Item = &Arc<Registration>> {
        self.live.values()
    }

    /// Live registrations of this broker name, in all clusters, sorted by key.
    pub(crate) fn registrations_of(&self, name: &str) -> impl Iterator<Item = &Arc<Registration>> {
        let keys = self.names.get(name).into_iter().flat_map(|index| index.keys.iter());
        keys.filter_map(|key| self.live.get(&**key))
    }

    /// The filter servers of this broker.
    pub fn filter_servers(&self, key: &BrokerKey) -> &[String] {
        self.filter_servers.get(key).map_or(&[], |servers| servers.as_slice())
    }

    /// What is remembered of a broker that is gone.
    pub fn fence(&self, key: &BrokerKey) -> Option<Fence> {
        self.fences.get(key).map(|(removed, claim)| Fence { claim, removed })
    }

    /// Names of the masters that are gone and remembered, the latest first.
    pub(crate) fn gone_masters(&self) -> impl Iterator<Item = &BrokerName> {
        self.fences.latest().filter(|key| key.id == 0).map(|key| &key.name)
    }

    /// How many brokers that are gone are remembered.
    pub fn fences_len(&self) -> usize {
        self.fences.len()
    }

    /// The highest claim that is known for this identity, whether it is live or gone.
    pub fn highest_claim(&self, key: &BrokerKey) -> Option<Claim> {
        let live = self.live.get(key).map(|live| live.claim);
        live.or_else(|| self.fence(key).map(|fence| fence.claim))
    }

    /// A topic's row.
    pub fn topic(&self, topic: &str) -> Option<&Arc<TopicRow>> {
        self.topics.get(topic)
    }

    /// A topic's queues on this broker name.
    pub(crate) fn queue(&self, topic: &str, broker: &str) -> Option<&QueueRow> {
        self.topic(topic)?.queue(broker)
    }

    /// All topics, sorted.
    pub fn topics(&self) -> impl Iterator<Item = (&Name, &Arc<TopicRow>)> {
        self.topics.iter()
    }

    pub(crate) fn topics_len(&self) -> usize {
        self.topics.len()
    }

    /// Topics with queues on this broker name, sorted.
    pub(crate) fn topics_of(&self, broker: &str) -> impl Iterator<Item = &Name> {
        self.names.get(broker).into_iter().flat_map(|index| index.topics.iter())
    }

    /// The number of topics with queues on this broker name.
    pub(crate) fn topics_of_len(&self, broker: &str) -> usize {
        self.names.get(broker).map_or(0, |index| index.topics.len())
    }

    /// A broker name's addresses.
    pub fn broker(&self, name: &str) -> Option<&Arc<BrokerRow>> {
        self.brokers.get(name)
    }

    /// Whether this broker name has a live master.
    pub(crate) fn has_master(&self, name: &str) -> bool {
        self.broker(name).is_some_and(|row| row.addresses.contains_key(&0))
    }

    /// The live master that routes name for this broker name.
    pub(crate) fn live_master(&self, name: &str) -> Option<&Arc<Registration>> {
        let cluster = &self.broker(name)?.addresses.get(&0)?.cluster;
        self.registrations_in(cluster, name).find(|live| live.key.id == 0)
    }

    /// All broker names and their addresses, sorted.
    pub fn brokers(&self) -> impl Iterator<Item = (&Name, &Arc<BrokerRow>)> {
        self.brokers.iter()
    }

    /// All clusters and their broker names, both sorted.
    pub fn clusters(&self) -> impl Iterator<Item = (&Name, impl Iterator<Item = &Name>)> {
        self.clusters.iter().map(|(cluster, names)| (cluster, names.iter()))
    }

    /// Whether this cluster has a live broker of this name.
    pub(crate) fn is_in_cluster(&self, cluster: &str, name: &str) -> bool {
        self.clusters.get(cluster).is_some_and(|names| names.contains(name))
    }

    /// The index at which a topic that does not exist was deleted. If that is not known, the index below which this
    /// replica knows of no deletions: its start, its latest snapshot, or its oldest remembered deletion.
    pub fn absent_modified(&self, topic: &str) -> Index {
        self.removed_at(topic).unwrap_or(self.deletions.floor)
    }

    /// The index at which a topic has lost its last queues, if this replica remembers that.
    pub(crate) fn removed_at(&self, topic: &str) -> Option<Index> {
        self.deletions.get(topic).map(|(index, ())| index)
    }

    /// Below this index this replica knows nothing of deletions.
    pub fn deletions_floor(&self) -> Index {
        self.deletions.floor
    }

    /// The brokers as they are now.
    pub(crate) fn known_brokers(&self) -> KnownBrokers {
        KnownBrokers { brokers: self.brokers.clone(), clusters: self.clusters.clone() }
    }

    /// Whether the brokers are still the same as in `known`. It may return false after a change that was undone.
    pub(crate) fn has_same_brokers(&self, known: &KnownBrokers) -> bool {
        self.brokers.ptr_eq(&known.brokers) && self.clusters.ptr_eq(&known.clusters)
    }
}
