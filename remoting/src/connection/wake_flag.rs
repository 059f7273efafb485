//! [`WakeFlag`]: tells whether a timer, a queue or a signal has woken a task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use parking_lot::Mutex;

/// A flag that wake-ups set.
///
/// The task of a connection is nearly always woken by its stream, and rarely by its timer, its queue or a
/// signal. Polling those each time takes locks and atomic writes. So they are polled with
/// [`WakeFlag::context`], which sets the flag when they wake the task, and only after that polled again.
pub(super) struct WakeFlag {
    shared: Arc<FlagWaker>,
    /// `shared`, as a `Waker`.
    waker: Waker,
    /// The task's own waker, of which `shared` has a copy.
    task: Waker,
}

struct FlagWaker {
    is_set: AtomicBool,
    /// The task's waker. A wake-up does not consume it, so it need not be registered again.
    task: Mutex<Waker>,
}

impl WakeFlag {
    /// The flag is set at first, so that everything is polled once.
    pub(super) fn new() -> Self {
        let task = Waker::noop();
        let is_set = AtomicBool::new(true);
        let shared = Arc::new(FlagWaker { is_set, task: Mutex::new(task.clone()) });
        Self { waker: Waker::from(Arc::clone(&shared)), shared, task: task.clone() }
    }

    /// Clears the flag and returns whether it was set. The task must call this first whenever it is polled,
    /// because this is how the flag learns which task to wake.
    pub(super) fn take(&mut self, cx: &Context<'_>) -> bool {
        if !self.task.will_wake(cx.waker()) {
            self.task.clone_from(cx.waker());
            self.shared.task.lock().clone_from(&self.task);
        }
        // This must come after the waker is stored: an earlier wake-up has set the flag, and a later one
        // wakes the task.
        let is_set = &self.shared.is_set;
        is_set.load(Ordering::Acquire) && is_set.swap(false, Ordering::AcqRel)
    }

    /// The context for polling whatever shall set the flag.
    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.lock().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicUsize;
    use std::task::Poll;
    use std::time::Duration;

    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn count(wakes: &Wakes) -> usize {
        wakes.0.load(Ordering::Relaxed)
    }

    #[test]
    fn every_wake_sets_the_flag_and_wakes_the_task_that_polled_last() {
        let (first, second) = (Arc::<Wakes>::default(), Arc::<Wakes>::default());
        let wakers = [Waker::from(first.clone()), Waker::from(second.clone())];
        let [one, other] = wakers.each_ref().map(Context::from_waker);
        let mut flag = WakeFlag::new();
        assert!(flag.take(&one), "everything is polled at first");
        assert!(!flag.take(&one));
        let waker = flag.context().waker().clone();
        for expected in 1..=3 {
            waker.wake_by_ref();
            assert_eq!((count(&first), count(&second)), (expected, 0));
            assert!(flag.take(&one));
            assert!(!flag.take(&one), "the flag is cleared");
        }
        assert!(!flag.take(&other), "the task has moved, and nothing else has happened");
        waker.wake();
        assert_eq!((count(&first), count(&second)), (3, 1));
        assert!(flag.take(&other));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_is_lost_between_threads() {
        const EACH: usize = 20_000;
        let (sender, mut queue) = mpsc::channel::<()>(1);
        let (mut flag, mut poll_queue, mut received) = (WakeFlag::new(), false, 0);
        let receiving = tokio::spawn(poll_fn(move |cx| {
            poll_queue |= flag.take(cx);
            while poll_queue {
                match queue.poll_recv(&mut flag.context()) {
                    Poll::Ready(Some(())) => received += 1,
                    Poll::Ready(None) => return Poll::Ready(received),
                    Poll::Pending => poll_queue = false,
                }
            }
            Poll::Pending
        }));
        for sender in [sender.clone(), sender] {
            tokio::spawn(async move {
                for _ in 0..EACH {
                    sender.send(()).await.expect("it receives until the last sender is gone");
                }
            });
        }
        let received = timeout(Duration::from_secs(30), receiving).await;
        assert_eq!(received.expect("a wake was lost").expect("no panic"), 2 * EACH);
    }
}
