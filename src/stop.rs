//! What stops a command: SIGTERM, Ctrl-C, a closed terminal, or the end of the parent.

use std::io::{self, Read as _};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::failure::CUT_SHORT;
use crate::{data_dir, logging, output};

/// A command that logs only warnings says that it is stopping if that takes longer than this.
const QUIET_STOP_MAX: Duration = Duration::from_secs(2);

/// A token that is cancelled at the first SIGTERM or SIGINT; the second ends the process at once.
pub(crate) fn on_signals() -> io::Result<CancellationToken> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = CancellationToken::new();
    let token = stop.clone();
    tokio::spawn(async move {
        select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
        token.cancel();
        tracing::info!("stopping; a second signal ends it at once");
        if !tracing::enabled!(Level::INFO) {
            tokio::spawn(async {
                sleep(QUIET_STOP_MAX).await;
                tracing::warn!("still stopping; a second signal ends it at once");
            });
        }
        select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
        // The directory cannot be removed now, because the child processes write to it until they have stopped.
        if let Some(dir) = data_dir::left_behind() {
            output::complain(format!("the temporary data is left in {}", dir.display()));
        }
        logging::end(None);
        std::process::exit(i32::from(CUT_SHORT));
    });
    Ok(stop)
}

/// Like [`on_signals`]; with `on_stdin_close` the end of stdin cancels the token too. So a child stops when the parent
/// that holds the other end of the pipe dies, even by kill -9.
pub(crate) fn on_signals_or_stdin(on_stdin_close: bool) -> io::Result<CancellationToken> {
    let stop = on_signals()?;
    if on_stdin_close {
        let stop = stop.clone();
        // A thread of its own: tokio's stdin would keep the runtime from ending.
        std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
            while let Ok(1..) = io::stdin().read(&mut [0; 64]) {}
            stop.cancel();
            tracing::info!("the parent is gone: stopping");
        })?;
    }
    Ok(stop)
}

/// Like [`on_signals_or_stdin`], for a command that has a local cluster to clean up. Closing its terminal cancels the token
/// too, unless the command was started with `nohup`.
pub(crate) fn on_signals_or_hangup(on_stdin_close: bool) -> io::Result<CancellationToken> {
    let stop = on_signals_or_stdin(on_stdin_close)?;
    if is_hangup_fatal() {
        let (mut hangup, stop) = (signal(SignalKind::hangup())?, stop.clone());
        // SIGHUP never counts as a second signal: when a terminal closes, both the kernel and the shell send it.
        tokio::spawn(async move {
            hangup.recv().await;
            stop.cancel();
        });
    }
    Ok(stop)
}

/// Whether SIGHUP would end this process. `nohup` ignores it, which sets the lowest bit of `SigIgn`.
fn is_hangup_fatal() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 0)
}
