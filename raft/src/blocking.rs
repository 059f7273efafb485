//! Runs long work as what tokio calls *blocking* work ([`block_in_place`], [`spawn_blocking`]), so that the async tasks
//! continue on another thread meanwhile. A single-threaded runtime, as in a simulation, cannot do that and runs the
//! work directly.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place, spawn_blocking};

/// Requests and commands of at least this size count as long work. Moving the other tasks away costs about 20 µs, as
/// much as parsing 20 KiB.
pub const LARGE_BYTES: usize = 128 * 1024;

fn can_move_tasks() -> bool {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    matches!(flavor, Ok(RuntimeFlavor::MultiThread))
}

/// Runs `work` on this thread as blocking work ([`block_in_place`]), so that the other tasks of this thread continue on
/// another thread.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    run_blocking_if(true, work)
}

/// Like [`run_blocking`] if the work `is_long`. Otherwise it just runs the work.
pub fn run_blocking_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    if is_long && can_move_tasks() { block_in_place(work) } else { work() }
}

/// Awaits a future that computes much and seldom waits. If it `is_long`, each poll runs as blocking work.
pub async fn poll_blocking_if<F: Future>(is_long: bool, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| run_blocking_if(is_long, || future.as_mut().poll(context))).await
}

/// Runs `work` on one of tokio's blocking threads ([`spawn_blocking`]), and leaves this thread's tasks where they are.
/// Use it for many short steps. [`run_blocking`] would start a thread for most steps, because the previous thread is not idle
/// yet.
///
/// # Errors
/// The work has panicked, or the runtime is shutting down.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if can_move_tasks() { spawn_blocking(work).await } else { Ok(work()) }
}

/// Drops a value on one of tokio's blocking threads, because it may consist of a hundred thousand allocations.
pub fn drop_in_background<T: Send + 'static>(value: T) {
    if can_move_tasks() {
        spawn_blocking(move || drop(value));
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// Whether another task of the only worker can run while this work goes on.
    async fn others_run_during(is_long: bool) -> bool {
        let (told, heard) = std::sync::mpsc::channel();
        let working = tokio::spawn(poll_blocking_if(is_long, async move {
            tokio::spawn(async move { told.send(()).ok() });
            heard.recv_timeout(Duration::from_millis(if is_long { 10_000 } else { 100 })).is_ok()
        }));
        working.await.expect("no panic")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn others_go_on_meanwhile() {
        assert!(others_run_during(true).await);
        assert!(!others_run_during(false).await, "the test can tell");
    }

    #[tokio::test]
    async fn a_runtime_of_one_thread_does_the_work_itself() {
        let here = thread::current().id();
        assert_eq!(run_blocking(|| thread::current().id()), here);
        assert_eq!(poll_blocking_if(true, async { thread::current().id() }).await, here);
        assert_eq!(on_blocking_thread(|| thread::current().id()).await.expect("done"), here);
        drop_in_background(vec![1]);
    }
}
