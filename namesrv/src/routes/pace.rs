//! A command that touches many rows is applied in steps, and other tasks run between them. The result does not depend
//! on the steps.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use smart_default::SmartDefault;

use super::early::EarlyTables;

/// How many rows one step touches at most. A row takes 1 to 3 µs of processor time, so a step takes a few milliseconds.
const ROWS_PER_STEP: usize = 2048;

pub(super) type ShowEarly = Box<dyn Fn(EarlyTables) + Send + Sync>;

/// Counts rows and pauses after a number of them, also if many commands touch a few rows each.
#[derive(SmartDefault)]
pub struct Pace {
    rows: usize,
    #[default(ROWS_PER_STEP)]
    rows_per_step: usize,
    early: Option<ShowEarly>,
}

impl Pace {
    /// Pauses after this many rows.
    pub fn new(rows_per_step: usize) -> Self {
        Self { rows: 0, rows_per_step, early: None }
    }

    /// Gives `show` early tables of each command with more than `rows_per_step` topics.
    pub fn with_early_tables(self, show: impl Fn(EarlyTables) + Send + Sync + 'static) -> Self {
        Self { early: Some(Box::new(show)), ..self }
    }

    /// Returns the function that publishes early tables, if a command with this many topics gets them.
    pub(super) fn early_publisher(&self, topics: usize) -> Option<&ShowEarly> {
        self.early.as_ref().filter(|_| topics > self.rows_per_step)
    }

    /// Must be called before each row in a loop over many.
    pub(super) async fn row(&mut self) {
        self.rows(1).await;
    }

    /// Must be called before this many rows are touched.
    pub(super) async fn rows(&mut self, rows: usize) {
        if self.rows >= self.rows_per_step {
            self.rows = 0;
            pause().await;
        }
        self.rows += rows;
    }
}

/// Yields once, so that other tasks run.
async fn pause() {
    let mut paused = false;
    poll_fn(|context| {
        if std::mem::replace(&mut paused, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs all steps to the end, without letting other tasks run between them.
pub fn at_once<T>(steps: impl Future<Output = T>) -> T {
    let mut steps = pin!(steps);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(outcome) = steps.as_mut().poll(&mut context) {
            return outcome;
        }
    }
}

#[cfg(feature = "fake-log")]
thread_local! {
    static HASHES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// How many hashes of rows and of their parts this thread has computed: up to four for each row that changes.
#[cfg(feature = "fake-log")]
pub fn hashes() -> usize {
    HASHES.get()
}

/// Counts hashes, so that tests can detect loops that never pause.
pub(super) fn count_hash() {
    #[cfg(feature = "fake-log")]
    HASHES.set(HASHES.get() + 1);
}
