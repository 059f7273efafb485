//! Waiting for steps that start processes, or change the roles of brokers.

use std::fmt::Debug;
use std::time::Duration;

use signpost_testkit::wait::{until_within, wanted};

/// Stock brokers pause for 5 s at several steps of a change of roles.
pub(crate) const STEP_WITHIN: Duration = Duration::from_secs(120);

/// Polls until `look` succeeds, for as long as one step may take.
pub(crate) async fn until<T, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    look: impl FnMut() -> F,
) -> T {
    until_within(STEP_WITHIN, what, look).await
}

/// Polls until `look` returns a value that `is_wanted` accepts, for as long as one step may take.
pub(crate) async fn until_seen<T: Debug, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    look: impl Fn() -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    until(what, async || wanted(look().await, &is_wanted)).await
}
