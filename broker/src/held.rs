//! Pulls that wait for messages, by queue, and the bounds on their number.
//!
//! A waiting pull is a future that its connection drops when it ends, so nobody has to look for pulls of closed
//! connections. Source: RocketMQ `PullRequestHoldService`.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use signpost_remoting::message::StoredMessage;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::store::SCHEDULE_TOPIC;

#[derive(Debug, Default)]
struct Waiters {
    /// What wakes the pulls at each queue, and how many wait there.
    queues: BTreeMap<String, BTreeMap<i32, (Arc<Notify>, usize)>>,
    connections: BTreeMap<u64, usize>,
}

/// All pulls that wait for messages.
#[derive(Debug, Default)]
pub(crate) struct HeldPulls {
    waiters: Mutex<Waiters>,
    count: AtomicUsize,
    limit: usize,
    limit_per_connection: usize,
    /// Notified when a delayed message has been stored.
    pub(crate) delayed: Notify,
    /// Cancelled when the broker is stopping: all pulls are answered then.
    pub(crate) end: CancellationToken,
}

impl HeldPulls {
    pub(crate) fn new(limit: usize, limit_per_connection: usize) -> Self {
        Self { limit, limit_per_connection, ..Self::default() }
    }

    /// Lets a pull wait for a message until the guard is dropped; None if too many wait, in all or on this connection.
    pub(crate) fn hold(
        &self,
        connection: u64,
        topic: &str,
        queue_id: i32,
    ) -> Option<impl Deref<Target = Arc<Notify>>> {
        let mut waiters = self.waiters.lock();
        let mine = waiters.connections.get(&connection).copied().unwrap_or_default();
        if self.count() >= self.limit || mine >= self.limit_per_connection {
            return None;
        }
        *waiters.connections.entry(connection).or_default() += 1;
        let queues = waiters.queues.entry(topic.to_owned()).or_default();
        let (arrived, count) = queues.entry(queue_id).or_default();
        *count += 1;
        self.count.fetch_add(1, Ordering::Release);
        Some(DropGuard::new(arrived.clone(), move |_| self.release(connection, topic, queue_id)))
    }

    fn release(&self, connection: u64, topic: &str, queue_id: i32) {
        let mut waiters = self.waiters.lock();
        match waiters.connections.get_mut(&connection) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(waiters.connections.remove(&connection)),
        }
        if let Some(queues) = waiters.queues.get_mut(topic) {
            match queues.get_mut(&queue_id) {
                Some((_, count @ 2..)) => *count -= 1,
                _ => drop(queues.remove(&queue_id)),
            }
            if queues.is_empty() {
                waiters.queues.remove(topic);
            }
        }
        self.count.fetch_sub(1, Ordering::Release);
    }

    /// The number of waiting pulls.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Wakes the pulls that wait for this message. In a group it may not be confirmed yet.
    pub(crate) fn arrived(&self, message: &StoredMessage) {
        if message.topic == SCHEDULE_TOPIC {
            self.delayed.notify_one();
        }
        self.wake(&message.topic, Some(message.queue_id));
    }

    /// Wakes the pulls of a queue; without a queue those of the whole topic.
    pub(crate) fn wake(&self, topic: &str, queue_id: Option<i32>) {
        if self.count() == 0 {
            return;
        }
        let waiters = self.waiters.lock();
        let Some(queues) = waiters.queues.get(topic) else { return };
        let meant = queue_id.map_or(i32::MIN..=i32::MAX, |only| only..=only);
        queues.range(meant).for_each(|(_, (arrived, _))| arrived.notify_waiters());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_those_at_the_queue_are_woken_and_places_are_given_back() {
        let held = HeldPulls::new(3, 2);
        let here = held.hold(1, "T", 0).unwrap();
        let there = held.hold(1, "T", 1).unwrap();
        assert!(held.hold(1, "U", 0).is_none(), "two for each connection");
        let other = held.hold(2, "T", 0).unwrap();
        assert!(held.hold(3, "U", 0).is_none(), "three in all");
        let arrived = [&here, &there, &other].map(|pull| pull.notified());
        held.wake("U", None);
        held.wake("T", Some(0));
        let woken = arrived.map(|one| futures_util::FutureExt::now_or_never(one).is_some());
        assert_eq!(woken, [true, false, true]);
        drop((here, there, other));
        assert_eq!(held.count(), 0);
        let waiters = held.waiters.lock();
        assert!(waiters.queues.is_empty() && waiters.connections.is_empty());
    }
}
