//! The answer to "where is this topic?", in RocketMQ's format (`TopicRouteData`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use signpost_raft::machine::Index;

use super::changes::{Changes, ROUTES_MAX};
use super::command::{BrokerKey, QueueMapping};
use super::kv::ORDER_TOPIC_CONFIG;
use super::row::{BrokerRow, Name};
use super::tables::RouteTables;

/// A topic's route. Serialises to RocketMQ's JSON, keys sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteView {
    /// Brokers of the topic, sorted by cluster and name.
    pub broker_datas: Vec<BrokerData>,
    /// Address → filter servers.
    pub filter_server_table: BTreeMap<Name, Arc<Vec<String>>>,
    /// `broker:queues;…`. It is left out if empty, because clients would take an empty one for a setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_topic_conf: Option<Name>,
    /// Queues, sorted by broker name.
    pub queue_datas: Vec<QueueData>,
    /// Which queues of a static topic each broker owns (5.x).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub topic_queue_mapping_by_broker: BTreeMap<Name, Arc<QueueMapping>>,
    /// Index of the route's last change.
    #[serde(skip)]
    pub modified: Index,
}

/// RocketMQ's `BrokerData`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerData {
    /// Broker id → address.
    pub broker_addrs: BTreeMap<u64, Name>,
    pub broker_name: Name,
    pub cluster: Name,
    /// 5.x: whether the smallest slave may act as master. `None` leaves it out, for clients that do not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_acting_master: Option<bool>,
    /// 5.x: its zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_name: Option<Name>,
}

/// RocketMQ's `QueueData`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueData {
    pub broker_name: Name,
    /// 4 read, 2 write, 1 inherit.
    pub perm: u32,
    /// Queues that consumers read.
    pub read_queue_nums: u32,
    /// The name of `topic_sys_flag` before 4.9. Only for clients that may be that old.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_syn_flag: Option<u32>,
    /// RocketMQ's topic system flag.
    pub topic_sys_flag: u32,
    /// Queues that producers write.
    pub write_queue_nums: u32,
}

impl RouteView {
    /// Converts the route to the form that earlier name servers sent, for the clients of that time. Some of these
    /// clients read every field that is there, and need all fields that they know.
    pub(crate) fn make_legacy_form(&mut self) {
        for broker in &mut self.broker_datas {
            broker.enable_acting_master = broker.enable_acting_master.filter(|may_act| *may_act);
        }
        for queue in &mut self.queue_datas {
            queue.topic_syn_flag = Some(queue.topic_sys_flag);
        }
    }
}

impl RouteTables {
    /// The route of this topic, if it exists. `with_order_conf` is RocketMQ's `orderMessageEnable`.
    ///
    /// A member of a DLedger group that has no leader is left out: it serves nobody, and many clients cannot read its
    /// negative id.
    pub fn route(&self, topic: &str, with_order_conf: bool) -> Option<RouteView> {
        let row = self.topic(topic)?;
        let mut view = RouteView {
            broker_datas: Vec::with_capacity(row.queues.len()),
            queue_datas: Vec::with_capacity(row.queues.len()),
            modified: self.route_modified(topic, with_order_conf),
            ..RouteView::default()
        };
        for (name, queue) in &row.queues {
            let broker = self.broker(name);
            if broker.is_some_and(|broker| !broker.addresses.keys().any(|id| has_role(*id))) {
                continue;
            }
            view.queue_datas.push(QueueData {
                broker_name: name.clone(),
                perm: self.shown_perm(name, &queue.queues),
                read_queue_nums: queue.queues.read_queues,
                topic_syn_flag: None,
                topic_sys_flag: queue.queues.sys_flag,
                write_queue_nums: queue.queues.write_queues,
            });
            if let Some(mapping) = &queue.mapping {
                view.topic_queue_mapping_by_broker.insert(name.clone(), mapping.clone());
            }
            let Some(broker) = broker else { continue };
            view.broker_datas.push(broker_data(name, broker));
            if self.filter_servers.is_empty() {
                continue;
            }
            for (id, slot) in &broker.addresses {
                let (cluster, name, id) = (slot.cluster.to_string(), name.to_string(), *id);
                if let Some(servers) = self.filter_servers.get(&BrokerKey { cluster, name, id }) {
                    view.filter_server_table.insert(slot.address.clone(), servers.clone());
                }
            }
        }
        if view.queue_datas.is_empty() {
            return None;
        }
        view.broker_datas
            .sort_by(|a, b| (&a.cluster, &a.broker_name).cmp(&(&b.cluster, &b.broker_name)));
        if with_order_conf {
            let conf = self.kv(ORDER_TOPIC_CONFIG, topic).filter(|row| !row.value.is_empty());
            view.order_topic_conf = conf.map(|row| row.value.clone());
        }
        Some(view)
    }

    /// The index at which the route of this topic last changed. For a topic that does not exist it is the index of the
    /// deletion ([`RouteTables::absent_modified`]).
    pub(crate) fn route_modified(&self, topic: &str, with_order_conf: bool) -> Index {
        let Some(row) = self.topic(topic) else { return self.absent_modified(topic) };
        let order_conf = if with_order_conf { row.order_conf_modified } else { 0 };
        let brokers = row.queues.iter().filter_map(|(name, _)| self.broker(name));
        brokers.map(|broker| broker.modified).fold(row.modified.max(order_conf), Index::max)
    }

    /// Whether so many routes have changed that [`RouteTables::changed_routes`] cannot list them, or not quickly.
    pub(crate) fn have_many_changed(&self, changes: &Changes) -> bool {
        let of_brokers = changes.brokers.iter().map(|broker| self.topics_of_len(broker));
        changes.everything || changes.more_topics || of_brokers.sum::<usize>() > ROUTES_MAX
    }

    /// All topics whose route may have changed. A change of a broker changes the routes of all its topics.
    /// `with_order_conf`: routes carry the order configuration.
    pub fn changed_routes(&self, changes: &Changes, with_order_conf: bool) -> BTreeSet<Name> {
        let of_brokers = changes.brokers.iter().flat_map(|broker| self.topics_of(broker));
        let is_ordered = |namespace: &Name| with_order_conf && **namespace == *ORDER_TOPIC_CONFIG;
        let ordered = changes.kv.iter().filter(|(namespace, _)| is_ordered(namespace));
        let ordered = ordered.map(|(_, topic)| topic);
        changes.topics.iter().chain(of_brokers).chain(ordered).cloned().collect()
    }
}

/// Whether a broker with this id has a role. A broker with a negative id (RocketMQ's -1, in the same bits) waits for
/// one.
fn has_role(id: u64) -> bool {
    !id.cast_signed().is_negative()
}

/// A broker name's addresses in RocketMQ's format.
fn broker_data(name: &Name, row: &BrokerRow) -> BrokerData {
    let addresses = row.addresses.iter().filter(|(id, _)| has_role(**id));
    BrokerData {
        broker_addrs: addresses.map(|(id, slot)| (*id, slot.address.clone())).collect(),
        broker_name: name.clone(),
        cluster: row.cluster.clone(),
        enable_acting_master: Some(row.enable_acting_master),
        zone_name: row.zone.clone(),
    }
}
