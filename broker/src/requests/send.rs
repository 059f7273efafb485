//! One send, from the request to its answer.
//!
//! Usually the messages are handed to the store before the handler returns. A send that must wait,
//! or goes to a retry topic, gets its own task. Either way it continues if the sender disconnects.
//! Source: RocketMQ `SendMessageProcessor`, `AbstractSendMessageProcessor.msgCheck`.

use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt as _;
use signpost_remoting::message::id::offset_id;
use signpost_remoting::message::{
    DEAD_LETTER_PREFIX, MAX_PROPERTIES_BYTES, MessageError, RETRY_PREFIX, StoredMessage, batch,
    properties, sys_flag,
};
use signpost_remoting::send::{SendHeader, SendResponse, UNKNOWN_QUEUE};
use signpost_remoting::{Connection, RemotingCommand, Reply, perm, request, response};
use tokio::sync::OwnedSemaphorePermit;

use crate::metrics::AppendSize;
use crate::name_cluster::{RouteAnswer, not_confirmed};
use crate::names;
use crate::not_served;
use crate::refused::{Refused, done};
use crate::service::{Service, check_writable};
use crate::store::{StoreError, bare_message};
use crate::topics::{Topic, TopicTable};

/// The initial capacity for the properties that the broker adds.
const OUR_PROPERTIES_BYTES: usize = 80;

/// A send request that has passed all checks that do not need the topic table.
struct SendRequest {
    header: SendHeader,
    /// All these messages are for the topic and the queue in the header.
    messages: Vec<StoredMessage>,
}

impl Service {
    /// SEND_MESSAGE (10, 310), SEND_BATCH_MESSAGE (320).
    pub(super) fn send(
        self: Arc<Self>,
        connection: Connection,
        request: RemotingCommand,
    ) -> Result<Reply, Refused> {
        let send = self.parse_send(&connection, request)?;
        if !self.name_cluster.may_have_missed_changes()
            && let Some(topic) = self.topics.get(&send.header.topic)
            && topic.has_queue(send.header.queue_id)
            && !is_retry(&send.header)
            && !self.name_cluster.unconfirmed.has(&send.header.topic)
            && !self.name_cluster.being_deleted.has(&send.header.topic)
            && !self.name_cluster.listed_deletions.has(&send.header.topic)
        {
            return Ok(Reply::Later(Box::pin(self.store_send(connection, send, &topic)?)));
        }
        let room =
            self.room_to_wait(send.messages.iter().map(StoredMessage::encoded_bytes).sum())?;
        let storing = self.clone().find_topic_and_store(connection.clone(), send);
        Ok(self.store_in_task(connection, storing.inspect(|_| drop(room))))
    }

    /// Reserves memory for messages that may have to wait for their topic.
    pub(super) fn room_to_wait(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refused> {
        let bytes = bytes.min(self.config.pending_max).try_into().unwrap_or(u32::MAX);
        let room = self.waiting_bytes.clone().try_acquire_many_owned(bytes);
        room.or(Err(Refused::new(response::SYSTEM_BUSY, "too many messages wait for their topics")))
    }

    /// Stores messages in a task that goes on if their sender disconnects. The task may first apply pending changes of
    /// topics, which must not stop halfway.
    pub(super) fn store_in_task(
        &self,
        connection: Connection,
        storing: impl Future<Output = Result<Option<RemotingCommand>, Refused>> + Send + 'static,
    ) -> Reply {
        let task = self.tasks.spawn(storing);
        Reply::Later(Box::pin(async move {
            // After a panic the outcome is unknown, and a closed connection tells the sender so.
            let answer = task.await.inspect_err(|_| connection.close()).ok()?;
            answer.unwrap_or_else(|refused| Some(refused.into()))
        }))
    }

    /// Handles a send that has to wait first. It applies missed topic changes, finds or creates the
    /// topic, and, if the topic is new, waits until it is in the name cluster's routes. Then it
    /// stores the messages.
    async fn find_topic_and_store(
        self: Arc<Self>,
        connection: Connection,
        mut send: SendRequest,
    ) -> Result<Option<RemotingCommand>, Refused> {
        self.apply_missed_topic_changes().await?;
        self.wait_for_deletion(&send.header.topic).await?;
        // A send may recreate the topic only after the name cluster confirms its deletion.
        if self.config.auto_create_topics {
            self.wait_until_deletion_is_confirmed(&send.header.topic).await?;
        }
        // The consumer group is found or created first. If that fails, the send must not create a retry topic.
        let mut group = None;
        if let Some(name) = send.header.topic.strip_prefix(RETRY_PREFIX) {
            let unknown =
                |why: Refused| Refused::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, why.remark);
            group = Some((name, self.groups.ensure(name).await.map_err(unknown)?));
        }
        let known = self.topics.get(&send.header.topic);
        let mut topic = match known.filter(|topic| topic.has_queue(send.header.queue_id)) {
            Some(topic) => topic,
            None => self.find_topic(&send.header).await?,
        };
        self.name_cluster.wait_until_routed(&send.header.topic).await?;
        self.wait_until_deletion_is_confirmed(&send.header.topic).await?;
        if let Some((group, settings)) = group {
            self.share_topic_if_new(&send.header.topic).await;
            let retries_max = send.header.max_reconsume_times.unwrap_or(settings.retry_max_times);
            for message in &mut send.messages {
                self.divert_retry(group, retries_max, message).await?;
                if message.topic != send.header.topic {
                    // As in RocketMQ, a dead letter is stored even if the retry topic or its own topic is read-only.
                    // Otherwise its consumer would be stuck.
                    topic = Topic { perm: perm::WRITE, ..self.readable(&message.topic, None)? };
                }
            }
        }
        // This broker may have stopped being the master during the waits above.
        self.may_change()?;
        Ok(self.store_send(connection, send, &topic)?.await)
    }

    /// Finds the topic of a send if this broker does not know it, or does not know the queue: the name cluster may have
    /// a newer state. If the route does not list this broker, the topic is created, if that is allowed.
    ///
    /// The route may overwrite this broker's copy of the topic, or restore a topic that was deleted here. That is allowed
    /// only if the name cluster acknowledged all local changes of the topic before the lookup.
    /// Otherwise the answer could be stale and undo those changes.
    async fn find_topic(&self, header: &SendHeader) -> Result<Topic, Refused> {
        let known = self.topics.get(&header.topic);
        let is_answer_fresh = self.name_cluster.is_up_to_date(&self.topics, &header.topic).await;
        let answer = self.name_cluster.look_up(&header.topic).await;
        let may_create = is_retry(header) || self.config.auto_create_topics;
        let is_known = self.topics.get(&header.topic).is_some();
        let is_stale = !is_answer_fresh && matches!(answer, RouteAnswer::OnThisBroker(_));
        let is_in_doubt = is_stale || answer == RouteAnswer::Unknown;
        if is_in_doubt && may_create && !is_retry(header) && !is_known {
            return Err(not_confirmed(&header.topic));
        }
        let decide = |table: &TopicTable| {
            let present = table.topics.get(&header.topic);
            match (answer, present) {
                (RouteAnswer::OnThisBroker(topic), None) if is_answer_fresh && known.is_none() => {
                    // A read-only route is not saved, because a drain may be its cause.
                    check_writable(&header.topic, &topic).map(|()| Some(topic))
                }
                (RouteAnswer::OnThisBroker(topic), Some(present)) => {
                    // The local order flag and write permission are kept. A route has no order flag, and it lacks
                    // the write permission while this broker is drained.
                    let perm = topic.perm | (present.perm & perm::WRITE);
                    let topic = Topic { order: present.order, perm, ..topic };
                    Ok((is_answer_fresh && known.as_ref() == Some(present)).then_some(topic))
                }
                (_, Some(_)) => Ok(None),
                // If `auto_create_topics` is off, the send is refused, whichever default topic the producer names.
                (_, None) if !may_create => Err(Refused::no_topic(&header.topic)),
                (_, None) => {
                    let queues = header.default_topic_queue_nums;
                    let made = table.made_by_send(&header.topic, &header.default_topic, queues)?;
                    let names = &self.name_cluster;
                    let new =
                        if is_retry(header) { &names.new_group_topics } else { &names.unconfirmed };
                    new.add(&header.topic);
                    Ok(Some(made))
                }
            }
        };
        let changed = self.topics.change(&header.topic, decide).await;
        if changed.is_err() {
            // Another send may be creating the topic, so `unconfirmed` is updated under the table's lock.
            let unmark = |table: &TopicTable| {
                if !table.topics.contains_key(&header.topic) {
                    self.name_cluster.unconfirmed.remove(&header.topic);
                }
                Ok(None)
            };
            self.topics.change(&header.topic, unmark).await?;
        }
        let topic = changed?.ok_or_else(|| Refused::no_topic(&header.topic))?;
        if !topic.has_queue(header.queue_id) {
            let (queue, topic) = (header.queue_id, &header.topic);
            let text = format!("{UNKNOWN_QUEUE}[{queue}] is illegal, topic[{topic}]");
            return Err(Refused::system(text));
        }
        Ok(topic)
    }

    /// Hands the messages to the store. The future waits until they are stored, and returns the response. If the outcome is
    /// unknown, it closes the connection and returns `None`.
    fn store_send(
        self: Arc<Self>,
        connection: Connection,
        send: SendRequest,
        topic: &Topic,
    ) -> Result<impl Future<Output = Option<RemotingCommand>> + use<>, Refused> {
        let SendRequest { header, mut messages } = send;
        check_writable(&header.topic, topic)?;
        // The topic may have been deleted since it was found, and then nothing may be stored in it.
        let name = messages.first().map_or(&header.topic, |message| &message.topic);
        let removal_blocked = self.topics.block_removal(name)?;
        let queue_id = match messages.first().map_or(0, |message| message.queue_id) {
            chosen @ 0.. => chosen,
            _ => self.choose_queue(topic),
        };
        for message in &mut messages {
            message.queue_id = queue_id;
            self.schedule.delay_if_asked(message)?;
        }
        // As in RocketMQ, the metrics count a delayed message under its real topic only when it is delivered.
        let diverted_to = messages.first().map(|first| &first.topic);
        let diverted_to = diverted_to.filter(|topic| **topic != header.topic).cloned();
        let size = AppendSize::of(&messages);
        let confirmation = self.begin_append(|store| store.append(messages))?;
        drop(removal_blocked);
        if let Some(group) = diverted_to.as_ref().and_then(|to| to.strip_prefix(DEAD_LETTER_PREFIX))
        {
            self.metrics.dead_letter(group);
        }
        let transaction_id =
            properties::get(&header.properties, properties::UNIQ_KEY).map(str::to_owned);
        let (topic, began) = (diverted_to.unwrap_or(header.topic), Instant::now());
        Ok(async move {
            let placed = match confirmation.wait().await {
                Ok(placed) => placed,
                Err(error) => return refuse_or_close(&connection, error),
            };
            self.metrics.stored(&topic, size);
            self.metrics.put_times.add(began.elapsed());
            let ids = placed.iter().map(|one| offset_id(self.store_host, one.physical_offset));
            let message_id = ids.collect::<Vec<_>>().join(",");
            let queue_offset = placed.first().map_or(0, |first| first.queue_offset);
            let sent = SendResponse { message_id, queue_id, queue_offset, transaction_id };
            Some(done().with_ext(sent.encode()))
        })
    }

    /// Reads a send request and checks everything that does not depend on the topic table.
    fn parse_send(
        &self,
        connection: &Connection,
        request: RemotingCommand,
    ) -> Result<SendRequest, Refused> {
        self.may_store()?;
        let illegal = |text: String| Refused::new(response::MESSAGE_ILLEGAL, text);
        let header = SendHeader::decode(request.code, &request.ext)?;
        names::check_topic(&header.topic)?;
        if names::is_forbidden(&header.topic) {
            let text = format!("Sending message to topic[{}] is forbidden.", header.topic);
            return Err(Refused::new(response::NO_PERMISSION, text));
        }
        if request.body.len() as u64 > self.config.message_size_max {
            let (size, limit) = (request.body.len(), self.config.message_size_max);
            return Err(illegal(format!("the body has {size} bytes, the limit is {limit}")));
        }
        // RocketMQ decides by the header's field alone, so a batch may also come with the code of a single message.
        let is_batch = header.batch || request.code == request::SEND_BATCH_MESSAGE;
        let inner = match is_batch {
            true => {
                batch::decode(request.body, batch::MESSAGES_MAX).map_err(|error| match error {
                    MessageError::TooLong { limit, .. } => {
                        illegal(format!("the batch has more than {limit} messages; split it"))
                    }
                    // C++ clients up to 1.2.3 compress a whole batch of 4 KiB or more.
                    _ if header.sys_flag & sys_flag::COMPRESSED != 0 => illegal(
                        "the batch is compressed as a whole: send smaller batches, or upgrade the client"
                            .to_owned(),
                    ),
                    error => illegal(format!("the batch cannot be read: {error}")),
                })?
            }
            false => vec![batch::BatchMessage {
                flag: header.flag,
                body: request.body,
                properties: header.properties.clone(),
            }],
        };
        if inner.is_empty() {
            return Err(illegal("the batch is empty".to_owned()));
        }
        if is_batch && is_retry(&header) {
            return Err(illegal("a batch cannot be sent to a retry topic".to_owned()));
        }
        let born_host = connection.origin();
        let mut messages = Vec::with_capacity(inner.len());
        for message in inner {
            self.check_properties(&header, &message.properties, is_batch)?;
            let mut text = self.stored_properties(&message.properties, is_batch);
            // A message that was first sent in a batch has no trace properties. If adding them at a retry exceeds the limit,
            // they are left out. Otherwise its consumer could never move past it.
            if text.len() > MAX_PROPERTIES_BYTES && is_retry(&header) {
                text = self.stored_properties(&message.properties, true);
            }
            if text.len() > MAX_PROPERTIES_BYTES {
                let (bytes, limit) = (text.len(), MAX_PROPERTIES_BYTES);
                let text = format!("the properties have {bytes} bytes, the limit is {limit}");
                return Err(illegal(text));
            }
            messages.push(StoredMessage {
                queue_id: header.queue_id,
                flag: message.flag,
                sys_flag: sys_flag::with_hosts(header.sys_flag, born_host, self.store_host),
                born_timestamp_ms: header.born_timestamp_ms,
                born_host,
                store_host: self.store_host,
                reconsume_times: header.reconsume_times,
                properties: text,
                ..bare_message(&header.topic, message.body)
            });
        }
        Ok(SendRequest { header, messages })
    }

    /// Refuses messages with properties that this broker cannot serve: it would deliver them in another way than their
    /// sender asked for.
    fn check_properties(
        &self,
        header: &SendHeader,
        text: &str,
        is_batch: bool,
    ) -> Result<(), Refused> {
        let has = |name: &str| properties::get(text, name).is_some();
        if header.sys_flag & sys_flag::TRANSACTION_MASK != 0
            || properties::get(text, properties::TRANSACTION_PREPARED)
                .is_some_and(|prepared| prepared.eq_ignore_ascii_case("true"))
        {
            // With this code producers try another broker, which may serve transactions.
            return Err(not_served::TRANSACTIONS.refused(response::NO_PERMISSION));
        }
        // Consumers would parse the body as a batch, and get stuck if it is not one.
        if header.sys_flag & sys_flag::WRAPPED_BATCH == sys_flag::WRAPPED_BATCH {
            return Err(not_served::WRAPPED_BATCHES.refused(response::MESSAGE_ILLEGAL));
        }
        let is_delayed = self.schedule.level(text)?.is_some();
        // If a message has both, RocketMQ uses the level.
        if !is_delayed && properties::TIMER.into_iter().any(has) {
            return Err(not_served::TIMERS.refused(response::MESSAGE_ILLEGAL));
        }
        // This broker does not serve request-reply: a request message would be consumed, but its sender would never get
        // the reply. A retry topic is exempt, because a consumer may send back a request that another broker has accepted.
        if has(properties::REPLY_TO_CLIENT) && !is_retry(header) {
            return Err(not_served::REQUEST_REPLY.refused(response::MESSAGE_ILLEGAL));
        }
        if is_batch && is_delayed {
            let text = "a batch cannot hold delayed messages";
            return Err(Refused::new(response::MESSAGE_ILLEGAL, text));
        }
        Ok(())
    }

    /// A message's properties together with those that the broker sets. As with RocketMQ, messages of a batch do not
    /// get the properties for traces.
    fn stored_properties(&self, sent: &str, is_batch: bool) -> String {
        let ours = [
            (properties::CLUSTER, &*self.config.cluster),
            (properties::REGION, properties::DEFAULT_REGION),
            (properties::TRACE, "true"),
        ];
        let ours = if is_batch { &ours[..1] } else { &ours[..] };
        let is_ours =
            |name: &str| name == properties::WAIT || ours.iter().any(|(ours, _)| *ours == name);
        let mut text = String::with_capacity(sent.len() + OUR_PROPERTIES_BYTES);
        let theirs = properties::iter(sent).filter(|(name, _)| !is_ours(name));
        for (name, value) in theirs.chain(ours.iter().copied()) {
            properties::append(&mut text, name, value);
        }
        text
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

/// Whether the message goes to the retry topic of a group.
fn is_retry(header: &SendHeader) -> bool {
    header.topic.starts_with(RETRY_PREFIX)
}
