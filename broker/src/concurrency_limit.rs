//! A bound on work that is done at once, and on work that waits for its turn.

use signpost_remoting::response;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::refused::Refused;

/// Limits how many requests run at the same time and how many wait. Further requests are refused as busy.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    /// Free places for requests that run or wait.
    places: Semaphore,
    turns: Semaphore,
    limit: usize,
}

/// One permit of `places` and one of `turns`. They are released when dropped.
type Permits<'a> = (SemaphorePermit<'a>, SemaphorePermit<'a>);

impl ConcurrencyLimit {
    /// `at_once` requests run at the same time. Together with those that wait there may be `limit`.
    pub(crate) fn new(at_once: usize, limit: usize) -> Self {
        let limit = limit.min(Semaphore::MAX_PERMITS);
        Self { places: Semaphore::new(limit), turns: Semaphore::new(at_once), limit }
    }

    /// Waits for a turn. At the limit it refuses the request, as a stock broker does when its thread pool is full.
    /// Consumers then retry after one to three seconds, and producers try another broker.
    pub(crate) async fn acquire(&self) -> Result<Permits<'_>, Refused> {
        let place = self.places.try_acquire().map_err(|_| {
            let text = format!("[OVERLOAD]system busy, {} requests are waiting", self.limit);
            Refused::new(response::SYSTEM_BUSY, text)
        })?;
        Ok((place, self.turns.acquire().await.expect("the semaphore is never closed")))
    }

    /// How many requests run or wait.
    pub(crate) fn taken(&self) -> usize {
        self.limit - self.places.available_permits()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn beyond_the_limit_it_is_busy_and_turns_are_given_back() {
        let limit = ConcurrencyLimit::new(1, 2);
        let first = limit.acquire().await.unwrap();
        let mut waiting = std::pin::pin!(limit.acquire());
        assert!(futures_util::poll!(waiting.as_mut()).is_pending());
        let refused = limit.acquire().await.err().unwrap();
        assert_eq!((refused.code, limit.taken()), (response::SYSTEM_BUSY, 2));
        drop(first);
        drop(waiting.await.unwrap());
        assert_eq!(limit.taken(), 0);
    }
}
