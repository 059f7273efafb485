//! The process of one host: a runtime of its own, and a clock of its own.

use std::pin::Pin;
use std::task::Waker;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;
use tokio::time::{Instant, advance, sleep_until};

use super::Ended;

/// A host that is so far behind its clock finds that it has jumped: it was frozen, or its clock was
/// moved. Otherwise its clock passes every millisecond.
const JUMP: u64 = 20;

const USUAL_RATE: u64 = 1000;

/// A process, from its start to its end.
pub(super) struct Process {
    pub(super) runtime: Runtime,
    pub(super) frozen: bool,
    pub(super) rate_permille: u64,
    began: Instant,
    program: Pin<Box<dyn Future<Output = Ended>>>,
    /// The time on its clock, in microseconds since it began; and until which millisecond it has run.
    pub(super) clock_us: u64,
    ran_ms: u64,
    /// Whom the messages wake that came while it was frozen; and whether its timers go first.
    woken: Vec<Waker>,
    timers_first: bool,
}

impl Process {
    pub(super) fn start(program: impl Future<Output = Ended> + 'static) -> Process {
        // The runtime has no I/O, so no event ever comes from the operating system.
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime needs nothing of the system");
        Process {
            began: runtime.block_on(async { Instant::now() }),
            runtime,
            frozen: false,
            rate_permille: USUAL_RATE,
            program: Box::pin(program),
            clock_us: 0,
            ran_ms: 0,
            woken: Vec::new(),
            timers_first: false,
        }
    }

    pub(super) fn kill(self) {
        let _inside = self.runtime.enter();
        drop(self.program);
    }

    pub(super) fn thaw(&mut self, woken: Vec<Waker>, timers_first: bool) {
        (self.frozen, self.woken, self.timers_first) = (false, woken, timers_first);
    }

    /// Moves the clock on by what a tick of the world is here, and runs until then. Returns how the
    /// program ended, if it did.
    pub(super) fn run(&mut self, tick: Duration) -> Option<Ended> {
        self.clock_us += tick.as_micros() as u64 * self.rate_permille / 1000;
        let until_ms = self.clock_us / 1000;
        let behind_ms = until_ms - self.ran_ms;
        if self.frozen || behind_ms == 0 {
            return None;
        }
        if !self.timers_first {
            self.woken.drain(..).for_each(Waker::wake);
        }
        let jumps = behind_ms > JUMP;
        if jumps {
            // The clock moves before anything else runs, and all at once.
            self.runtime.block_on(async {
                advance(Duration::from_millis(behind_ms)).await;
                let_tasks_run().await;
            });
        }
        self.woken.drain(..).for_each(Waker::wake);
        if jumps {
            self.runtime.block_on(let_tasks_run());
        }
        self.ran_ms = until_ms;
        let until = self.began + Duration::from_millis(until_ms);
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                ended = &mut self.program => Some(ended),
                () = sleep_until(until) => None,
            }
        })
    }
}

/// Lets timers fire that are due, and those run whom they wake.
async fn let_tasks_run() {
    for _ in 0..4 {
        yield_now().await;
    }
}
