//! [`QueueSelector`]: chooses the queue of a message that must not go to just any queue. The functions are pure.
//!
//! Source: RocketMQ `MessageQueueSelector`, `SelectMessageQueueByHash`.

use signpost_remoting::body::heartbeat::hash_code;

use crate::message::Message;
use crate::queues::{MessageQueue, TopicQueues};

/// Chooses a queue. After a failure the message is not sent to another queue, because the order would be lost.
pub trait QueueSelector: Send + Sync {
    /// The queue's index in [`TopicQueues::queues`], which is never empty. `None` means that the send fails.
    fn select(&self, message: &Message, queues: &TopicQueues) -> Option<usize>;
}

/// Chooses the same queue for the same key, as long as the topic has the same queues. A stock Java producer chooses the
/// same one (Java's `String.hashCode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByKey<'a>(pub &'a str);

impl QueueSelector for ByKey<'_> {
    fn select(&self, _message: &Message, queues: &TopicQueues) -> Option<usize> {
        let count = i32::try_from(queues.len()).ok().filter(|count| *count > 0)?;
        usize::try_from((hash_code(self.0) % count).unsigned_abs()).ok()
    }
}

/// A queue as a selector chooses exactly that queue.
impl QueueSelector for MessageQueue {
    fn select(&self, message: &Message, queues: &TopicQueues) -> Option<usize> {
        queues.index_of(self).filter(|_| self.topic == message.topic)
    }
}

/// A function as a selector chooses the index that it returns.
impl<F: Fn(&Message, &TopicQueues) -> Option<usize> + Send + Sync> QueueSelector for F {
    fn select(&self, message: &Message, queues: &TopicQueues) -> Option<usize> {
        self(message, queues)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use signpost_client::types::Route;

    #[test]
    fn a_key_keeps_its_queue_and_keys_spread() {
        let route = Route { order_topic_conf: Some("a:4;b:4".into()), ..Route::default() };
        let queues = TopicQueues::of(&route);
        let message = Message::new("t", "x");
        let at = |key: &str| ByKey(key).select(&message, &queues).expect("a queue");
        assert_eq!(at("order-7"), 1_207_111_304 % 8);
        let mut seen = [0; 8];
        (0..800).for_each(|n| seen[at(&n.to_string())] += 1);
        assert!(seen.iter().all(|count| *count > 50), "{seen:?}");
        assert_eq!(at("polygenelubricants"), 0, "the one hash without an absolute value");
        assert_eq!(ByKey("k").select(&message, &TopicQueues::default()), None);
        assert!(
            queues.queues("t").map(|queue| queue.select(&message, &queues)).eq((0..8).map(Some))
        );
    }
}
