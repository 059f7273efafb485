//! [`Outgoing`]: a message that has been checked, and holds its permits to be sent.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use signpost_remoting::message::id::unique_id;
use signpost_remoting::message::{properties, unix_ms};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::batch;
use crate::compression::Compression;
use crate::hooks::{CommunicationMode, MessageType};
use crate::message::Message;
use crate::outcome::{Cause, SendError};
use crate::producer::ProducerState;
use crate::queues::Destination;
use crate::routes::TopicState;
use crate::selector::{ByKey, QueueSelector};

/// Longer bodies are compressed on a blocking thread, because that takes milliseconds.
const BLOCKING_COMPRESSION_BYTES: usize = 64 << 10;

/// What a caller wants to send.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    Single(&'a Message),
    Batch(&'a [Message]),
}

/// A message, or a batch of them, that has been checked and may be sent.
pub(crate) struct Outgoing {
    pub(crate) topic: Arc<TopicState>,
    /// The only queue that it may go to; None: any queue of the topic.
    pub(crate) fixed_queue: Option<Destination>,
    pub(crate) mode: CommunicationMode,
    /// The deadline of the whole send.
    pub(crate) deadline: Instant,
    /// One for each message, in order.
    pub(crate) message_ids: Vec<String>,
    /// The encoded properties. In a batch, each message has its own properties in the body.
    pub(crate) properties: String,
    pub(crate) body: Bytes,
    /// The body's compression flags.
    pub(crate) sys_flag: i32,
    pub(crate) flag: i32,
    pub(crate) born_timestamp_ms: i64,
    pub(crate) message_type: MessageType,
    pub(crate) is_batch: bool,
    /// The permits count this send and its bytes towards the in-flight limits until it is dropped.
    _permits: [OwnedSemaphorePermit; 2],
}

impl ProducerState {
    /// Checks a message or a batch, and waits until it may be sent.
    pub(crate) async fn prepare(
        &self,
        content: Content<'_>,
        selector: Option<&dyn QueueSelector>,
        mode: CommunicationMode,
    ) -> Result<Outgoing, SendError> {
        let deadline = Instant::now() + self.config.send_timeout;
        let born_timestamp_ms = unix_ms(SystemTime::now());
        let next_id = || {
            let counter = self.counter.fetch_add(1, Ordering::Relaxed);
            unique_id(&self.process, born_timestamp_ms, counter)
        };
        let max_bytes = self.config.max_message_bytes;
        let (first, message_ids, properties, body, flag) = match content {
            Content::Single(message) => {
                let id = next_id();
                let properties = message.check(max_bytes, &id).map_err(not_begun)?;
                (message, vec![id], properties, message.body.clone(), message.flag)
            }
            Content::Batch(messages) => {
                let ids: Vec<_> = messages.iter().map(|_| next_id()).collect();
                let (first, body) = batch::check(messages, &ids, max_bytes).map_err(not_begun)?;
                // The batch itself gets no message id, because a 4.9 broker would overwrite each message's id with it.
                let mut properties = String::new();
                properties::append(&mut properties, properties::WAIT, "true");
                (first, ids, properties, body, 0)
            }
        };
        let topic = self.routes.topic(&first.topic).map_err(not_begun)?;
        let _permits = self.permits(body.len(), self.latest_start(deadline)).await?;
        Ok(Outgoing {
            fixed_queue: self.fixed_queue(&topic, first, selector, deadline).await?,
            topic,
            mode,
            deadline,
            message_ids,
            properties,
            body,
            sys_flag: 0,
            flag,
            born_timestamp_ms,
            message_type: first.delay_level.map_or(MessageType::Normal, |_| MessageType::Delay),
            is_batch: matches!(content, Content::Batch(_)),
            _permits,
        })
    }

    /// The queue that the selector chooses, or else the one of the message's order key; None if it has neither.
    async fn fixed_queue(
        &self,
        topic: &TopicState,
        message: &Message,
        selector: Option<&dyn QueueSelector>,
        deadline: Instant,
    ) -> Result<Option<Destination>, SendError> {
        let by_key = message.order_key.as_deref().map(ByKey);
        let Some(selector) = selector.or(by_key.as_ref().map(|by_key| by_key as _)) else {
            return Ok(None);
        };
        let queues = self.routes.queues(topic, deadline).await.map_err(not_begun)?;
        let index = selector.select(message, &queues);
        match index.and_then(|index| queues.nth(&topic.name, index)) {
            Some((queue, Some(address))) => Ok(Some(Destination { queue, address })),
            Some((queue, None)) => Err(not_begun(Cause::QueueGone(queue))),
            None => Err(not_begun(Cause::NotSelected { topic: topic.name.clone() })),
        }
    }

    /// Waits until there are not too many sends under way, nor too many bytes.
    async fn permits(
        &self,
        body_bytes: usize,
        deadline: Instant,
    ) -> Result<[OwnedSemaphorePermit; 2], SendError> {
        let acquire = async |semaphore: &Arc<Semaphore>, permits: usize| {
            let permits = u32::try_from(permits).unwrap_or(u32::MAX);
            match timeout_at(deadline, Arc::clone(semaphore).acquire_many_owned(permits)).await {
                Ok(Ok(permits)) => Ok(permits),
                Ok(Err(_closed)) => Err(not_begun(Cause::Closed)),
                Err(_elapsed) => Err(not_begun(Cause::Deadline)),
            }
        };
        let one = acquire(&self.sends, 1).await?;
        // A body that is larger than the limit is sent alone.
        let bytes = body_bytes.min(self.config.max_in_flight_bytes);
        Ok([one, acquire(&self.bytes, bytes).await?])
    }
}

/// The error of a send that fails before its first attempt.
fn not_begun(cause: impl Into<Cause>) -> SendError {
    SendError::Failed { cause: cause.into(), attempts: Vec::new() }
}

impl Outgoing {
    /// Compresses the body of a single message, if that makes it smaller.
    pub(crate) async fn compress(&mut self, compression: Option<Compression>) {
        let Some(compression) = compression.filter(|_| !self.is_batch) else { return };
        let plain = self.body.clone();
        let compressed = match plain.len() < BLOCKING_COMPRESSION_BYTES {
            true => Ok(compression.apply(&plain)),
            false => tokio::task::spawn_blocking(move || compression.apply(&plain)).await,
        };
        // The task is cancelled only when the runtime shuts down, and then the message is not sent anyway.
        if let Ok(compressed) = compressed {
            (self.body, self.sys_flag) = compressed;
        }
    }
}
