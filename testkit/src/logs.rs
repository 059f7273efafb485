//! What a test's own thread logs.

use std::sync::{Arc, OnceLock};

use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

#[derive(Debug, Clone)]
pub struct Log(Arc<NamedTempFile>);

impl Log {
    /// The lines with this in them.
    pub fn lines(&self, part: &str) -> Vec<String> {
        let log = std::fs::read_to_string(self.0.path()).expect("text");
        log.lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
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
    let file = Arc::new(NamedTempFile::new().expect("a temporary file"));
    let subscriber = tracing_subscriber::fmt().with_max_level(level).with_ansi(false);
    (Log(file.clone()), tracing::subscriber::set_default(subscriber.with_writer(file).finish()))
}
