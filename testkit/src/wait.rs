//! Conditions with deadlines. Nothing here sleeps for a time in which something "should" happen.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Longer than anything that is awaited takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Calls `look` until it returns `Ok`, and returns that value.
///
/// # Panics
/// When [`PATIENCE`] is over; `Err` tells what was seen last.
pub async fn until<T, E, F>(what: &str, look: impl FnMut() -> F) -> T
where
    E: Debug,
    F: Future<Output = Result<T, E>>,
{
    until_within(PATIENCE, what, look).await
}

/// Like `until`, but with another time limit.
///
/// # Panics
/// When `patience` is over; `Err` tells what was seen last.
pub async fn until_within<T, E, F>(patience: Duration, what: &str, look: impl FnMut() -> F) -> T
where
    E: Debug,
    F: Future<Output = Result<T, E>>,
{
    let last = signpost_local::retry(patience, LOOK_INTERVAL, look).await;
    last.unwrap_or_else(|seen| panic!("not within {patience:?}: {what}; seen last: {seen:?}"))
}

/// Calls `look` until it returns a value that `is_wanted`, and returns that value.
///
/// # Panics
/// When [`PATIENCE`] is over.
pub async fn until_seen<T: Debug, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    look: impl Fn() -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    until(what, async || wanted(look().await, &is_wanted)).await
}

/// Turns an answer that is not wanted into an error, which shows what was seen.
pub fn wanted<T, E>(seen: Result<T, E>, is_wanted: impl Fn(&T) -> bool) -> Result<T, Result<T, E>> {
    match seen {
        Ok(seen) if is_wanted(&seen) => Ok(seen),
        other => Err(other),
    }
}

/// Calls `look` repeatedly during `span`, to check that something does not happen.
pub async fn throughout<F>(span: Duration, mut look: impl FnMut() -> F)
where
    F: Future<Output = ()>,
{
    let end = Instant::now() + span;
    while Instant::now() < end {
        look().await;
        sleep(LOOK_INTERVAL).await;
    }
}

/// Polls every millisecond until a condition holds, so that a test can act between two syncs of a disk.
///
/// # Panics
/// When [`PATIENCE`] is over.
pub async fn until_true(what: &str, mut holds: impl FnMut() -> bool) {
    let look = || std::future::ready(holds().ok_or("not in time"));
    signpost_local::retry(PATIENCE, Duration::from_millis(1), look).await.expect(what);
}
