//! Changes that stock programs request. They are finished even if the sender hangs up, and tried again while
//! there is no leader.

use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::{RemotingCommand, Reply};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Handled, Shared, failed};
use crate::errors::ServiceError;

/// The pause before the next attempt.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Shared {
    /// Runs a change on a task of its own, so that it is finished even if the sender hangs up, as tools do
    /// after a one-way request.
    pub(super) fn write<F>(self: &Arc<Self>, begin: impl FnOnce(Arc<Self>, Instant) -> F) -> Handled
    where
        F: Future<Output = Result<RemotingCommand, ServiceError>> + Send + 'static,
    {
        let deadline = Instant::now() + self.config.write_patience;
        answer_of(tokio::spawn(begin(Arc::clone(self), deadline)), "the write was interrupted")
    }
}

/// Answers with the result of a task. If the task panics or is cancelled, the outcome is unknown for this `reason`.
pub(super) fn answer_of(
    task: JoinHandle<Result<RemotingCommand, ServiceError>>,
    reason: &'static str,
) -> Handled {
    Ok(Reply::later(async move {
        let result = task.await.unwrap_or_else(|_| Err(ServiceError::unknown(reason)));
        result.unwrap_or_else(|error| failed(&error))
    }))
}

/// Tries again while there is no leader, because stock tools do not. A change that may have been applied is
/// not repeated.
pub(super) async fn until_led<T, F: Future<Output = Result<T, ServiceError>>>(
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> Result<T, ServiceError> {
    retry(deadline, ServiceError::lacks_leader, attempt).await
}

/// Tries until an attempt succeeds, fails with an error that is not temporary, or has no time for another
/// one. After an attempt with an unknown outcome, no error says that nothing was done: that attempt may still be applied.
pub(super) async fn retry<T, F: Future<Output = Result<T, ServiceError>>>(
    deadline: Instant,
    is_temporary: fn(&ServiceError) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, ServiceError> {
    let mut unknown = None;
    loop {
        let error = match attempt().await {
            Err(error) if is_temporary(&error) => error,
            Err(error @ (ServiceError::Unavailable(_) | ServiceError::Overloaded { .. })) => {
                return Err(unknown.unwrap_or(error));
            }
            done => return done,
        };
        if Instant::now() + RETRY_INTERVAL >= deadline {
            return Err(unknown.unwrap_or(error));
        }
        if matches!(error, ServiceError::Unknown { .. }) {
            unknown = Some(error);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errors::Unavailable;

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_stays_unknown_when_later_attempts_find_no_leader() {
        let (start, lost) = (Instant::now(), || ServiceError::unknown("the answer was lost"));
        let attempt = || async {
            Err::<(), _>(if start.elapsed().is_zero() {
                lost()
            } else {
                Unavailable::NoLeader.into()
            })
        };
        assert_eq!(retry(start + 5 * RETRY_INTERVAL, |_| true, attempt).await, Err(lost()));
    }
}
