//! Lines on their way to a log that may be slow, full or gone.
//!
//! A thread that logs puts a line into a queue and goes on; another one writes. So a pipe that nobody reads blocks
//! only the writer, and a full disk causes no error in the caller. Lines that cannot be kept or written
//! are counted, and the log says so as soon as it can be written again.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use std::{mem, thread};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The most bytes that may be queued. Beyond that, lines are dropped until half of the queue is free again, so that
/// a reader that is always too slow gets continuous stretches of the log and not every other line.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// How often a log that could not be written is tried again while there is nothing new to say.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a write is retried after `WouldBlock`.
const ROOM_INTERVAL: Duration = Duration::from_millis(10);

/// How the log says that this many lines were lost, and why.
type Notice = Box<dyn Fn(u64, &str) -> String + Send + Sync>;

/// The queue. Writing to `&LogQueue` puts one line into it, and never fails or blocks.
pub(super) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
    notice: Notice,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Line>,
    waiting_bytes: usize,
    /// Lines that found no room since the last one that did.
    overflowed: u64,
    /// How many lines were ever queued, and how many of them the writer has written or dropped.
    put: u64,
    done: u64,
}

#[derive(Debug)]
struct Line {
    text: Vec<u8>,
    /// How many lines count as lost if this one cannot be written: 1, or for a loss notice all the lines that it reports.
    counts: u64,
}

impl LogQueue {
    /// A queue whose lines a thread of its own writes to `log`, for as long as the process lives.
    pub(super) fn start(log: impl Write + Send + 'static, notice: Notice) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self { state: Mutex::default(), changed: Condvar::new(), notice });
        let writer = Arc::clone(&queue);
        thread::Builder::new().name("log".to_owned()).spawn(move || writer.write_to(log))?;
        Ok(queue)
    }

    /// Queues a line that says why something has ended. Such lines may fill the queue to twice its normal limit.
    pub(super) fn put_urgent(&self, line: Vec<u8>) {
        self.put_within(self.state.lock(), line, 2 * WAITING_BYTES_MAX);
    }

    /// Waits until all that was put in has been written or given up, at most for this long.
    pub(super) fn flush(&self, patience: Duration) {
        let mut state = self.state.lock();
        self.tell_overflow(&mut state);
        let put = state.put;
        self.changed.notify_all();
        let waiting = |state: &mut State| state.done < put;
        // A timeout is ignored: there is nothing else to be done.
        self.changed.wait_while_for(&mut state, waiting, patience);
    }

    /// Puts a line in, or counts it as lost if more than `room` bytes would wait then.
    fn put_within(&self, mut state: MutexGuard<'_, State>, line: Vec<u8>, room: usize) {
        if !state.lines.is_empty() && state.waiting_bytes + line.len() > room {
            state.overflowed += 1;
            return;
        }
        self.tell_overflow(&mut state);
        state.push(line, 1);
        self.changed.notify_all();
    }

    /// Queues a notice of the dropped lines, at the place in the log where they are missing.
    fn tell_overflow(&self, state: &mut State) {
        let count = mem::take(&mut state.overflowed);
        if count > 0 {
            let notice = (self.notice)(count, "they were not read in time");
            state.push(notice.into_bytes(), count);
        }
    }

    /// Writes lines as they come, for as long as the process lives.
    fn write_to(&self, mut log: impl Write) {
        // How many lines could not be written, and why.
        let (mut lost, mut why) = (0, String::new());
        let mut cut = false;
        loop {
            let line = self.next(lost > 0);
            if lost > 0 {
                let notice = (self.notice)(lost, &why);
                match write_line(&mut log, notice.into_bytes(), &mut cut) {
                    Ok(()) => lost = 0,
                    Err(error) => why = error.to_string(),
                }
            }
            let Some(line) = line else { continue };
            if lost > 0 {
                lost += line.counts;
            } else if let Err(error) = write_line(&mut log, line.text, &mut cut) {
                (lost, why) = (line.counts, error.to_string());
            }
            self.state.lock().done += 1;
            self.changed.notify_all();
        }
    }

    /// Waits for the next line. While a loss is still to be reported, it returns `None` after `RETRY_INTERVAL`.
    fn next(&self, loss_to_tell: bool) -> Option<Line> {
        let is_empty = |state: &mut State| state.lines.is_empty() && state.overflowed == 0;
        let patience = if loss_to_tell { RETRY_INTERVAL } else { Duration::MAX };
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, is_empty, patience);
        if state.lines.is_empty() {
            self.tell_overflow(&mut state);
        }
        let line = state.lines.pop_front()?;
        state.waiting_bytes -= line.text.len();
        Some(line)
    }
}

impl State {
    fn push(&mut self, text: Vec<u8>, counts: u64) {
        self.waiting_bytes += text.len();
        self.put += 1;
        self.lines.push_back(Line { text, counts });
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (text, state) = (line.to_vec(), self.state.lock());
        let room = if state.overflowed == 0 { WAITING_BYTES_MAX } else { WAITING_BYTES_MAX / 2 };
        self.put_within(state, text, room);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a whole line. `cut` is true while the log ends in a partial line; then this line starts with a
/// line break.
fn write_line(log: &mut impl Write, mut line: Vec<u8>, cut: &mut bool) -> io::Result<()> {
    if *cut {
        line.insert(0, b'\n');
    }
    let mut rest = &*line;
    while !rest.is_empty() {
        match log.write(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                *cut = written < rest.len();
                rest = &rest[written..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(ROOM_INTERVAL),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
