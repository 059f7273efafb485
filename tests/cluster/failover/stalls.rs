//! What the machine itself takes from a measurement: how long small writes to the same disk wait to
//! be synced meanwhile, by a thread that waits for the processor like everybody else.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// What a probe takes when nothing is the matter.
const USUAL: Duration = Duration::from_millis(10);

/// Probes until dropped.
pub(super) struct Stalls {
    /// Begin and end of each probe.
    probes: Receiver<(Instant, Instant)>,
    thread: JoinHandle<()>,
}

impl Stalls {
    /// Begins to probe the disk that holds `path`.
    pub(super) fn watch(path: PathBuf) -> Self {
        let (done, probes) = channel();
        let mut file = File::create(path).expect("a file");
        let thread = std::thread::spawn(move || {
            loop {
                let due = Instant::now() + PROBE_INTERVAL;
                sleep(PROBE_INTERVAL);
                file.write_all(b"probe").and_then(|()| file.sync_data()).expect("a sync");
                if done.send((due, Instant::now())).is_err() {
                    return;
                }
            }
        });
        Self { probes, thread }
    }

    /// The time that was lost between these two moments. Asked a while after the second, or a
    /// probe that is still under way is missing. All probes so far are forgotten.
    pub(super) fn between(&self, begin: Instant, end: Instant) -> Duration {
        assert!(!self.thread.is_finished(), "the probe failed");
        let shared = |(from, to): (Instant, Instant)| {
            end.min(to).saturating_duration_since(begin.max(from)).saturating_sub(USUAL)
        };
        self.probes.try_iter().map(shared).sum()
    }
}
