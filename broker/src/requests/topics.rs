//! Requests about topics, from operators and from the name cluster: their settings, offsets and consumer groups, and
//! their creation, change and deletion. Source: RocketMQ `AdminBrokerProcessor`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::body::consumers::GroupList;
use signpost_remoting::body::stats::{QueueOffsets, topic_stats_and_rate};
use signpost_remoting::body::{self, QueueRef, TopicList};
use signpost_remoting::broker::{CreateTopicHeader, TopicAttributesHeader, TopicHeader};
use signpost_remoting::message::{DEAD_LETTER_PREFIX, QUEUES_MAX, RETRY_PREFIX};
use signpost_remoting::{RemotingCommand, perm, response};
use tokio::time::Instant;

use crate::attributes::{self, Attributes};
use crate::refused::{Answer, Refused, done};
use crate::service::Service;
use crate::topic_changes::{LogPosition, TopicChanges};
use crate::topic_listing::{ListedTopic, TopicListing};
use crate::topics::{self, Topic};
use crate::{deletion_note, names};

/// The name cluster lists a failed deletion as pending only after it has called all brokers of the topic. That takes less
/// than this time.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

impl Service {
    /// GET_TOPIC_CONFIG (351).
    pub(super) fn topic_config(&self, request: &RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&request.ext)?.topic;
        let topic = self.topics.get(&name).ok_or_else(|| {
            let text = format!("No topic in this broker. topic: {name}");
            Refused::new(response::TOPIC_NOT_EXIST, text)
        })?;
        Ok(done().with_body(body::json::standard(&self.listed(&name, &topic))))
    }

    fn listed(&self, name: &str, topic: &Topic) -> ListedTopic {
        ListedTopic::new(name, topic, self.attributes.of(name))
    }

    /// GET_ALL_TOPIC_CONFIG (21).
    pub(super) fn all_topics(&self) -> Answer {
        let table = self.topics.table();
        let topics = table.topics.iter();
        let topic_config_table =
            topics.map(|(name, topic)| (name.clone(), self.listed(name, topic))).collect();
        let listing = TopicListing { data_version: table.data_version.into(), topic_config_table };
        Ok(done().with_body(body::json::standard(&listing)))
    }

    /// GET_SYSTEM_TOPIC_LIST_FROM_BROKER (305).
    pub(super) fn system_topics(&self) -> Answer {
        let table = self.topics.table();
        let system = table.topics.keys().filter(|name| topics::is_system(name, &self.config));
        let topic_list = system.map(|name| name.as_str().into()).collect();
        let broker_addr = Some(self.store_host.to_string());
        Ok(done().with_body(TopicList { broker_addr, topic_list }.to_json()))
    }

    /// GET_TOPIC_STATS_INFO (202).
    pub(super) async fn topic_stats(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&request.ext)?.topic;
        let topic = self.readable(&name, None)?;
        let queues = topic.read_queue_nums.max(topic.write_queue_nums).cast_signed();
        let rate = self.metrics.stored_a_second(&name);
        let table = self.blocking(move |service| {
            let mut table = BTreeMap::new();
            for queue_id in 0..queues {
                let bounds = service.reader.bounds(&name, queue_id).map_err(Refused::not_read)?;
                let last = service.reader.store_time(&name, queue_id, bounds.max_offset - 1);
                let offsets = QueueOffsets {
                    last_update_timestamp: last.map_err(Refused::not_read)?.unwrap_or_default(),
                    max_offset: bounds.max_offset,
                    min_offset: bounds.min_offset,
                };
                table.insert(service.queue(&name, queue_id), offsets);
            }
            Ok(table)
        });
        Ok(done().with_body(topic_stats_and_rate(&table.await?, rate)))
    }

    pub(super) fn queue(&self, topic: &str, queue_id: i32) -> QueueRef {
        QueueRef { broker_name: self.config.name.clone(), queue_id, topic: topic.to_owned() }
    }

    /// QUERY_TOPIC_CONSUME_BY_WHO (300).
    pub(super) fn groups_of_topic(&self, request: &RemotingCommand) -> Answer {
        let topic = TopicHeader::from_ext(&request.ext)?.topic;
        let mut groups = self.clients.lock().groups_of(&topic);
        let with_offsets = self.offsets.matching(|known, _| known == topic);
        groups.extend(with_offsets.into_iter().map(|(_, group, _)| group));
        let list = GroupList { group_list: groups.into_iter().collect() };
        Ok(done().with_body(list.to_json()))
    }

    /// UPDATE_AND_CREATE_TOPIC (17).
    pub(super) async fn create_topic(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = CreateTopicHeader::from_ext(&request.ext)?;
        let negative = |_| Refused::system("topicSysFlag must not be negative");
        let topic = Topic {
            read_queue_nums: header.read_queue_nums,
            write_queue_nums: header.write_queue_nums,
            perm: header.perm,
            topic_sys_flag: header.topic_sys_flag.try_into().map_err(negative)?,
            order: header.order,
        };
        let attributes = TopicAttributesHeader::from_ext(&request.ext)?.attributes;
        let attributes = attributes.unwrap_or_default();
        let position = LogPosition::of(&request.ext)?;
        if position.is_none() {
            // A slave must not begin to make the pending changes.
            self.may_change()?;
            self.wait_until_creatable(&header.topic).await?;
        }
        self.set_topic(&header.topic, topic, &attributes, position).await?;
        // As with a stock broker the topic is in the routes, if possible, before its creator gets the answer: whoever
        // deletes it next must know that this broker has it.
        if let Err(refused) = self.name_cluster.wait_until_routed(&header.topic).await {
            let (topic, reason) = (&header.topic, refused.remark);
            tracing::info!(topic, reason, "a topic is not in the routes yet");
        }
        Ok(done())
    }

    /// DELETE_TOPIC_IN_BROKER (215). The deletion is reported to the name cluster. The messages and the groups' offsets are
    /// removed, so a topic that is created under that name later inherits neither.
    pub(super) async fn delete_topic(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&request.ext)?.topic;
        let position = LogPosition::of(&request.ext)?;
        if position.is_none() {
            names::check_topic(&name)?;
            // `mqadmin deleteSubGroup` of 5.5.0 asks all members, and stops at a refusal. A slave follows its master's log.
            if self.is_slave()
                && (name.starts_with(RETRY_PREFIX) || name.starts_with(DEAD_LETTER_PREFIX))
            {
                return Ok(done());
            }
        }
        self.may_change()?;
        self.drop_topic(&name, position, Instant::now() + LISTED_WITHIN).await?;
        Ok(done())
    }

    /// Creates or changes a topic, unless a later change has been made already. `attributes` lists changes of its
    /// attributes, in RocketMQ's format.
    pub(super) async fn set_topic(
        &self,
        name: &str,
        topic: Topic,
        attributes: &str,
        position: Option<LogPosition<'_>>,
    ) -> Result<(), Refused> {
        names::check_topic(name)?;
        self.may_change()?;
        self.refuse_system_topic(name)?;
        // The name cluster has the same limits. With narrower ones, a change could stay pending for ever.
        for (field, value, max) in [
            ("readQueueNums", topic.read_queue_nums, QUEUES_MAX),
            ("writeQueueNums", topic.write_queue_nums, QUEUES_MAX),
            ("perm", topic.perm, perm::READ | perm::WRITE | perm::INHERIT),
        ] {
            if value > max {
                return Err(Refused::system(format!("{field} must be at most {max}, got {value}")));
            }
        }
        let mut changes = self.topic_changes.lock().await;
        if changes.is_late(name, position) {
            return Ok(());
        }
        self.may_store()?;
        let is_new = self.topics.get(name).is_none();
        let before = if is_new { Attributes::new() } else { self.attributes.of(name) };
        let attributes = attributes::changed(&before, is_new, attributes)?;
        if is_new {
            // The attributes are stored first, because some cannot be added to a topic that exists.
            self.attributes.set(name, attributes.clone()).await?;
        }
        if position.is_some() {
            // The change comes from the name cluster, so it needs no confirmation.
            self.name_cluster.unconfirmed.remove(name);
        } else if is_new {
            self.name_cluster.unconfirmed.add(name);
        }
        let changed = self.topics.change(name, |_| Ok(Some(topic))).await;
        if changed.is_err() && self.topics.get(name).is_none() {
            self.name_cluster.unconfirmed.remove(name);
            drop(self.attributes.set(name, Attributes::new()).await);
        }
        changed?;
        self.attributes.set(name, attributes).await?;
        self.share_topic(name).await?;
        self.record_change(&mut changes, name, position);
        Ok(())
    }

    /// Deletes a topic, unless a later change has been made already. If the deletion fails, the topic stays blocked at
    /// least until `listed_by`. By then the name cluster lists the deletion as pending, if it still wants it.
    pub(super) async fn drop_topic(
        &self,
        name: &str,
        position: Option<LogPosition<'_>>,
        listed_by: Instant,
    ) -> Result<(), Refused> {
        self.refuse_system_topic(name)?;
        let mut changes = self.topic_changes.lock().await;
        // The name cluster accepts more names than a broker. No such topic is here, so its deletion is done.
        if changes.is_late(name, position) || names::check(name).is_err() {
            return Ok(());
        }
        if let Some(position) = position {
            changes.begin_deletion(name, position, listed_by);
            self.name_cluster.being_deleted.add(name);
        }
        self.may_store()?;
        if self.replication.is_none() && self.topics.get(name).is_some() {
            deletion_note::set(&self.config.data_dir, name, true).await;
        }
        self.topics.remove(name).await?;
        self.attributes.set(name, Attributes::new()).await?;
        self.name_cluster.unconfirmed.remove(name);
        self.offsets.forget(|topic, _| topic == name);
        self.offsets.flushed().await?;
        let (deletion, copied) =
            self.begin_append(|store| store.delete_topic(name))?.stored().await?;
        // The deletion may stay in the log although the slaves never confirm it.
        self.deletions.add(name, deletion[0].physical_offset).await?;
        deletion_note::set(&self.config.data_dir, name, false).await;
        self.held.wake(name, None);
        copied.await?;
        self.record_change(&mut changes, name, position);
        Ok(())
    }

    /// Finishes the deletions that the former process has begun. Such a topic looks deleted, so perhaps nobody repeats
    /// the deletion. The next topic of that name would then get its messages.
    pub(crate) async fn finish_deletions(&self) {
        let data_dir = &self.config.data_dir;
        let listed = deletion_note::read(data_dir).await.inspect_err(|error| {
            tracing::warn!(%error, "the list of unfinished deletions cannot be read");
        });
        for topic in listed.unwrap_or_default() {
            if self.topics.get(&topic).is_some() {
                // The topic was not removed, or has been created again. It may hold acknowledged messages, so it stays.
                deletion_note::set(data_dir, &topic, false).await;
                continue;
            }
            let outcome = self.drop_topic(&topic, None, Instant::now()).await;
            tracing::warn!(topic, ?outcome, "an interrupted deletion of a topic has been repeated");
        }
    }

    fn record_change(&self, changes: &mut TopicChanges, name: &str, at: Option<LogPosition<'_>>) {
        changes.add(name, at);
        if !changes.is_being_deleted(name) {
            self.name_cluster.being_deleted.remove(name);
        }
    }

    /// Waits for the end of this topic's deletion, if one is under way.
    ///
    /// # Errors
    /// The deletion has failed, and will be tried again.
    pub(super) async fn wait_for_deletion(&self, topic: &str) -> Result<(), Refused> {
        if !self.name_cluster.being_deleted.has(topic) {
            return Ok(());
        }
        let _no_change_is_under_way = self.topic_changes.lock().await;
        if !self.name_cluster.being_deleted.has(topic) {
            return Ok(());
        }
        // On a slave, the refusal must say that this broker is not the master.
        self.may_change()?;
        let text = format!(
            "topic[{topic}] was deleted, and this broker has not been able to remove it yet; its log says why"
        );
        Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))
    }

    fn refuse_system_topic(&self, topic: &str) -> Result<(), Refused> {
        if topics::is_system(topic, &self.config) {
            let text = format!("The topic[{topic}] is conflict with system topic.");
            return Err(Refused::system(text));
        }
        Ok(())
    }
}
