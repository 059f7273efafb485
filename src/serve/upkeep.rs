//! The tasks that the program runs beside a service, such as the one that reads renewed certificates.

use tokio::task::JoinSet;

/// Waits until one of these tasks panics. The process must then end, or it would run on until its certificate ends, for
/// example.
pub(super) async fn panicked(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        if ended.is_err() {
            return;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_panic_ends_the_wait_and_the_end_of_a_task_does_not() {
        let (mut tasks, patience) = (JoinSet::new(), Duration::from_secs(1));
        tasks.spawn(async {});
        timeout(patience, panicked(&mut tasks)).await.expect_err("nothing has panicked");
        tasks.spawn(async {});
        tasks.spawn(async { panic!("as planned") });
        timeout(patience, panicked(&mut tasks)).await.expect("it is noticed");
    }
}
