//! Notes a panic of a background task. The broker then ends, because it would seem healthy and never again deliver a
//! delayed message, for example. A panic in a client's request fails only that request.

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt as _, TryFutureExt as _};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub(crate) struct Panics(CancellationToken);

impl Panics {
    /// Wraps a background task, so that its panic is noted.
    pub(crate) fn watch<F>(&self, task: F) -> impl Future<Output = ()> + use<F>
    where
        F: Future<Output = ()>,
    {
        let panicked = self.0.clone();
        AssertUnwindSafe(task).catch_unwind().unwrap_or_else(move |_| panicked.cancel())
    }

    /// Notes the panic of a task that was not wrapped, because another crate has started it.
    pub(crate) fn note(&self) {
        self.0.cancel();
    }

    /// Waits until a task has panicked.
    pub(crate) async fn first(&self) {
        self.0.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_noted_and_an_end_is_not() {
        let panics = Panics::default();
        panics.watch(async {}).await;
        assert_eq!(panics.first().now_or_never(), None);
        panics.watch(async { panic!("as planned") }).await;
        assert_eq!(panics.first().now_or_never(), Some(()));
    }
}
