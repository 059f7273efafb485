//! One send, from the request to its answer: codes 10, 310 and 320.
//!
//! Usually the messages are handed to the store before the handler returns. A send that must wait,
//! or goes to a retry topic, gets its own task. Either way it continues if the sender disconnects.

use std::sync::Arc;
use std::time::Instant;

use signpost_remoting::message::properties;
use signpost_remoting::send::{SendHeader, SendResponse};
use signpost_remoting::{Connection, RemotingCommand, Reply, response};

use super::parse_send::{SendRequest, is_retry};
use crate::name_cluster::{RouteAnswer, not_confirmed};
use crate::refused::Refused;
use crate::replication::PendingConfirmation;
use crate::service::{Service, check_writable};
use crate::store::StoreError;
use crate::topics::{Topic, TopicTable, perm};

impl Service {
    /// SEND_MESSAGE (10, 310), SEND_BATCH_MESSAGE (320).
    pub(super) fn send(self: Arc<Self>, connection: Connection, request: RemotingCommand) -> Reply {
        let send = match self.parse_send(&connection, request) {
            Ok(send) => send,
            Err(refused) => return Reply::Now(refused.into()),
        };
        let is_caught_up = !self.name_cluster.may_have_missed_changes();
        match self.topics.get(&send.header.topic) {
            Some(topic)
                if is_caught_up
                    && has_queue(&topic, send.header.queue_id)
                    && !is_retry(&send.header)
                    && !self.name_cluster.unconfirmed.has(&send.header.topic)
                    && !self.name_cluster.being_deleted.has(&send.header.topic) =>
            {
                match self.store_send(send, &topic) {
                    Ok(stored) => Reply::Later(Box::pin(answer(self, connection, stored))),
                    Err(refused) => Reply::Now(refused.into()),
                }
            }
            _ => {
                let (service, to_close) = (self.clone(), connection.clone());
                // This task goes on even if the sender disconnects.
                let task = self.tasks.spawn(async move {
                    match service.find_topic_and_store(send).await {
                        Ok(stored) => answer(service, connection, stored).await,
                        Err(refused) => Some(refused.into()),
                    }
                });
                Reply::Later(Box::pin(async move {
                    // After a panic the outcome is unknown, and a closed connection tells the sender so.
                    task.await.inspect_err(|_| to_close.close()).ok().flatten()
                }))
            }
        }
    }

    /// Handles a send that has to wait first. It applies missed topic changes, finds or creates the
    /// topic, and, if the topic is new, waits until it is in the name cluster's routes. Then it
    /// hands the messages to the store.
    async fn find_topic_and_store(&self, mut send: SendRequest) -> Result<PendingSend, Refused> {
        if self.name_cluster.may_have_missed_changes() {
            self.catch_up().await?;
        }
        self.wait_for_deletion(&send.header.topic).await?;
        let known = self.topics.get(&send.header.topic);
        let mut topic = match known.filter(|topic| has_queue(topic, send.header.queue_id)) {
            Some(topic) => topic,
            None => self.find_topic(&send.header).await?,
        };
        self.name_cluster.wait_until_routed(&send.header.topic).await?;
        if is_retry(&send.header) {
            for message in &mut send.messages {
                self.divert_retry(send.header.max_reconsume_times, message).await?;
                if message.topic != send.header.topic {
                    topic = self.readable(&message.topic, None)?;
                }
            }
        }
        self.store_send(send, &topic)
    }

    /// Finds the topic of a send if this broker does not know it, or does not know the queue: the name cluster may have
    /// a newer state. If it has no such topic either, the topic is created, if that is allowed.
    ///
    /// The route may overwrite this broker's copy of the topic, or restore a topic that was deleted here. The broker
    /// uses it for that only if the name cluster had acknowledged all of the broker's own changes before the lookup.
    /// Otherwise the answer could be stale and undo those changes.
    async fn find_topic(&self, header: &SendHeader) -> Result<Topic, Refused> {
        let known = self.topics.get(&header.topic);
        let may_be_older = known.is_some() || self.name_cluster.changed_here.has(&header.topic);
        let is_answer_fresh = !may_be_older || self.name_cluster.is_up_to_date(&header.topic).await;
        let answer = self.name_cluster.look_up(&header.topic).await;
        let may_create = is_retry(header) || self.config.auto_create_topics;
        let is_known = || self.topics.get(&header.topic).is_some();
        if answer == RouteAnswer::Unknown && may_create && !is_retry(header) && !is_known() {
            return Err(not_confirmed(&header.topic));
        }
        let decide = |table: &TopicTable| {
            let present = table.topics.get(&header.topic);
            match (answer, present) {
                (RouteAnswer::OnThisBroker(topic), None) if is_answer_fresh && known.is_none() => {
                    Ok(Some(topic))
                }
                (RouteAnswer::OnThisBroker(topic), Some(present)) => {
                    // The local order flag and write permission are kept. A route has no order flag, and it lacks
                    // the write permission while this broker is drained.
                    let perm = topic.perm | (present.perm & perm::WRITE);
                    let topic = Topic { order: present.order, perm, ..topic };
                    let is_newer =
                        is_answer_fresh && known.as_ref() == Some(present) && topic != *present;
                    Ok(is_newer.then_some(topic))
                }
                (_, Some(_)) => Ok(None),
                // If `auto_create_topics` is off, the send is refused, whichever default topic the producer names.
                (_, None) if !may_create => Err(Refused::no_topic(&header.topic)),
                (_, None) => {
                    let queues = header.default_topic_queue_nums;
                    let made = table.made_by_send(&header.topic, &header.default_topic, queues)?;
                    if !is_retry(header) {
                        self.name_cluster.unconfirmed.add(&header.topic);
                    }
                    Ok(Some(made))
                }
            }
        };
        let changed = self.topics.change(&header.topic, decide).await;
        if changed.is_err() && !is_known() {
            self.name_cluster.unconfirmed.remove(&header.topic);
        }
        let topic = changed?.ok_or_else(|| Refused::no_topic(&header.topic))?;
        if !has_queue(&topic, header.queue_id) {
            let (queue, topic) = (header.queue_id, &header.topic);
            return Err(Refused::system(format!(
                "request queueId[{queue}] is illegal, topic[{topic}]"
            )));
        }
        Ok(topic)
    }

    /// Hands the messages to the store.
    fn store_send(&self, send: SendRequest, topic: &Topic) -> Result<PendingSend, Refused> {
        let SendRequest { header, mut messages } = send;
        check_writable(&header.topic, topic)?;
        // The topic may have been deleted since it was found, and then nothing may be stored in it.
        let _removal_blocked = self.topics.block_removal();
        if let Some(gone) = messages.first().filter(|one| self.topics.get(&one.topic).is_none()) {
            return Err(Refused::no_topic(&gone.topic));
        }
        let queue_id = match messages.first().map_or(0, |message| message.queue_id) {
            chosen @ 0.. => chosen,
            _ => self.choose_queue(topic),
        };
        let (count, bytes) = (messages.len(), messages.iter().map(|one| one.body.len()).sum());
        for message in &mut messages {
            message.queue_id = queue_id;
            if let Some(level) = self.schedule.level(&message.properties)? {
                self.schedule.delay(message, level);
            }
        }
        let confirmation = self.storing(|store| store.append(messages))?;
        let transaction_id =
            properties::get(&header.properties, properties::UNIQ_KEY).map(str::to_owned);
        let began = Instant::now();
        let topic = header.topic;
        Ok(PendingSend { confirmation, queue_id, transaction_id, topic, count, bytes, began })
    }
}

/// Messages that have been handed to the store, and what their answer needs.
struct PendingSend {
    confirmation: PendingConfirmation,
    queue_id: i32,
    transaction_id: Option<String>,
    topic: String,
    count: usize,
    bytes: usize,
    began: Instant,
}

/// Waits until the messages are stored, and returns the response. If the outcome is unknown, it closes the connection
/// and returns `None`.
async fn answer(
    service: Arc<Service>,
    connection: Connection,
    being_stored: PendingSend,
) -> Option<RemotingCommand> {
    let PendingSend { confirmation, queue_id, transaction_id, topic, count, bytes, began } =
        being_stored;
    match confirmation.wait().await {
        Ok(placed) => {
            use signpost_remoting::message::id::offset_id;
            service.metrics.stored(&topic, count, bytes);
            service.metrics.put_times.add(began.elapsed());
            let host = service.store_host;
            let ids: Vec<_> =
                placed.iter().map(|placed| offset_id(host, placed.physical_offset)).collect();
            let queue_offset = placed.first().map_or(0, |first| first.queue_offset);
            let message_id = ids.join(",");
            let sent = SendResponse { message_id, queue_id, queue_offset, transaction_id };
            Some(RemotingCommand::response(response::SUCCESS).with_ext(sent.encode()))
        }
        Err(error) => refuse_or_close(&connection, error),
    }
}

/// Answers a request after an error of the store. If the messages were certainly not stored, it returns a refusal. If
/// they may have been stored, it closes the connection and returns None, because no response code means "unknown".
pub(super) fn refuse_or_close(
    connection: &Connection,
    error: StoreError,
) -> Option<RemotingCommand> {
    if error.is_definite() {
        return Some(Refused::from(error).into());
    }
    connection.close();
    None
}

/// Whether a topic has this queue. With a negative number the sender leaves the choice to the broker.
fn has_queue(topic: &Topic, queue_id: i32) -> bool {
    let queues = topic.write_queue_nums.max(topic.read_queue_nums);
    u32::try_from(queue_id).map_or(true, |queue_id| queue_id < queues)
}
