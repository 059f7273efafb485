//! The connected clients: producer and consumer groups, their members, and what each group subscribes
//! to. Pure: time and connections are arguments.
//! Source: RocketMQ `ConsumerManager`, `ConsumerGroupInfo`, `ProducerManager`.

use std::collections::{BTreeMap, BTreeSet};

use signpost_remoting::body::consumers::{ClientConnection, ProducerInfo};
use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat, by_topic};
use signpost_remoting::body::{ConsumerConnections, Subscription};
use smart_default::SmartDefault;

/// A member that has sent no heartbeat for this long is removed. RocketMQ: 120 s.
pub(crate) const SILENCE_MS: i64 = 120_000;

/// One client, as a group's member.
#[derive(Debug, Clone)]
pub(crate) struct GroupClient<C> {
    /// As tools are shown it.
    pub(crate) shown: ClientConnection,
    /// When its last heartbeat came, in ms.
    pub(crate) seen_ms: i64,
    /// Over which the broker notifies it.
    pub(crate) connection: C,
}

type Members<C> = BTreeMap<u64, GroupClient<C>>;

/// A consumer group that has members.
#[derive(Debug, SmartDefault)]
struct ConsumerGroup<C> {
    members: Members<C>,
    /// As the latest heartbeat has it, but for its subscriptions.
    data: ConsumerData,
    subscriptions: BTreeMap<String, Subscription>,
}

/// The groups whose members or subscriptions have changed, each with the members to be notified.
pub(crate) type Changed<C> = Vec<(String, Vec<C>)>;

/// All groups with members. `C` is a connection; each has a number of its own.
#[derive(Debug, SmartDefault)]
pub(crate) struct Clients<C> {
    consumers: BTreeMap<String, ConsumerGroup<C>>,
    producers: BTreeMap<String, Members<C>>,
}

impl<C: Clone> Clients<C> {
    /// Takes a heartbeat in. Returns the consumer groups that it changed.
    pub(crate) fn heartbeat(
        &mut self,
        number: u64,
        member: &GroupClient<C>,
        beat: Heartbeat,
    ) -> Changed<C> {
        for data in beat.producer_data_set {
            self.producers.entry(data.group_name).or_default().insert(number, member.clone());
        }
        let mut changed = Vec::new();
        for data in beat.consumer_data_set {
            let name = data.group_name.clone();
            let group = self.consumers.entry(name.clone()).or_default();
            let ids = group.ids();
            group.members.insert(number, member.clone());
            let subscribed = group.subscribe(data);
            if subscribed || ids != group.ids() {
                changed.push((name, group.connections()));
            }
        }
        changed
    }

    /// A client leaves groups. Returns the consumer group if that changed it.
    pub(crate) fn unregister(
        &mut self,
        number: u64,
        producer_group: Option<&str>,
        consumer_group: Option<&str>,
    ) -> Changed<C> {
        self.take_out(|is_consumer, name, at, _| {
            let left = if is_consumer { consumer_group } else { producer_group };
            at == number && left == Some(name)
        })
    }

    /// A connection has ended.
    pub(crate) fn closed(&mut self, number: u64) -> Changed<C> {
        self.take_out(|_, _, at, _| at == number)
    }

    /// Removes members that have been silent too long, and returns their connections too.
    pub(crate) fn expire(&mut self, now_ms: i64) -> (Changed<C>, Vec<C>) {
        let mut silent = BTreeMap::new();
        let changed = self.take_out(|_, _, number, member| {
            let is_silent = now_ms - member.seen_ms > SILENCE_MS;
            if is_silent {
                silent.insert(number, member.connection.clone());
            }
            is_silent
        });
        (changed, silent.into_values().collect())
    }

    /// Removes the members for which `leaves` returns true. It gets whether they are consumers, their group and their
    /// connection's number. Empty groups go with their last member. Returns the consumer groups that this changed.
    fn take_out(
        &mut self,
        mut leaves: impl FnMut(bool, &str, u64, &GroupClient<C>) -> bool,
    ) -> Changed<C> {
        self.producers.retain(|name, members| {
            members.retain(|number, member| !leaves(false, name, *number, member));
            !members.is_empty()
        });
        let mut changed = Vec::new();
        self.consumers.retain(|name, group| {
            let ids = group.ids();
            group.members.retain(|number, member| !leaves(true, name, *number, member));
            if ids != group.ids() && !group.members.is_empty() {
                changed.push((name.clone(), group.connections()));
            }
            !group.members.is_empty()
        });
        changed
    }

    /// Ids of a group's members, each once, sorted.
    pub(crate) fn ids(&self, group: &str) -> Vec<String> {
        self.consumers.get(group).map(|group| group.ids().into_iter().collect()).unwrap_or_default()
    }

    /// What a group wants of a topic, and whether it broadcasts. The error says, in RocketMQ's words, what its members have
    /// not told.
    pub(crate) fn subscribed(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<(Subscription, bool), &'static str> {
        let group = self.consumers.get(group).ok_or("the consumer's group info not exist")?;
        let subscription = group.subscriptions.get(topic);
        let subscription = subscription.ok_or("the consumer's subscription not exist")?;
        Ok((subscription.clone(), group.data.message_model == "BROADCASTING"))
    }

    /// The groups that subscribe to a topic now.
    pub(crate) fn groups_of(&self, topic: &str) -> BTreeSet<String> {
        let groups = self.consumers.iter().filter(|(_, of)| of.subscriptions.contains_key(topic));
        groups.map(|(name, _)| name.clone()).collect()
    }

    /// A consumer group as tools are shown it.
    pub(crate) fn connections(&self, group: &str) -> Option<ConsumerConnections> {
        self.consumers.get(group).map(|group| ConsumerConnections {
            connection_set: shown(&group.members),
            consume_from_where: group.data.consume_from_where.clone(),
            consume_type: group.data.consume_type.clone(),
            message_model: group.data.message_model.clone(),
            subscription_table: group.subscriptions.clone(),
        })
    }

    /// A producer group as tools are shown it.
    pub(crate) fn producers(&self, group: &str) -> Option<Vec<ClientConnection>> {
        self.producers.get(group).map(shown)
    }

    /// All producers, by group. `began_ms` is the wall-clock time at which the broker's own clock began.
    pub(crate) fn all_producers(&self, began_ms: i64) -> BTreeMap<String, Vec<ProducerInfo>> {
        let info = |GroupClient { shown, seen_ms, .. }: &GroupClient<C>| ProducerInfo {
            client_id: shown.client_id.clone(),
            language: shown.language.clone(),
            last_update_timestamp: began_ms + seen_ms,
            remote_ip: shown.client_addr.clone(),
            version: shown.version,
        };
        let groups = self.producers.iter();
        groups.map(|(name, members)| (name.clone(), members.values().map(info).collect())).collect()
    }

    /// Members of a consumer group, by client id: all, or only the one of this id.
    pub(crate) fn members(&self, group: &str, client_id: Option<&str>) -> BTreeMap<String, C> {
        let members = self.consumers.get(group).into_iter().flat_map(|of| of.members.values());
        let meant = members.filter(|one| client_id.is_none_or(|id| one.shown.client_id == id));
        meant.map(|member| (member.shown.client_id.clone(), member.connection.clone())).collect()
    }

    /// Connections of producers, and of each consumer group.
    pub(crate) fn counts(&self) -> (usize, BTreeMap<&str, usize>) {
        let producers: BTreeSet<_> = self.producers.values().flat_map(BTreeMap::keys).collect();
        let consumers = self.consumers.iter();
        let consumers = consumers.map(|(name, group)| (name.as_str(), group.members.len()));
        (producers.len(), consumers.collect())
    }
}

fn shown<C>(members: &Members<C>) -> Vec<ClientConnection> {
    members.values().map(|member| member.shown.clone()).collect()
}

impl<C: Clone> ConsumerGroup<C> {
    fn ids(&self) -> BTreeSet<String> {
        self.members.values().map(|member| member.shown.client_id.clone()).collect()
    }

    fn connections(&self) -> Vec<C> {
        self.members.values().map(|member| member.connection.clone()).collect()
    }

    /// The latest heartbeat says which topics there are; of one topic the newest version counts.
    /// Says whether topics came or went.
    fn subscribe(&mut self, mut data: ConsumerData) -> bool {
        let wanted = by_topic(std::mem::take(&mut data.subscription_data_set));
        self.data = data;
        let changed = !self.subscriptions.keys().eq(wanted.keys());
        for (topic, known) in std::mem::replace(&mut self.subscriptions, wanted) {
            let new = self.subscriptions.get(&topic);
            if new.is_some_and(|new| new.sub_version <= known.sub_version) {
                self.subscriptions.insert(topic, known);
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests;
