//! Requests about groups: the settings of consumer groups, the connected consumers and producers, a group's
//! progress, and resets of its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use signpost_remoting::body::SubscriptionGroup;
use signpost_remoting::body::consumers::{AllProducers, ProducerConnections};
use signpost_remoting::body::group::all_groups;
use signpost_remoting::body::stats::{
    GroupProgress, Progress, broker_consume_stats, reset_offsets,
};
use signpost_remoting::broker::{
    BrokerConsumeStatsHeader, CloneOffsetsHeader, ConsumerGroupHeader, DeleteGroupHeader,
    GetGroupHeader, ProducerGroupHeader, ResetOffsetHeader,
};
use signpost_remoting::{RemotingCommand, response};

use crate::names;
use crate::refused::{Answer, Refused, done};
use crate::service::Service;
use crate::store::read::{Boundary, QueueBounds};
use crate::topics::Topic;

impl Service {
    /// UPDATE_AND_CREATE_SUBSCRIPTIONGROUP (200).
    pub(super) async fn update_group(self: Arc<Self>, request: RemotingCommand) -> Answer {
        self.may_change()?;
        let group = SubscriptionGroup::from_json(&request.body)?;
        let name = group.group_name.clone();
        self.groups.set(group).await?;
        self.share_group(&name).await?;
        Ok(done())
    }

    /// GET_ALL_SUBSCRIPTIONGROUP_CONFIG (201).
    pub(super) fn all_groups(&self) -> Answer {
        let table = self.groups.table();
        Ok(done().with_body(all_groups(&table.groups, table.data_version.into())))
    }

    /// GET_SUBSCRIPTIONGROUP_CONFIG (352). An unknown group has the default settings, and is not created.
    /// A 5.x proxy lets no consumer join a group that it cannot look up.
    pub(super) fn group_config(&self, request: &RemotingCommand) -> Answer {
        let name = GetGroupHeader::from_ext(&request.ext)?.group;
        let is_possible = names::check_group(&name).is_ok();
        let unknown = || is_possible.then(|| SubscriptionGroup::named(&name));
        let group = self.groups.get(&name).or_else(unknown).ok_or_else(|| {
            let text = format!("No group in this broker. group: {name}");
            Refused::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text)
        })?;
        Ok(done().with_body(group.to_json()))
    }

    /// DELETE_SUBSCRIPTIONGROUP (207).
    pub(super) async fn delete_group(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = DeleteGroupHeader::from_ext(&request.ext)?;
        self.may_change()?;
        self.groups.remove(&header.group_name).await?;
        self.share_group(&header.group_name).await?;
        // RocketMQ 4.9 has another name for this field.
        if header.clean_offset || request.ext.get("removeOffset") == Some("true") {
            self.offsets.forget(|_, group| group == header.group_name);
            self.offsets.flushed().await?;
        }
        Ok(done())
    }

    /// GET_CONSUMER_CONNECTION_LIST (203).
    pub(super) fn consumer_connections(&self, request: &RemotingCommand) -> Answer {
        let group = ConsumerGroupHeader::from_ext(&request.ext)?.consumer_group;
        let connections = self.clients.lock().connections(&group).ok_or_else(|| {
            let text = format!("the consumer group[{group}] not online");
            Refused::new(response::CONSUMER_NOT_ONLINE, text)
        })?;
        Ok(done().with_body(connections.to_json()))
    }

    /// GET_PRODUCER_CONNECTION_LIST (204).
    pub(super) fn producer_connections(&self, request: &RemotingCommand) -> Answer {
        let group = ProducerGroupHeader::from_ext(&request.ext)?.producer_group;
        let unknown = || Refused::system(format!("the producer group[{group}] not exist"));
        let connection_set = self.clients.lock().producers(&group).ok_or_else(unknown)?;
        Ok(done().with_body(ProducerConnections { connection_set }.to_json()))
    }

    /// GET_ALL_PRODUCER_INFO (328).
    pub(super) fn all_producers(&self) -> Answer {
        let data = self.clients.lock().all_producers(crate::clock::wall_ms() - self.clock.now_ms());
        Ok(done().with_body(AllProducers { data }.to_json()))
    }

    /// GET_CONSUME_STATS (208): the topics in which the group has an offset, or those that are named.
    pub(super) async fn consume_stats(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = ConsumerGroupHeader::from_ext(&request.ext)?;
        let group = header.consumer_group;
        let mut offsets = self.offsets.of_group(&group);
        let listed = request.ext.get("topicList").filter(|list| !list.is_empty());
        if let Some(named) = listed.or(header.topic.as_deref()).filter(|named| !named.is_empty()) {
            let of = |name: &str| (name.to_owned(), offsets.remove(name).unwrap_or_default());
            offsets = BTreeSet::from_iter(named.split(';')).into_iter().map(of).collect();
        }
        let all = self.blocking(move |service| {
            let mut all = GroupProgress::default();
            for (name, offsets) in offsets {
                let Some(topic) = service.topics.get(&name) else { continue };
                let progress = service.progress(&group, &name, &topic, &offsets)?;
                all.consume_tps += progress.consume_tps;
                all.queues.extend(progress.queues);
            }
            Ok(all)
        });
        Ok(done().with_body(all.await?.to_json()))
    }

    /// GET_BROKER_CONSUME_STATS (317): all groups.
    pub(super) async fn broker_consume_stats(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let only_ordered = BrokerConsumeStatsHeader::from_ext(&request.ext)?.is_order;
        let all = self.blocking(move |service| {
            let mut all: BTreeMap<String, Vec<GroupProgress>> = BTreeMap::new();
            for (name, group, offsets) in service.offsets.matching(|_, _| true) {
                let topic = service.topics.get(&name).filter(|topic| topic.order || !only_ordered);
                let Some(topic) = topic else { continue };
                let progress = service.progress(&group, &name, &topic, &offsets)?;
                all.entry(group).or_default().push(progress);
            }
            Ok(all)
        });
        let address = self.store_host.to_string();
        Ok(done().with_body(broker_consume_stats(&address, &all.await?)))
    }

    /// How far a group is in a topic. Reads files.
    fn progress(
        &self,
        group: &str,
        name: &str,
        topic: &Topic,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<GroupProgress, Refused> {
        let mut queues = BTreeMap::new();
        for queue_id in 0..topic.read_queue_nums.cast_signed() {
            let consumer_offset = offsets.get(&queue_id).copied().unwrap_or_default();
            let last = self.reader.store_time(name, queue_id, consumer_offset - 1);
            let bounds = self.reader.bounds(name, queue_id).map_err(Refused::not_read)?;
            let progress = Progress {
                broker_offset: bounds.max_offset,
                consumer_offset,
                last_timestamp: last.map_err(Refused::not_read)?.unwrap_or_default(),
                pull_offset: consumer_offset,
            };
            queues.insert(self.queue(name, queue_id), progress);
        }
        Ok(GroupProgress { consume_tps: self.metrics.consumed_a_second(name, group), queues })
    }

    /// INVOKE_BROKER_TO_RESET_OFFSET (222): moves a group to other offsets.
    ///
    /// As RocketMQ 5 does it, the broker sets the offsets itself, whether or not anybody is connected,
    /// and a consumer learns of it from its next pull (PULL_OFFSET_MOVED); held pulls are answered at once. RocketMQ 4
    /// asked the consumers to do it (RESET_CONSUMER_CLIENT_OFFSET), and they then paused for ten seconds.
    pub(super) async fn reset_offsets(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = ResetOffsetHeader::from_ext(&request.ext)?;
        self.may_change()?;
        let (group, name) = (header.group.clone(), header.topic.clone());
        let only = header.queue_id.and_then(|queue_id| u32::try_from(queue_id).ok());
        let topic = self.readable(&name, only)?;
        if self.groups.get(&group).is_none() {
            let text = format!("Group {group} does not exist");
            return Err(Refused::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        }
        let queues = only.map_or(0..topic.read_queue_nums, |only| only..only + 1);
        let offsets = self.blocking(move |service| {
            let reset = |queue_id| Ok((queue_id, service.reset_to(&header, queue_id)?));
            queues.map(u32::cast_signed).map(reset).collect()
        });
        let offsets: BTreeMap<i32, i64> = offsets.await?;
        self.reset_and_share(&group, &name, &offsets).await?;
        self.offsets.flushed().await?;
        tracing::info!(group, topic = name, ?offsets, "a group's offsets were reset");
        let offsets = offsets.into_iter().map(|(id, offset)| (self.queue(&name, id), offset));
        Ok(done().with_body(reset_offsets(&offsets.collect())))
    }

    /// CLONE_GROUP_OFFSET (314): resets a group to the offsets of another group.
    pub(super) async fn clone_offsets(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = CloneOffsetsHeader::from_ext(&request.ext)?;
        self.may_change()?;
        let only = header.topic.filter(|topic| !topic.is_empty());
        let mut offsets = self.offsets.of_group(&header.from_group);
        offsets.retain(|topic, _| only.as_ref().is_none_or(|only| only == topic));
        if offsets.is_empty() {
            let text = format!("Group {} has no offsets to take over", header.from_group);
            return Err(Refused::new(response::QUERY_NOT_FOUND, text));
        }
        self.groups.ensure(&header.to_group).await?;
        for (topic, offsets) in offsets {
            self.reset_and_share(&header.to_group, &topic, &offsets).await?;
        }
        self.offsets.flushed().await?;
        Ok(done())
    }

    /// The offset to which the request resets this queue. Reads files.
    fn reset_to(&self, header: &ResetOffsetHeader, queue_id: i32) -> Result<i64, Refused> {
        let ResetOffsetHeader { group, topic, timestamp_ms, is_force, .. } = header;
        let QueueBounds { min_offset, max_offset } =
            self.reader.bounds(topic, queue_id).map_err(Refused::not_read)?;
        let named = header.offset.filter(|offset| *offset >= 0 && header.queue_id >= Some(0));
        if let Some(offset) = named {
            if !(min_offset..=max_offset).contains(&offset) {
                let range = format!("[{min_offset}-{max_offset}]");
                let text = format!("Target offset {offset} not in consume queue range {range}");
                return Err(Refused::system(text));
            }
            return Ok(offset);
        }
        let there = match *timestamp_ms {
            time_ms @ 0.. => self.reader.offset_at(topic, queue_id, time_ms, Boundary::Lower),
            _ => Ok(max_offset),
        };
        let there = there.map_err(Refused::not_read)?;
        let now_at = self.offsets.get(group, topic, queue_id);
        // Without force, the offset only moves back.
        Ok(now_at.filter(|now_at| !is_force && *now_at < there).unwrap_or(there))
    }
}
