//! The tasks that a name service runs beside its calls.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Starts tasks that end when the service stops, and notes if one of them panics. Clones share the tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackgroundTasks {
    /// All tasks that a shutdown waits for. A task that is spawned on it directly runs to its end.
    pub(crate) tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
    /// It is cancelled when a task of [`Self::spawn`] has panicked.
    pub(crate) panicked: CancellationToken,
}

impl BackgroundTasks {
    /// Runs a task until it ends or the service stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (stop, panicked) = (self.stop.clone(), self.panicked.clone());
        self.tracker.spawn(async move {
            let task = AssertUnwindSafe(task).catch_unwind();
            if let Some(Err(_)) = stop.run_until_cancelled(task).await {
                panicked.cancel();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use crate::fake_log::Scene;

    #[tokio::test(start_paused = true)]
    async fn the_service_tells_of_a_task_that_panics_and_not_of_one_that_ends() {
        let scene = Scene::new();
        let told = || timeout(Duration::from_secs(1), scene.service.panicked());
        scene.service.spawn(async {});
        told().await.expect_err("nothing has panicked");
        scene.service.spawn(async { panic!("as planned") });
        told().await.expect("it is told");
    }
}
