//! A replica that has started without data gets the beginning of the log first, which lacks the routes, the credentials
//! and the mode of access control. So its endpoints wait for `NameService::first_catch_up`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::NameService;

/// How long the endpoints wait at most. After that, the replica answers from the part of the log that it has.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause before a failed read-index round is retried.
const PAUSE: Duration = Duration::from_millis(10);

impl NameService {
    /// Lets the endpoints answer: at once if the replica has data. Otherwise it first applies all that a leader has
    /// committed, or waits for [`WAIT_MAX`].
    pub(super) async fn run_first_catch_up(self: Arc<Self>) {
        let mut status = self.log.watch();
        let is_new = !status.borrow().initialized;
        if is_new && status.wait_for(|status| status.initialized).await.is_ok() {
            let deadline = Instant::now() + WAIT_MAX;
            while self.rounds.confirm(deadline).await.is_err() && Instant::now() < deadline {
                sleep(PAUSE).await;
            }
        }
        self.first_catch_up.set(()).ok();
    }
}
