//! A replica that has started without data gets the beginning of the log first, which lacks the routes, the credentials
//! and the mode of access control. So its first callers wait until it has the rest.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::log::ReadRounds;

/// How long callers wait at most. After that the replica answers from what it has, like any other that lacks a quorum.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause after a round that has failed meanwhile.
const PAUSE: Duration = Duration::from_millis(10);

/// One wait, which all endpoints of a replica share.
#[derive(Debug, Default)]
pub(crate) struct FirstCatchUp {
    /// It is set once, so that the wait ends even if each caller gives up before.
    deadline: OnceLock<Instant>,
    ended: OnceCell<()>,
}

impl FirstCatchUp {
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.initialized()
    }

    /// Waits until the replica has applied all that a leader has committed. It must have its first data.
    pub(crate) async fn wait(&self, rounds: &ReadRounds) {
        let deadline = *self.deadline.get_or_init(|| Instant::now() + WAIT_MAX);
        let confirmed = || async {
            while rounds.confirm_in_background(deadline).await.is_err() && Instant::now() < deadline
            {
                sleep(PAUSE).await;
            }
        };
        self.ended.get_or_init(confirmed).await;
    }
}
