//! Reads that wait for a change of topics. A change wakes only the reads that wait for its topic.

use std::collections::{BTreeMap, VecDeque};
use std::mem::DropGuard;
use std::ops::{Bound, Deref};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::concurrency_limit::ConcurrencyLimit;
use crate::errors::ServiceError;
use crate::routes::command::Topic;

/// How many topics are looked at before other tasks may run.
const TOPICS_AT_ONCE: usize = 1024;

/// How many waiting reads are woken before other tasks may run. The number is small to keep linearizable reads fast.
/// Each woken read takes about 40 µs to write its answer. A linearizable read passes through about a dozen tasks, and
/// each of those tasks may have to wait for one portion.
const PORTION: usize = 8;

/// The signals of all reads that wait for one topic, by the read's number.
type Signals = BTreeMap<u64, Arc<Signal>>;

/// Wakes one waiting read.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    notify: Notify,
    /// Whether it is in [`Waiters::to_wake`]. Changed only under the queue's lock.
    is_queued: AtomicBool,
}

impl Signal {
    /// Returns when one of the read's topics may have changed since the wait began, or since the last call.
    pub(crate) async fn changed(&self) {
        self.notify.notified().await;
    }

    fn send(&self) {
        self.is_queued.store(false, Ordering::Relaxed);
        // If the read is not waiting at this moment, its next wait ends at once.
        self.notify.notify_one();
    }
}

/// All waiting reads, by topic.
#[derive(Debug)]
pub(crate) struct Waiters {
    by_topic: Mutex<BTreeMap<Topic, Signals>>,
    next_id: AtomicU64,
    places: ConcurrencyLimit,
    /// The reads that are to be woken. While this queue is not empty, a task is draining it.
    to_wake: Mutex<VecDeque<Arc<Signal>>>,
    pub(super) runtime: Handle,
}

impl Waiters {
    /// At most `places` topics can be waited for at once. A topic that two reads wait for counts twice. `runtime` is
    /// the one that the reads run on.
    pub(crate) fn new(places: usize, runtime: Handle) -> Self {
        Self {
            by_topic: Mutex::default(),
            next_id: AtomicU64::new(0),
            places: ConcurrencyLimit::new(places, "waiting reads"),
            to_wake: Mutex::default(),
            runtime,
        }
    }

    /// Begins to wait. The caller must look at the tables after this call, or it could miss a change.
    /// Dropping the result ends the wait.
    pub(crate) fn listen(
        &self,
        topics: &[Topic],
    ) -> Result<impl Deref<Target = Arc<Signal>>, ServiceError> {
        let places = self.places.acquire_many(topics.len())?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let signal = Arc::new(Signal::default());
        let mut by_topic = self.by_topic.lock();
        for topic in topics {
            by_topic.entry(topic.clone()).or_default().insert(id, Arc::clone(&signal));
        }
        Ok(DropGuard::new(signal, move |_| {
            let _places = places;
            let mut by_topic = self.by_topic.lock();
            for topic in topics {
                if let Some(signals) = by_topic.get_mut(topic) {
                    signals.remove(&id);
                    if signals.is_empty() {
                        by_topic.remove(topic);
                    }
                }
            }
        }))
    }

    /// How many topics are waited for now.
    pub(crate) fn count(&self) -> usize {
        self.places.taken()
    }

    /// Wakes the reads that wait for one of these topics.
    pub(crate) fn wake<'t>(self: &Arc<Self>, topics: impl IntoIterator<Item = &'t str>) {
        let by_topic = self.by_topic.lock();
        let signals = topics.into_iter().filter_map(|topic| by_topic.get(topic));
        self.enqueue(signals.flat_map(Signals::values));
    }

    /// Wakes the reads that wait for a topic for which `has_changed` is true. This may take long, so it yields to other
    /// tasks regularly.
    pub(crate) async fn wake_where(self: &Arc<Self>, has_changed: impl Fn(&str) -> bool) {
        let mut after: Bound<Topic> = Bound::Unbounded;
        loop {
            let last = {
                let by_topic = self.by_topic.lock();
                let part = by_topic.range((after, Bound::Unbounded));
                let part: Vec<_> = part.take(TOPICS_AT_ONCE).collect();
                let changed = part.iter().filter(|(topic, _)| has_changed(topic));
                self.enqueue(changed.flat_map(|(_, signals)| signals.values()));
                part.last().map(|(topic, _)| (*topic).clone())
            };
            let Some(last) = last else { return };
            after = Bound::Excluded(last);
            tokio::task::yield_now().await;
        }
    }

    /// If thousands of reads were woken at once, they would delay all other tasks, including Raft's heartbeats. So they
    /// are woken in portions, and other tasks run after each.
    fn enqueue<'s>(self: &Arc<Self>, signals: impl Iterator<Item = &'s Arc<Signal>>) {
        let mut queue = self.to_wake.lock();
        let is_working = !queue.is_empty();
        // A read that is queued already will look at the tables that are published by now.
        let is_new = |signal: &&Arc<Signal>| !signal.is_queued.swap(true, Ordering::Relaxed);
        queue.extend(signals.filter(is_new).cloned());
        if is_working {
            return;
        }
        if queue.len() <= PORTION {
            queue.drain(..).for_each(|signal| signal.send());
        } else {
            self.runtime.spawn(Arc::clone(self).work());
        }
    }

    async fn work(self: Arc<Self>) {
        loop {
            {
                let mut queue = self.to_wake.lock();
                let portion = queue.len().min(PORTION);
                queue.drain(..portion).for_each(|signal| signal.send());
                if queue.is_empty() {
                    return;
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use signpost_testkit::wait::until_true;
    use tokio::time::timeout;

    use super::*;

    async fn is_woken(waiter: &Signal) -> bool {
        timeout(Duration::from_millis(1), waiter.changed()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn one_topic_wakes_its_own_waiters_only() {
        let waiters = Arc::new(Waiters::new(10, Handle::current()));
        let (t, u) = (["T".to_owned()], ["U".to_owned()]);
        let (of_t, of_u) = (waiters.listen(&t).expect("room"), waiters.listen(&u).expect("room"));
        waiters.wake(["T"]);
        assert!(is_woken(&of_t).await && !is_woken(&of_u).await);
        waiters.wake(["V"]);
        assert!(!is_woken(&of_t).await && !is_woken(&of_u).await);
        waiters.wake_where(|topic| topic == "U").await;
        assert!(!is_woken(&of_t).await && is_woken(&of_u).await);
        waiters.wake_where(|_| true).await;
        assert!(is_woken(&of_t).await && is_woken(&of_u).await);
        drop((of_t, of_u));
        assert!(waiters.count() == 0 && waiters.by_topic.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_multitude_is_woken_in_portions_and_others_run_between_them() {
        const MULTITUDE: usize = 10 * PORTION + 1;
        let waiters = Arc::new(Waiters::new(MULTITUDE, Handle::current()));
        let woken = Arc::new(AtomicU64::new(0));
        for _ in 0..MULTITUDE {
            let (waiters, woken) = (Arc::clone(&waiters), Arc::clone(&woken));
            tokio::spawn(async move {
                let topics = ["T".to_owned()];
                waiters.listen(&topics).expect("room").changed().await;
                woken.fetch_add(1, Ordering::Relaxed);
            });
        }
        until_true("all wait", || waiters.count() == MULTITUDE).await;
        waiters.wake(["T"]);
        // A second call comes before all reads are woken. It must not wake any read twice, or make one be forgotten.
        waiters.wake(["T"]);
        let (mut seen, mut steps) = (0, 0);
        while seen < MULTITUDE as u64 {
            tokio::task::yield_now().await;
            let now = woken.load(Ordering::Relaxed);
            assert!(now - seen <= 2 * PORTION as u64, "{} woken at once", now - seen);
            seen = now;
            steps += 1;
            assert!(steps < 1_000, "only {seen} were woken");
        }
        assert!(waiters.to_wake.lock().is_empty());
    }
}
