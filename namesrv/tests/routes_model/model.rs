//! A naive model of the route tables: plain maps, whole contents instead of hashes, and `modified`
//! found by comparing what was before with what is after. It shares no code with the tables.

mod access;
mod registrations;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use signpost_namesrv::routes::command::RouteOutcome::Refused;
use signpost_namesrv::routes::command::*;

pub(crate) use self::access::Entry;

type Topics = BTreeMap<String, QueueConfig>;

/// Everything that a broker last registered.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Living {
    pub claim: Claim,
    pub epoch: u64,
    pub address: String,
    pub ha_address: String,
    pub version: DataVersion,
    pub ttl_ms: u64,
    pub protocol: Protocol,
    pub acting: Option<bool>,
    pub zone: Option<String>,
    pub filters: Vec<String>,
    pub topics: Topics,
}

impl Living {
    /// What a content digest stands for: everything except claim and epoch.
    pub(crate) fn content(&self) -> Self {
        Self { claim: Claim { incarnation: 0, seq: 0 }, epoch: 0, ..self.clone() }
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Broker {
    pub cluster: String,
    /// id → the registration whose address routes name
    pub routed: BTreeMap<u64, BrokerKey>,
    pub acting: bool,
    pub zone: Option<String>,
}

/// Broker name → (the queues that clients see, whether the broker itself has registered them)
pub(crate) type Queues = BTreeMap<String, (QueueConfig, bool)>;

/// (the broker name's row, each address with its filter servers, drained)
type SeenBroker = (Broker, Vec<(String, Vec<String>)>, bool);

#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    pub version: u32,
    pub topics: BTreeMap<String, Queues>,
    pub brokers: BTreeMap<String, Broker>,
    pub live: BTreeMap<BrokerKey, Living>,
    pub kv: BTreeMap<String, BTreeMap<String, (String, u64)>>,
    pub fences: BTreeMap<BrokerKey, (Claim, u64)>,
    pub access: access::Access,
    /// Broker name → the index at which its drain was last counted.
    pub drains: BTreeMap<String, u64>,
    pub topic_modified: BTreeMap<String, u64>,
    pub order_modified: BTreeMap<String, u64>,
    pub broker_modified: BTreeMap<String, u64>,
    pub deleted: BTreeMap<String, u64>,
    /// Which contents the digests seen so far stand for.
    pub digests: BTreeMap<u64, Living>,
}

impl Model {
    pub(crate) fn new() -> Self {
        let access = access::Access { anonymous_reads: true, ..Default::default() };
        Self { version: 1, access, ..Self::default() }
    }

    /// Applies a command, and notes the index for everything that clients see changed.
    pub(crate) fn apply(&mut self, index: u64, command: &RouteCommand) -> RouteOutcome {
        let (topics, brokers, kv) = (self.topics.clone(), self.seen_brokers(), self.kv.clone());
        let outcome = self.act(index, command);
        self.topics.retain(|_, queues| !queues.is_empty());
        let visible = |queues: &Queues| -> BTreeMap<String, QueueConfig> {
            queues.iter().map(|(broker, (config, _))| (broker.clone(), config.clone())).collect()
        };
        for (topic, queues) in &self.topics {
            if topics.get(topic).map(visible) != Some(visible(queues)) {
                self.topic_modified.insert(topic.clone(), index);
                self.deleted.remove(topic);
            }
        }
        for topic in topics.keys().filter(|topic| !self.topics.contains_key(*topic)) {
            self.topic_modified.remove(topic);
            self.order_modified.remove(topic);
            self.deleted.insert(topic.clone(), index);
        }
        for (name, seen) in self.seen_brokers() {
            if brokers.get(&name) != Some(&seen) {
                self.broker_modified.insert(name, index);
            }
        }
        let (before, after) = (kv.get("ORDER_TOPIC_CONFIG"), self.kv.get("ORDER_TOPIC_CONFIG"));
        for topic in self.topics.keys() {
            if before.and_then(|rows| rows.get(topic)) != after.and_then(|rows| rows.get(topic)) {
                self.order_modified.insert(topic.clone(), index);
            }
        }
        outcome
    }

    /// What clients can see of each broker name.
    fn seen_brokers(&self) -> BTreeMap<String, SeenBroker> {
        let seen = |(name, broker): (&String, &Broker)| {
            let routed = broker.routed.values().map(|key| &self.live[key]);
            let addresses = routed.map(|live| (live.address.clone(), live.filters.clone()));
            (name.clone(), (broker.clone(), addresses.collect(), self.drains.contains_key(name)))
        };
        self.brokers.iter().map(seen).collect()
    }

    /// Does what a command says, whoever has asked for it.
    fn perform(&mut self, index: u64, command: &RouteCommand) -> RouteOutcome {
        match command {
            RouteCommand::Register(register) => self.register(index, register),
            RouteCommand::Patch(patch) => self.patch(patch),
            RouteCommand::Unregister(unregister) => self.unregister(index, unregister),
            RouteCommand::Expire(expire) | RouteCommand::ExpireAt { expire, .. } => {
                let live = self.live.get(&expire.key);
                let Some(live) = live else { return Refused(Refusal::NotRegistered) };
                if live.epoch != expire.epoch {
                    return Refused(Refusal::Moved { epoch: live.epoch });
                }
                self.remove(index, &expire.key, None);
                RouteOutcome::Expired
            }
            RouteCommand::SetWritePermission { cluster, broker_name, writable } => {
                if cluster.as_ref().is_some_and(|of| !self.is_in_cluster(of, broker_name)) {
                    return Refused(Refusal::UnknownBroker { broker_name: broker_name.clone() });
                }
                RouteOutcome::Written { changed: self.set_writable(broker_name, *writable) }
            }
            RouteCommand::PutTopic { topic, brokers } => self.put_topic(topic, brokers),
            RouteCommand::DeleteTopic { topic, cluster } => {
                self.delete_topic(topic, cluster.as_ref())
            }
            RouteCommand::PutKv { namespace, key, value, if_index } => {
                self.set_kv(index, (namespace, key), Some(value), *if_index)
            }
            RouteCommand::DeleteKv { namespace, key, if_index } => {
                self.set_kv(index, (namespace, key), None, *if_index)
            }
            RouteCommand::SetClusterVersion(version) => {
                let changed = u32::from(*version > self.version);
                self.version = self.version.max(*version);
                RouteOutcome::Written { changed }
            }
            RouteCommand::ChangeAccess(change) => self.access.change(index, change),
            RouteCommand::ChangeDrain { broker, change } => {
                self.change_drain(index, broker, change)
            }
            RouteCommand::ChangeGroup { .. } => unreachable!("groups have a test of their own"),
            RouteCommand::By { .. } => unreachable!("it was judged"),
        }
    }

    fn set_writable(&mut self, name: &str, writable: bool) -> u32 {
        let mut changed = 0;
        for (config, _) in self.topics.values_mut().filter_map(|queues| queues.get_mut(name)) {
            let perm = if writable { 6 } else { config.perm & !2 };
            changed += u32::from(perm != config.perm);
            config.perm = perm;
        }
        changed
    }

    fn change_drain(&mut self, index: u64, name: &str, change: &DrainChange) -> RouteOutcome {
        let before = self.drains.get(name).copied();
        let after = match change {
            DrainChange::Begin { .. } if before.is_none() && !self.brokers.contains_key(name) => {
                return Refused(Refusal::UnknownBroker { broker_name: name.into() });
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

    fn put_topic(&mut self, topic: &str, on: &BTreeMap<String, QueueConfig>) -> RouteOutcome {
        if let Some(unknown) = on.keys().find(|name| !self.brokers.contains_key(*name)) {
            return Refused(Refusal::UnknownBroker { broker_name: unknown.clone() });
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

    fn delete_topic(&mut self, topic: &str, cluster: Option<&String>) -> RouteOutcome {
        let mut queues = self.topics.remove(topic).unwrap_or_default();
        let before = queues.len();
        queues.retain(|name, _| cluster.is_some_and(|cluster| !self.is_in_cluster(cluster, name)));
        let changed = (before - queues.len()) as u32;
        self.topics.insert(topic.to_owned(), queues);
        RouteOutcome::Written { changed }
    }

    fn set_kv(
        &mut self,
        index: u64,
        (namespace, key): (&str, &str),
        value: Option<&String>,
        if_index: Option<u64>,
    ) -> RouteOutcome {
        let before = self.kv.get(namespace).and_then(|rows| rows.get(key)).cloned();
        let modified = before.as_ref().map_or(0, |(_, modified)| *modified);
        if if_index.is_some_and(|expected| expected != modified) {
            return Refused(Refusal::IndexMismatch { modified });
        }
        if before.as_ref().map(|(before, _)| before) == value {
            return RouteOutcome::Written { changed: 0 };
        }
        let rows = self.kv.entry(namespace.to_owned()).or_default();
        rows.remove(key);
        rows.extend(value.map(|value| (key.to_owned(), (value.clone(), index))));
        RouteOutcome::Written { changed: 1 }
    }

    fn highest(&self, key: &BrokerKey) -> Option<Claim> {
        let live = self.live.get(key).map(|live| live.claim);
        live.or(self.fences.get(key).map(|fence| fence.0))
    }

    fn is_in_cluster(&self, cluster: &str, name: &str) -> bool {
        self.live.keys().any(|key| key.name == name && key.cluster == cluster)
    }

    /// The route as JSON, and its `modified`.
    pub(crate) fn route(&self, topic: &str, with_order_conf: bool) -> Option<(Value, u64)> {
        let queues = self.topics.get(topic)?;
        let mut modified = self.topic_modified[topic];
        let (mut queue_datas, mut brokers, mut filters) = (vec![], BTreeMap::new(), json!({}));
        for (name, (config, _)) in queues {
            let perm = if self.drains.contains_key(name) { config.perm & !2 } else { config.perm };
            queue_datas.push(json!({
                "brokerName": name, "perm": perm, "readQueueNums": config.read_queues,
                "writeQueueNums": config.write_queues, "topicSysFlag": config.sys_flag,
            }));
            let broker = &self.brokers[name];
            modified = modified.max(self.broker_modified[name]);
            let mut addresses = json!({});
            for (id, key) in &broker.routed {
                let live = &self.live[key];
                addresses[id.to_string()] = json!(live.address);
                if !live.filters.is_empty() {
                    filters[&live.address] = json!(live.filters);
                }
            }
            let mut data = json!({
                "brokerName": name, "cluster": broker.cluster, "brokerAddrs": addresses,
                "enableActingMaster": broker.acting,
            });
            if let Some(zone) = &broker.zone {
                data["zoneName"] = json!(zone);
            }
            brokers.insert((&broker.cluster, name), data);
        }
        let broker_datas: Vec<Value> = brokers.into_values().collect();
        let mut route = json!({
            "brokerDatas": broker_datas, "queueDatas": queue_datas, "filterServerTable": filters,
        });
        if with_order_conf {
            modified = modified.max(self.order_modified.get(topic).copied().unwrap_or(0));
            let conf = self.kv.get("ORDER_TOPIC_CONFIG").and_then(|rows| rows.get(topic));
            if let Some((value, _)) = conf.filter(|(value, _)| !value.is_empty()) {
                route["orderTopicConf"] = json!(value);
            }
        }
        Some((route, modified))
    }
}
