//! A bound on work that is done at once, and on work that waits for its turn.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::response;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::refused::Refused;

/// How often a waiting request looks for a free turn. The notice of that turn may have gone to a request that is not polled.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Limits how many requests run at the same time and how many wait. Further requests are refused as busy.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    /// Free places for requests that run or wait.
    places: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    turn_freed: Arc<Notify>,
    limit: usize,
}

impl ConcurrencyLimit {
    /// `at_once` requests run at the same time. Together with those that wait there may be `limit`.
    pub(crate) fn new(at_once: usize, limit: usize) -> Self {
        let limit = limit.min(Semaphore::MAX_PERMITS);
        let [places, turns] = [limit, at_once].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { places, turns, turn_freed: Arc::default(), limit }
    }

    /// Waits for a turn, and runs `work` on a thread where it may block. At the limit it refuses the request, as a stock
    /// broker does when its thread pool is full. Consumers then retry after one to three seconds.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tasks: &TaskTracker,
        work: impl FnOnce() -> Result<T, Refused> + Send + 'static,
    ) -> Result<T, Refused> {
        let place = self.places.clone().try_acquire_owned().map_err(|_| {
            let text = format!("[OVERLOAD]system busy, {} requests are waiting", self.limit);
            Refused::new(response::SYSTEM_BUSY, text)
        })?;
        let (turn, turn_freed) = (self.wait_for_turn().await, Arc::clone(&self.turn_freed));
        // The thread holds the permits, because it goes on if the client disconnects.
        let worked = tasks.spawn_blocking(move || {
            let worked = work();
            drop((place, turn));
            turn_freed.notify_one();
            worked
        });
        worked.await.unwrap_or_else(|error| Err(Refused::system(error.to_string())))
    }

    /// A connection does not poll its requests while its client reads no answers. The semaphore's own queue would give
    /// the free turns to these requests, and one frozen consumer would stop all reads. So only a polled request takes a turn.
    async fn wait_for_turn(&self) -> OwnedSemaphorePermit {
        let mut freed = pin!(self.turn_freed.notified());
        loop {
            freed.as_mut().enable();
            if let Ok(turn) = Arc::clone(&self.turns).try_acquire_owned() {
                return turn;
            }
            if timeout(LOOK_INTERVAL, freed.as_mut()).await.is_ok() {
                freed.set(self.turn_freed.notified());
            }
        }
    }

    /// How many requests run or wait.
    pub(crate) fn taken(&self) -> usize {
        self.limit - self.places.available_permits()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, poll};
    use signpost_testkit::wait::PATIENCE;

    use super::*;

    #[tokio::test]
    async fn work_counts_until_it_ends_even_if_its_caller_has_gone() {
        let (limit, tasks) = (ConcurrencyLimit::new(1, 2), TaskTracker::new());
        let (release, released) = std::sync::mpsc::channel::<()>();
        assert!(limit.run(&tasks, move || Ok(released.recv())).now_or_never().is_none());
        let mut waiting = pin!(limit.run(&tasks, || Ok(())));
        assert!(poll!(waiting.as_mut()).is_pending());
        let refused = limit.run(&tasks, || Ok(())).now_or_never().expect("at once").unwrap_err();
        assert_eq!((refused.code, limit.taken()), (response::SYSTEM_BUSY, 2));
        drop(release);
        waiting.await.unwrap();
        assert_eq!(limit.taken(), 0);
    }

    #[tokio::test]
    async fn a_request_that_nobody_polls_holds_up_no_other() {
        let (limit, tasks) = (ConcurrencyLimit::new(1, 3), TaskTracker::new());
        let (release, released) = std::sync::mpsc::channel::<()>();
        assert!(limit.run(&tasks, move || Ok(released.recv())).now_or_never().is_none());
        let mut frozen = pin!(limit.run(&tasks, || Ok(())));
        let mut behind = pin!(limit.run(&tasks, || Ok(())));
        assert!(poll!(frozen.as_mut()).is_pending() && poll!(behind.as_mut()).is_pending());
        drop(release);
        timeout(PATIENCE, behind).await.expect("it gets the turn").unwrap();
    }
}
