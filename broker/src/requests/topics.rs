//! What operators and the name cluster ask about topics: their queues and sizes (21, 202, 300, 305, 351), and changes
//! (17, 215). Source: RocketMQ `AdminBrokerProcessor`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use signpost_client::types::{TopicPut, TopicTodo};
use signpost_remoting::body::consumers::GroupList;
use signpost_remoting::body::stats::{QueueOffsets, topic_stats_and_rate};
use signpost_remoting::body::{self, QueueRef, TopicList};
use signpost_remoting::broker::{CreateTopicHeader, TopicAttributesHeader, TopicHeader};
use signpost_remoting::{RemotingCommand, response};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::attributes::{self, Attributes};
use crate::name_cluster::{PendingTopicChanges, RouteAnswer};
use crate::names;
use crate::refused::{Answer, Refused, done};
use crate::replication::wait_for_slaves;
use crate::service::Service;
use crate::topic_changes::LogPosition;
use crate::topic_listing::{ListedTopic, TopicListing};
use crate::topics::{self, QUEUES_MAX, Topic, TopicTable};

/// Between two questions to the name cluster for changes that are still to be made.
const ASK_EVERY: Duration = Duration::from_secs(1);

impl Service {
    /// GET_TOPIC_CONFIG (351).
    pub(super) fn topic_config(&self, asked: &RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&asked.ext)?.topic;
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
    pub(super) async fn topic_stats(self: Arc<Self>, asked: RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&asked.ext)?.topic;
        let topic = self.readable(&name, None)?;
        let queues = topic.read_queue_nums.max(topic.write_queue_nums).cast_signed();
        let rate = self.metrics.stored_a_second(&name);
        let table = self.blocking(move |service| {
            let mut table = BTreeMap::new();
            for queue_id in 0..queues {
                let bounds = service.reader.bounds(&name, queue_id);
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

    /// A queue of this broker.
    pub(super) fn queue(&self, topic: &str, queue_id: i32) -> QueueRef {
        QueueRef { broker_name: self.config.name.clone(), queue_id, topic: topic.to_owned() }
    }

    /// QUERY_TOPIC_CONSUME_BY_WHO (300).
    pub(super) fn groups_of_topic(&self, asked: &RemotingCommand) -> Answer {
        let topic = TopicHeader::from_ext(&asked.ext)?.topic;
        let mut groups = self.clients().groups_of(&topic);
        groups.extend(self.offsets.groups_of(&topic));
        let list = GroupList { group_list: groups.into_iter().collect() };
        Ok(done().with_body(list.to_json()))
    }

    /// UPDATE_AND_CREATE_TOPIC (17).
    pub(super) async fn create_topic(self: Arc<Self>, asked: RemotingCommand) -> Answer {
        let header = CreateTopicHeader::from_ext(&asked.ext)?;
        self.check_changeable(&header.topic)?;
        for (name, queues) in
            [("readQueueNums", header.read_queue_nums), ("writeQueueNums", header.write_queue_nums)]
        {
            if !(1..=QUEUES_MAX).contains(&queues) {
                let text = format!("{name} must be from 1 to {QUEUES_MAX}, got {queues}");
                return Err(Refused::system(text));
            }
        }
        if header.perm > 7 {
            let text =
                format!("perm must be made of 4 (read), 2 (write) and 1, got {}", header.perm);
            return Err(Refused::system(text));
        }
        let topic = Topic {
            read_queue_nums: header.read_queue_nums,
            write_queue_nums: header.write_queue_nums,
            perm: header.perm,
            topic_sys_flag: header.topic_sys_flag.unsigned_abs(),
            order: header.order,
        };
        let attributes = TopicAttributesHeader::from_ext(&asked.ext)?.attributes;
        let attributes = attributes.unwrap_or_default();
        self.set_topic(&header.topic, topic, &attributes, LogPosition::of(&asked.ext)).await?;
        // As with a stock broker the topic is in the routes, if possible, before its creator gets the answer: whoever
        // deletes it next must know that this broker has it.
        if let Err(refused) = self.names.confirmed(&header.topic).await {
            let (topic, reason) = (&header.topic, refused.remark);
            tracing::info!(topic, reason, "a topic is not in the routes yet");
        }
        Ok(done())
    }

    /// DELETE_TOPIC_IN_BROKER (215). The name cluster learns of it. The messages are gone, and groups begin anew in a
    /// topic that is created under that name later.
    pub(super) async fn delete_topic(self: Arc<Self>, asked: RemotingCommand) -> Answer {
        let name = TopicHeader::from_ext(&asked.ext)?.topic;
        self.check_changeable(&name)?;
        self.drop_topic(&name, LogPosition::of(&asked.ext)).await?;
        Ok(done())
    }

    /// Creates or changes a topic, and its attributes by RocketMQ's list of changes, unless a later change has been made
    /// already.
    async fn set_topic(
        &self,
        name: &str,
        topic: Topic,
        attributes: &str,
        position: Option<LogPosition<'_>>,
    ) -> Result<(), Refused> {
        let mut changes = self.topic_changes.lock().await;
        if changes.is_late(name, position) {
            return Ok(());
        }
        let is_new = self.topics.get(name).is_none();
        let before = if is_new { Attributes::new() } else { self.attributes.of(name) };
        let attributes = attributes::changed(&before, is_new, attributes)?;
        if position.is_some() {
            // The name cluster had this change first.
            self.names.unconfirmed.remove(name);
            self.names.changed_here.remove(name);
        } else if is_new {
            self.names.unconfirmed.add(name);
        }
        let decide = |table: &TopicTable| {
            let is_changed = table.topics.get(name) != Some(&topic);
            if is_changed && position.is_none() {
                self.names.changed_here.add(name);
            }
            Ok(is_changed.then_some(topic))
        };
        let changed = self.topics.change(name, decide).await;
        changed.inspect_err(|_| self.names.changed_here.remove(name))?;
        self.attributes.set(name, attributes).await?;
        wait_for_slaves(self.share_topic(name)?).await?;
        changes.add(name, position);
        Ok(())
    }

    async fn drop_topic(
        &self,
        name: &str,
        position: Option<LogPosition<'_>>,
    ) -> Result<(), Refused> {
        let mut changes = self.topic_changes.lock().await;
        if changes.is_late(name, position) {
            // A later change has been made, so this deletion never will be.
            self.names.being_deleted.remove(name);
            return Ok(());
        }
        if position.is_some() {
            self.names.being_deleted.add(name);
        }
        self.may_change()?;
        // Even if the name cluster has ordered this, a registration may have brought the topic back there meanwhile.
        if self.topics.get(name).is_some() {
            self.names.changed_here.add(name);
        }
        let removed = self.topics.remove(name).await;
        removed.inspect_err(|_| self.names.changed_here.remove(name))?;
        self.attributes.set(name, Attributes::new()).await?;
        self.names.unconfirmed.remove(name);
        self.offsets.forget(|topic, _| topic == name);
        self.offsets.flushed().await?;
        let deletion = self.storing(|store| store.delete_topic(name))?.confirmed().await?;
        self.deletions.add(name, deletion[0].physical_offset).await?;
        self.held.wake(name, None);
        changes.add(name, position);
        self.names.being_deleted.remove(name);
        Ok(())
    }

    /// Waits for the end of this topic's deletion, if one is under way.
    ///
    /// # Errors
    /// The deletion has failed, and will be tried again.
    pub(super) async fn wait_for_deletion(&self, topic: &str) -> Result<(), Refused> {
        if !self.names.being_deleted.has(topic) {
            return Ok(());
        }
        let _no_change_is_under_way = self.topic_changes.lock().await;
        if !self.names.being_deleted.has(topic) {
            return Ok(());
        }
        // A slave cannot delete, and says that it is a slave.
        self.may_change()?;
        let text = format!(
            "topic[{topic}] was deleted, and this broker has not been able to remove it yet; its log says why"
        );
        Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))
    }

    /// Makes the changes that the name cluster still has for this broker, until the token is cancelled. Usually a replica has
    /// called this broker already, but replicas cannot call a broker behind a NAT, or one that is registered under a
    /// host name.
    pub(crate) async fn follow_topic_changes(self: Arc<Self>, stop: CancellationToken) {
        let mut lease = self.names.lease.clone();
        let mut epoch = None;
        loop {
            let registered = async {
                let status =
                    lease.wait_for(|status| status.epoch.is_some_and(|_| status.epoch != epoch));
                status.await.map(|status| status.epoch)
            };
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(new) = registered => epoch = new,
                () = sleep(ASK_EVERY) => {
                    stop.run_until_cancelled(self.repeat_new_topics()).await;
                }
            }
            let asking = async { self.names.todos(self.names.catching_up.lock().await).await };
            let Some(asked) = stop.run_until_cancelled(asking).await else { return };
            self.make_all_changes(asked).await;
        }
    }

    /// Makes the changes that this broker has missed while it was not registered. Its registration may have brought a
    /// deleted topic back into the routes, and messages for that topic would be lost when the broker deletes it.
    ///
    /// # Errors
    /// The broker is registered, and the name cluster has not said which changes there are.
    pub(super) async fn catch_up(&self) -> Result<(), Refused> {
        // A registration may be acknowledged during the first attempt, which then does not count.
        for _ in 0..2 {
            let came = Instant::now();
            let last_begun = self.names.catching_up.lock().await;
            // All sends that wait share the next request.
            if self.names.may_have_missed_changes() && last_begun.is_none_or(|begun| begun < came) {
                self.make_all_changes(self.names.todos(last_begun).await).await;
            }
            if !(self.names.may_have_missed_changes() && self.names.holds_lease()) {
                return Ok(());
            }
        }
        let text = "the broker has just registered, and the name cluster cannot say now which of its topics were deleted; retry";
        Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))
    }

    async fn make_all_changes(&self, mut asked: PendingTopicChanges<'_>) {
        for (topic, todo) in std::mem::take(&mut asked.by_topic) {
            if let Err(refused) = self.make_changes(&asked.cluster, &topic, todo).await {
                let reason = refused.remark;
                tracing::warn!(topic, reason, "cannot change a topic as the name cluster has it");
            }
        }
        self.names.caught_up(asked);
    }

    /// Reports those new topics again that the name cluster does not have although it has acknowledged them. While it waits
    /// for a topic's deletion here it ignores the topic, and so it may miss that the topic was created anew.
    async fn repeat_new_topics(&self) {
        for topic in self.names.unconfirmed.all() {
            if !self.names.lease.borrow().settled {
                return;
            }
            match self.names.ask(&topic).await {
                RouteAnswer::OnThisBroker(_) => self.names.unconfirmed.remove(&topic),
                RouteAnswer::NotOnThisBroker => self.topics.report_again(&topic).await,
                RouteAnswer::Unknown => return,
            }
        }
    }

    async fn make_changes(
        &self,
        cluster: &str,
        topic: &str,
        todo: TopicTodo,
    ) -> Result<(), Refused> {
        names::check_topic(topic)?;
        self.refuse_system_topic(topic)?;
        if let Some(index) = todo.delete {
            self.drop_topic(topic, Some(LogPosition { cluster, index })).await?;
        }
        if let Some(TopicPut { index, queues }) = todo.put {
            self.may_change()?;
            let position = Some(LogPosition { cluster, index });
            self.set_topic(topic, queues.into(), "", position).await?;
        }
        Ok(())
    }

    fn check_changeable(&self, topic: &str) -> Result<(), Refused> {
        names::check_topic(topic)?;
        self.may_change()?;
        self.refuse_system_topic(topic)
    }

    fn refuse_system_topic(&self, topic: &str) -> Result<(), Refused> {
        match topics::is_system(topic, &self.config) {
            true => {
                let text = format!("The topic[{topic}] is conflict with system topic.");
                Err(Refused::system(text))
            }
            false => Ok(()),
        }
    }
}
