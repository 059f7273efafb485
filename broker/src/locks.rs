//! Exclusive locks of ordered consumers on queues. A lock lasts for a minute after its last renewal.
//! Pure: time is an argument. Source: RocketMQ `RebalanceLockManager`.

use std::collections::BTreeMap;

use signpost_remoting::body::{LockBatch, QueueRef};

/// A lock that is not renewed expires after this time. RocketMQ: 60 s; clients renew every 20 s.
pub(crate) const LOCK_MS: i64 = 60_000;
/// The maximum number of locks; beyond it none is given.
const LOCKS_MAX: usize = 100_000;

#[derive(Debug)]
struct Lock {
    client: String,
    until_ms: i64,
}

/// The client that has locked each queue, by group.
#[derive(Debug, Default)]
pub(crate) struct QueueLocks {
    locks: BTreeMap<(String, QueueRef), Lock>,
}

impl QueueLocks {
    /// Locks for the client those queues of the batch that no other client holds, and returns them.
    pub(crate) fn acquire(&mut self, batch: LockBatch, now_ms: i64) -> Vec<QueueRef> {
        let LockBatch { client_id, consumer_group, mut mq_set } = batch;
        mq_set.retain(|queue| {
            let key = (consumer_group.clone(), queue.clone());
            let is_free = match self.locks.get(&key) {
                Some(lock) => lock.client == client_id || lock.until_ms <= now_ms,
                None => self.locks.len() < LOCKS_MAX,
            };
            if is_free {
                let lock = Lock { client: client_id.clone(), until_ms: now_ms + LOCK_MS };
                self.locks.insert(key, lock);
            }
            is_free
        });
        mq_set
    }

    /// Releases the client's locks on these queues. Locks of other clients stay.
    pub(crate) fn release(&mut self, batch: LockBatch) {
        for queue in batch.mq_set {
            let key = (batch.consumer_group.clone(), queue);
            if self.locks.get(&key).is_some_and(|lock| lock.client == batch.client_id) {
                self.locks.remove(&key);
            }
        }
    }

    /// Whether a group holds any lock now, which means that it consumes in order.
    pub(crate) fn is_ordered(&self, group: &str, now_ms: i64) -> bool {
        // No queue comes before this one.
        let first = QueueRef { queue_id: i32::MIN, ..QueueRef::default() };
        let theirs = self.locks.range((group.to_owned(), first)..);
        let mut theirs = theirs.take_while(|((locking, _), _)| locking == group);
        theirs.any(|(_, lock)| lock.until_ms > now_ms)
    }

    pub(crate) fn expire(&mut self, now_ms: i64) {
        self.locks.retain(|_, lock| lock.until_ms > now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(queue_id: i32) -> QueueRef {
        QueueRef { broker_name: "b".to_owned(), queue_id, topic: "T".to_owned() }
    }

    fn batch(client: &str, group: &str, queues: &[i32]) -> LockBatch {
        LockBatch {
            client_id: client.to_owned(),
            consumer_group: group.to_owned(),
            mq_set: queues.iter().map(|id| queue(*id)).collect(),
        }
    }

    #[test]
    fn a_queue_is_one_client_s_until_it_lets_go_or_falls_silent() {
        let mut locks = QueueLocks::default();
        assert_eq!(locks.acquire(batch("a", "g", &[0, 1]), 0), [queue(0), queue(1)]);
        assert_eq!(locks.acquire(batch("b", "g", &[0, 2]), 1), [queue(2)]);
        assert_eq!(locks.acquire(batch("b", "other", &[0]), 1), [queue(0)], "groups do not meet");
        locks.release(batch("b", "g", &[1]));
        assert_eq!(locks.acquire(batch("b", "g", &[1]), 2), [], "not b's to give back");
        locks.release(batch("a", "g", &[1]));
        assert_eq!(locks.acquire(batch("b", "g", &[1]), 3), [queue(1)]);
        // Client `a` renews its lock once in time, and never again.
        assert_eq!(locks.acquire(batch("a", "g", &[0]), 50_000), [queue(0)]);
        assert_eq!(locks.acquire(batch("b", "g", &[0]), 109_999), []);
        assert_eq!(locks.acquire(batch("b", "g", &[0]), 110_000), [queue(0)]);
        assert!(locks.is_ordered("g", 169_999) && !locks.is_ordered("f", 1));
        assert!(!locks.is_ordered("g", 170_000));
        locks.expire(170_000);
        assert!(locks.locks.is_empty());
    }
}
