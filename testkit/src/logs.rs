//! What a test's own thread logs.

use std::sync::{Arc, OnceLock};

use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

#[derive(Debug, Clone)]
pub struct Log(Arc<NamedTempFile>);

impl Log {
    /// The lines that contain `part`.
    pub fn lines(&self, part: &str) -> Vec<String> {
        let log = std::fs::read_to_string(self.0.path()).expect("text");
        log.lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }
}

/// Captures what this thread logs while the guard lives. A single-threaded test runtime runs all its tasks here.
pub fn listen() -> (Log, DefaultGuard) {
    listen_at(tracing::Level::DEBUG)
}

/// Like `listen`, but captures up to this level instead of `DEBUG`.
pub fn listen_at(level: tracing::Level) -> (Log, DefaultGuard) {
    // With only one subscriber, tracing lets the first thread that reaches a log statement decide whether it is enabled.
    // That may be another test's thread, which has no subscriber. So a second subscriber always exists.
    static OTHER: OnceLock<tracing::Dispatch> = OnceLock::new();
    OTHER.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
    let file = Arc::new(NamedTempFile::new().expect("a temporary file"));
    let subscriber = tracing_subscriber::fmt().with_max_level(level).with_ansi(false);
    (Log(file.clone()), tracing::subscriber::set_default(subscriber.with_writer(file).finish()))
}
