//! What a test's own thread logs.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tracing::subscriber::DefaultGuard;

#[derive(Debug, Clone, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// The lines with this in them.
    pub fn lines(&self, part: &str) -> Vec<String> {
        let log = String::from_utf8(self.0.lock().clone()).expect("text");
        log.lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What is logged on this thread, on which a test's runtime does everything, while the guard lives.
pub fn listen() -> (Log, DefaultGuard) {
    listen_at(tracing::Level::DEBUG)
}

/// The same with another most detailed level than `DEBUG`.
pub fn listen_at(level: tracing::Level) -> (Log, DefaultGuard) {
    // While there is one subscriber only, tracing asks the thread that comes by first whether a line is of interest to
    // anybody, and another test's thread has none. So there are always two.
    static OTHER: OnceLock<tracing::Dispatch> = OnceLock::new();
    OTHER.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(level)
        .with_ansi(false)
        .with_writer(move || writer.clone());
    (log, tracing::subscriber::set_default(subscriber.finish()))
}
