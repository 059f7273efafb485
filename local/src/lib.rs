//! Signpost clusters on one machine. `signpost dev`, `signpost demo`, the chaos runs, the benchmarks and the
//! tests all start their processes with this crate.
//!
//! | module | holds |
//! | --- | --- |
//! | [`cluster`] | replicas and brokers together: start, kill, pause, stop |
//! | [`plan`] | how each of them is started |
//! | [`process`], [`log`], [`usage`] | one child process: its signals and its end, its log, what it uses |
//! | [`http`] | one HTTP request to one replica, and its outcome |
//! | [`proxy`] | passes connections on, and can hold them up or close them |
//! | [`ports`] | ports of loopback that no other run has |
//! | [`random`] | random numbers from a seed |

pub mod cluster;
pub mod http;
pub mod log;
pub mod plan;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod random;
pub mod usage;

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Why something could not be started or did not come up, in words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// `what` says what went wrong and, where that is known, what to do.
    pub fn new(what: impl std::fmt::Display) -> Error {
        Error(what.to_string())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::new(error)
    }
}

/// Makes attempts, with a pause between them, until one succeeds or time is up. Returns the result of the last one.
pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    within: Duration,
    pause: Duration,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let deadline = Instant::now() + within;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(pause).await,
            ended => return ended,
        }
    }
}
