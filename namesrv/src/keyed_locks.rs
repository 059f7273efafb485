//! Locks by key: work on one broker or topic is done one after the other, and work on different ones at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::concurrency_limit::ConcurrencyLimit;
use crate::errors::{ServiceError, Unavailable};

/// A lock for each key that is being worked on. Their number is bounded.
#[derive(Debug)]
pub(crate) struct KeyedLocks<K> {
    /// Each caller that holds a lock or waits for it has a clone of it.
    by_key: Mutex<BTreeMap<K, Arc<AsyncMutex<()>>>>,
    places: ConcurrencyLimit,
}

/// The right to work on a key, until this is dropped.
pub(crate) struct KeyGuard<'a, K: Ord> {
    locks: &'a KeyedLocks<K>,
    key: &'a K,
    held: Option<OwnedMutexGuard<()>>,
    _permit: OwnedSemaphorePermit,
}

impl<K: Ord + Clone> KeyedLocks<K> {
    /// At most `places` callers can hold a lock or wait for one. `what` is named in the refusal of further ones.
    pub(crate) fn new(places: usize, what: &'static str) -> Self {
        Self { by_key: Mutex::default(), places: ConcurrencyLimit::new(places, what) }
    }

    /// Whether somebody holds this key's lock or waits for it.
    pub(crate) fn is_in_use(&self, key: &K) -> bool {
        self.by_key.lock().contains_key(key)
    }

    /// Waits until nobody else works on this key.
    pub(crate) async fn lock<'a>(
        &'a self,
        key: &'a K,
        deadline: Instant,
    ) -> Result<KeyGuard<'a, K>, ServiceError> {
        let permit = self.places.acquire()?;
        // The guard is made first, so that it outlives the clone if the wait is cancelled, and can remove the lock.
        let mut guard = KeyGuard { locks: self, key, held: None, _permit: permit };
        let mutex = Arc::clone(self.by_key.lock().entry(key.clone()).or_default());
        let held = timeout_at(deadline, mutex.lock_owned()).await;
        guard.held = Some(held.map_err(|_| Unavailable::Contended)?);
        Ok(guard)
    }
}

impl<K: Ord> Drop for KeyGuard<'_, K> {
    fn drop(&mut self) {
        self.held = None;
        let mut by_key = self.locks.by_key.lock();
        if by_key.get(self.key).is_some_and(|mutex| Arc::strong_count(mutex) == 1) {
            by_key.remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(100)
    }

    #[tokio::test(start_paused = true)]
    async fn one_broker_waits_for_itself_and_for_nobody_else() {
        let locks = KeyedLocks::new(3, "registrations");
        let first = locks.lock(&"a", soon()).await.expect("free");
        let other = locks.lock(&"b", soon()).await.expect("another broker is free");
        let late = locks.lock(&"a", soon()).await.err().expect("a is taken");
        assert_eq!(late, Unavailable::Contended.into());
        drop(first);
        let again = locks.lock(&"a", soon()).await.expect("free again");
        let mut cancelled = Box::pin(locks.lock(&"a", soon()));
        assert!(timeout_at(Instant::now(), &mut cancelled).await.is_err());
        drop((again, other, cancelled));
        assert!(locks.by_key.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_places_are_bounded() {
        let locks = KeyedLocks::new(1, "registrations");
        let _first = locks.lock(&"a", soon()).await.expect("free");
        let refused = locks.lock(&"b", soon()).await.err().expect("no place is left");
        assert_eq!(refused.wire().status, 429);
    }
}
