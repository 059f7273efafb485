//! The connected clients: producer and consumer groups, their members, and what each group subscribes
//! to. Pure: time and connections are arguments.
//! Source: RocketMQ `ConsumerManager`, `ConsumerGroupInfo`, `ProducerManager`.

use std::collections::{BTreeMap, BTreeSet};

use signpost_remoting::body::consumers::{ClientConnection, ProducerInfo};
use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat};
use signpost_remoting::body::{ConsumerConnections, Subscription};
use smart_default::SmartDefault;

/// A member that has sent no heartbeat for this long is removed. RocketMQ: 120 s.
pub(crate) const SILENCE_MS: i64 = 120_000;

/// The memory that all members and subscriptions may take together.
const MEMORY_BYTES_MAX: usize = 512 << 20;
/// The estimated memory of one member of one group, with its share of the tables.
const MEMBER_BYTES: usize = 4 << 10;
/// The estimated memory of a string in addition to its text, with its share of the tables.
const STRING_BYTES: usize = 96;

/// One client, as a group's member.
#[derive(Debug, Clone)]
pub(crate) struct GroupClient<C> {
    /// What admin tools are told about this client.
    pub(crate) shown: ClientConnection,
    /// When its last heartbeat came, in ms.
    pub(crate) seen_ms: i64,
    /// The connection over which the broker notifies this client.
    pub(crate) connection: C,
}

type Members<C> = BTreeMap<u64, GroupClient<C>>;
type Subscriptions = BTreeMap<String, Subscription>;

/// A consumer group that has members.
#[derive(Debug, SmartDefault)]
struct ConsumerGroup<C> {
    members: Members<C>,
    /// The group's settings from the latest heartbeat, without the subscriptions.
    data: ConsumerData,
    subscriptions: Subscriptions,
    /// The estimated memory of `data` and `subscriptions`.
    bytes: usize,
}

/// The groups whose members, connections or subscriptions have changed, each with the members to be notified.
pub(crate) type Changed<C> = Vec<(String, Vec<C>)>;

/// All groups with members. `C` is a connection; each has a number of its own.
#[derive(Debug, SmartDefault)]
pub(crate) struct Clients<C> {
    consumers: BTreeMap<String, ConsumerGroup<C>>,
    producers: BTreeMap<String, Members<C>>,
    /// The memory that further members and subscriptions may take.
    #[default(MEMORY_BYTES_MAX)]
    free_bytes: usize,
}

impl<C: Clone> Clients<C> {
    /// Applies a heartbeat. Returns the consumer groups that it changed, and whether there was memory for all of it.
    /// At the memory limit a client joins no further group, and subscriptions cannot grow.
    pub(crate) fn heartbeat(
        &mut self,
        number: u64,
        member: &GroupClient<C>,
        beat: Heartbeat,
    ) -> (Changed<C>, bool) {
        let (mut changed, mut all_fit) = (Vec::new(), true);
        let mut try_resize = |from: usize, to: usize| {
            let left = (self.free_bytes + from).checked_sub(to);
            self.free_bytes = left.unwrap_or(self.free_bytes);
            all_fit &= left.is_some();
            left.is_some()
        };
        for data in beat.producer_data_set {
            let members = self.producers.get(&data.group_name);
            if members.is_some_and(|all| all.contains_key(&number)) || try_resize(0, MEMBER_BYTES) {
                self.producers.entry(data.group_name).or_default().insert(number, member.clone());
            }
        }
        for mut data in beat.consumer_data_set {
            // If there are several subscriptions of one topic, the last one counts.
            let listed = std::mem::take(&mut data.subscription_data_set).into_iter();
            let wanted: Subscriptions = listed.map(|one| (one.topic.clone(), one)).collect();
            let (name, empty) = (data.group_name.clone(), ConsumerGroup::default());
            let known = self.consumers.get(&name).unwrap_or(&empty);
            let is_member = known.members.contains_key(&number);
            let bytes = known.bytes_with(&data, &wanted);
            let fits = try_resize(known.bytes, bytes + if is_member { 0 } else { MEMBER_BYTES });
            if !fits && !is_member {
                continue;
            }
            let group = self.consumers.entry(name.clone()).or_default();
            let is_new = !group.has_id_of(member);
            let former = group.members.insert(number, member.clone());
            let subscribed = fits && group.subscribe(data, wanted, bytes);
            if subscribed || is_new || former.is_some_and(|former| !group.has_id_of(&former)) {
                changed.push((name, group.connections()));
            } else if !is_member {
                // This may be a new process with a known id. A lite pull consumer takes no queue for 20 s unless it is told.
                changed.push((name, vec![member.connection.clone()]));
            }
        }
        (changed, all_fit)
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
            let count = members.len();
            members.retain(|number, member| !leaves(false, name, *number, member));
            self.free_bytes += (count - members.len()) * MEMBER_BYTES;
            !members.is_empty()
        });
        let mut changed = Vec::new();
        self.consumers.retain(|name, group| {
            let left = group.members.extract_if(.., |at, member| leaves(true, name, *at, member));
            let left: Vec<_> = left.map(|(_, member)| member).collect();
            self.free_bytes += left.len() * MEMBER_BYTES;
            if group.members.is_empty() {
                self.free_bytes += group.bytes;
            } else if left.iter().any(|member| !group.has_id_of(member)) {
                changed.push((name.clone(), group.connections()));
            }
            !group.members.is_empty()
        });
        changed
    }

    /// Ids of a group's members, each once, sorted.
    pub(crate) fn ids(&self, group: &str) -> Vec<String> {
        self.members(group, None).into_keys().collect()
    }

    /// A group's subscription to a topic, and whether the group broadcasts. The error says, in RocketMQ's words, whether
    /// the group or the subscription is unknown.
    pub(crate) fn subscribed(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<(&Subscription, bool), &'static str> {
        let group = self.consumers.get(group).ok_or("the consumer's group info not exist")?;
        let subscription = group.subscriptions.get(topic);
        let subscription = subscription.ok_or("the consumer's subscription not exist")?;
        Ok((subscription, group.data.message_model == "BROADCASTING"))
    }

    /// The groups that subscribe to a topic now.
    pub(crate) fn groups_of(&self, topic: &str) -> BTreeSet<String> {
        let groups = self.consumers.iter().filter(|(_, of)| of.subscriptions.contains_key(topic));
        groups.map(|(name, _)| name.clone()).collect()
    }

    /// A consumer group as admin tools see it.
    pub(crate) fn connections(&self, group: &str) -> Option<ConsumerConnections> {
        self.consumers.get(group).map(|group| ConsumerConnections {
            connection_set: shown(&group.members),
            consume_from_where: group.data.consume_from_where.clone(),
            consume_type: group.data.consume_type.clone(),
            message_model: group.data.message_model.clone(),
            subscription_table: group.subscriptions.clone(),
        })
    }

    /// A producer group as admin tools see it.
    pub(crate) fn producers(&self, group: &str) -> Option<Vec<ClientConnection>> {
        self.producers.get(group).map(shown)
    }

    /// All producers, by group. `began_ms` is the wall-clock time at which the broker's own clock read 0.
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

    /// The number of producer connections, and the number of connections of each consumer group.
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
    fn has_id_of(&self, client: &GroupClient<C>) -> bool {
        self.members.values().any(|member| member.shown.client_id == client.shown.client_id)
    }

    fn connections(&self) -> Vec<C> {
        self.members.values().map(|member| member.connection.clone()).collect()
    }

    /// The estimated memory of this group after [`Self::subscribe`], without its members.
    fn bytes_with(&self, data: &ConsumerData, wanted: &Subscriptions) -> usize {
        let of_string = |text: &String| STRING_BYTES + text.len();
        let subscriptions = wanted.values().map(|new| {
            let known = self.subscriptions.get(&new.topic);
            let kept = known.filter(|known| new.sub_version <= known.sub_version).unwrap_or(new);
            // The topic is also the subscription's key.
            let texts = [&kept.topic, &kept.topic, &kept.expression_type, &kept.sub_string];
            let bytes: usize = texts.into_iter().chain(&kept.tags_set).map(of_string).sum();
            bytes + kept.code_set.capacity() * size_of::<i32>()
        });
        let settings = [&data.consume_from_where, &data.consume_type, &data.message_model];
        subscriptions.chain(settings.map(of_string)).sum()
    }

    /// Replaces the subscriptions with those of the latest heartbeat, but keeps the newest version for each topic.
    /// Returns whether topics were added or removed.
    fn subscribe(&mut self, data: ConsumerData, wanted: Subscriptions, bytes: usize) -> bool {
        (self.data, self.bytes) = (data, bytes);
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
