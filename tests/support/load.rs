//! Background load: work that tasks repeat while a test runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use signpost_testkit::wait::until_true;
use tokio::task::JoinSet;

/// Tasks that work until they are told to stop.
pub(crate) struct Load<T> {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    tasks: JoinSet<Vec<T>>,
}

impl<T: Send + 'static> Load<T> {
    /// Starts this many tasks. `work` gets a clone of `tools`, the number of its task, and how often that has worked before.
    pub(crate) fn with<C: Clone + Send + 'static, F: Future<Output = T> + Send>(
        tools: C,
        tasks: u64,
        work: impl Fn(C, u64, u64) -> F + Clone + Send + 'static,
    ) -> Self {
        let mut load = Self { stop: Arc::default(), done: Arc::default(), tasks: JoinSet::new() };
        for task in 0..tasks {
            let (work, tools) = (work.clone(), tools.clone());
            let (stop, done) = (Arc::clone(&load.stop), Arc::clone(&load.done));
            load.tasks.spawn(async move {
                let mut results = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    results.push(work(tools.clone(), task, results.len() as u64).await);
                    done.fetch_add(1, Ordering::Relaxed);
                }
                results
            });
        }
        load
    }

    /// Waits until work was done this many more times.
    pub(crate) async fn until_more(&self, more: u64) {
        let goal = self.done.load(Ordering::Relaxed) + more;
        let is_reached = || self.done.load(Ordering::Relaxed) >= goal;
        until_true(&format!("it goes on {more} more times"), is_reached).await;
    }

    /// Stops the tasks after the work that is under way, and returns the results of all work.
    pub(crate) async fn stop(self) -> Vec<T> {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.into_iter().flatten().collect()
    }
}
