//! Messages of one order key: all to one queue, in their order.
//!
//! Brokers serve the requests of one connection beside each other. So a request goes out when the one
//! before has been answered, however the messages are to be sent otherwise; and so that this is not slow,
//! messages that are there already go together. After a message that is not surely stored nothing more is
//! sent, or it would overtake.

use std::time::Duration;

use signpost_producer::{
    Cause, Message, MessageQueue, Producer, ProducerConfig, SendError, Sent, split_into_batches,
};
use tokio::time::{Instant, sleep};

/// Messages of one request at most; brokers take 4096.
pub(super) const TOGETHER_MAX: u64 = 1000;
/// And their bytes.
const TOGETHER_BYTES_MAX: usize = 256 << 10;
/// Before a queue that takes nothing at the moment is tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// Sends the messages of one order key.
pub(super) struct OrderedSender {
    producer: Producer,
    config: ProducerConfig,
    /// Where the first ones went. The key may stand for another queue when the route changes.
    queue: Option<MessageQueue>,
}

impl OrderedSender {
    pub(super) fn new(producer: Producer, config: ProducerConfig) -> Self {
        Self { producer, config, queue: None }
    }

    /// Sends one request, and again while it surely has not been stored and time is left.
    pub(super) async fn send(&mut self, messages: &[Message]) -> Result<Vec<Sent>, SendError> {
        let deadline = Instant::now() + self.config.send_timeout;
        let sent = loop {
            match self.send_once(messages).await {
                Err(error) if self.is_transient(&error) && Instant::now() + PAUSE < deadline => {}
                ended => break ended?,
            }
            sleep(PAUSE).await;
        };
        self.queue = sent.first().map(|first| first.queue.clone()).or(self.queue.take());
        Ok(sent)
    }

    async fn send_once(&self, messages: &[Message]) -> Result<Vec<Sent>, SendError> {
        match (messages, &self.queue) {
            ([message], None) => Ok(vec![self.producer.send(message).await?]),
            ([message], Some(queue)) => Ok(vec![self.producer.send_to(message, queue).await?]),
            (_, None) => self.producer.send_batch(messages).await,
            (_, Some(queue)) => self.producer.send_batch_to(messages, queue).await,
        }
    }

    /// Whether the message is surely not stored, for a transient reason such as a broker that is being restarted.
    fn is_transient(&self, error: &SendError) -> bool {
        error.is_definite()
            && match error.cause() {
                Cause::Broker { code, .. } => self.config.retry_codes.contains(code),
                Cause::Transport { .. }
                | Cause::NoRoute { .. }
                | Cause::RouteUnknown { .. }
                | Cause::NotSelected { .. }
                | Cause::QueueGone(_) => true,
                _ => false,
            }
    }
}

/// Splits messages into requests. A message that is compressed or delayed goes alone, because a batch can be neither.
pub(super) fn together(messages: &[Message], compressed_from: usize) -> Vec<&[Message]> {
    let may_join =
        |message: &Message| message.body.len() < compressed_from && message.delay_level.is_none();
    let runs = messages.chunk_by(|one, next| may_join(one) && may_join(next));
    runs.flat_map(|run| split_into_batches(run, TOGETHER_BYTES_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_together_is_small_and_in_order() {
        let sizes = [1, 2, 4095, 4096, 3, 5000, 5000, 4, 5];
        let messages = sizes.map(|size| Message::new("t", vec![b'x'; size]));
        let lengths = |compressed_from| -> Vec<usize> {
            let requests = together(&messages, compressed_from);
            assert_eq!(requests.concat(), messages);
            requests.iter().map(|request| request.len()).collect()
        };
        assert_eq!(lengths(4096), [3, 1, 1, 1, 1, 2]);
        assert_eq!(lengths(usize::MAX), [9]);
        let delayed = [Message::new("t", "a"), Message::new("t", "b").with_delay_level(1)];
        assert_eq!(together(&delayed, 4096).len(), 2);
        let many = vec![Message::new("t", vec![b'x'; 4000]); 1000];
        assert!(together(&many, 4096).iter().all(|request| request.len() < 66));
    }
}
