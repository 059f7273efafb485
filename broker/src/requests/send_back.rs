//! Messages that a consumer could not consume: back to its group's retry topic after a delay, or
//! to its dead-letter topic. Source: RocketMQ `AbstractSendMessageProcessor`.

use std::sync::Arc;

use signpost_remoting::broker::SendBackHeader;
use signpost_remoting::message::{DEAD_LETTER_PREFIX, RETRY_PREFIX, StoredMessage, properties};
use signpost_remoting::{Connection, RemotingCommand};

use super::send::refuse_or_close;
use crate::metrics::AppendSize;
use crate::refused::{Refused, done};
use crate::replication::PendingConfirmation;
use crate::service::{Service, check_writable};
use crate::topics::Topic;

const DEAD_LETTER_QUEUES: u32 = 1;

impl Service {
    /// CONSUMER_SEND_MSG_BACK (36). There is no answer if nobody knows whether the message is stored.
    pub(super) async fn send_back(
        self: Arc<Self>,
        connection: Connection,
        request: RemotingCommand,
    ) -> Result<Option<RemotingCommand>, Refused> {
        let Some(storing) = self.store_again(request).await? else { return Ok(Some(done())) };
        let stored = storing.wait().await;
        Ok(stored.map_or_else(|error| refuse_or_close(&connection, error), |_| Some(done())))
    }

    /// Hands the message to the store. `None` means that its group has no retries.
    async fn store_again(
        self: &Arc<Self>,
        request: RemotingCommand,
    ) -> Result<Option<PendingConfirmation>, Refused> {
        self.may_store()?;
        let header = SendBackHeader::from_ext(&request.ext)?;
        let group = self.groups.ensure(&header.group).await?;
        if group.retry_queue_nums <= 0 {
            return Ok(None);
        }
        let record = self.reading(move |reader| reader.message_at(header.offset)).await?;
        let mut record = record.ok_or_else(|| {
            Refused::system(format!("look message by offset failed, {}", header.offset))
        })?;
        let _room = self.room_to_wait(record.len())?;
        let mut message = StoredMessage::decode(&mut record)?;
        message.prepared_transaction_offset = 0;
        let retries_max = header.max_reconsume_times.unwrap_or(group.retry_max_times);
        let is_dead = header.delay_level < 0 || message.reconsume_times >= retries_max;
        let origin = message.property(properties::ORIGIN_MESSAGE_ID).map(str::to_owned);
        let origin = origin.unwrap_or_else(|| message.offset_id());
        let first_topic = message.property(properties::RETRY_TOPIC).map(str::to_owned);
        let first_topic = first_topic.unwrap_or_else(|| message.topic.clone());
        let text = &mut message.properties;
        properties::set(text, properties::RETRY_TOPIC, &first_topic);
        properties::set(text, properties::ORIGIN_MESSAGE_ID, &origin);
        if is_dead {
            properties::set(text, properties::DEAD_LETTER_TOPIC, &first_topic);
            properties::set(text, properties::DEAD_LETTER_MESSAGE_ID, &origin);
            self.to_dead_letters(&header.group, &mut message).await?;
        } else {
            let level = match header.delay_level {
                0 => message.retry_level(),
                level => level,
            };
            properties::set(&mut message.properties, properties::DELAY, &level.to_string());
            let queues = u32::try_from(group.retry_queue_nums).unwrap_or_default();
            message.topic = format!("{RETRY_PREFIX}{}", header.group);
            let topic = self.topic_of_group(&message.topic, queues).await?;
            check_writable(&message.topic, &topic)?;
            self.share_topic_if_new(&message.topic).await;
            message.queue_id = self.choose_queue(&topic);
        }
        message.reconsume_times = message.reconsume_times.saturating_add(1);
        message.store_host = self.store_host;
        let _removal_blocked = self.topics.block_removal(&message.topic)?;
        self.schedule.delay_if_asked(&mut message)?;
        // This broker may have stopped being the master during the waits above.
        self.may_change()?;
        let (topic, size) = (message.topic.clone(), AppendSize::of(std::slice::from_ref(&message)));
        let storing = self.begin_append(|store| store.append(vec![message]))?;
        self.metrics.stored(&topic, size);
        self.metrics.gave_back(&first_topic, &header.group);
        if is_dead {
            self.metrics.dead_letter(&header.group);
        }
        Ok(Some(storing))
    }

    /// Finds or creates a retry or dead-letter topic, after any pending deletion of it, which would delete the message.
    async fn topic_of_group(&self, name: &str, queues: u32) -> Result<Topic, Refused> {
        self.wait_until_creatable(name).await?;
        self.ensure_topic_of_group(name, queues).await
    }

    /// Like [`Self::topic_of_group`], but without waiting for a deletion.
    pub(super) async fn ensure_topic_of_group(
        &self,
        name: &str,
        queues: u32,
    ) -> Result<Topic, Refused> {
        let is_new = self.topics.get(name).is_none();
        let topic = self.topics.ensure(name, queues).await?;
        if is_new {
            self.name_cluster.new_group_topics.add(name);
        }
        Ok(topic)
    }

    /// Makes a message a dead letter of a group, with no delay.
    async fn to_dead_letters(
        &self,
        group: &str,
        message: &mut StoredMessage,
    ) -> Result<(), Refused> {
        message.topic = format!("{DEAD_LETTER_PREFIX}{group}");
        let topic = self.topic_of_group(&message.topic, DEAD_LETTER_QUEUES).await?;
        message.queue_id = self.choose_queue(&topic);
        message.properties = properties::without(&message.properties, properties::DELAY);
        tracing::debug!(group, topic = message.topic, "a message has become a dead letter");
        Ok(())
    }

    /// Makes a message that is sent to a group's retry topic a dead letter if it has failed too often, or if the group holds
    /// a queue lock: ordered consumers retry by themselves, so they send only what they have given up.
    pub(super) async fn divert_retry(
        &self,
        group: &str,
        retries_max: i32,
        message: &mut StoredMessage,
    ) -> Result<(), Refused> {
        if message.reconsume_times > retries_max
            || self.locks.lock().is_ordered(group, self.clock.now_ms())
        {
            self.to_dead_letters(group, message).await?;
        }
        Ok(())
    }
}
