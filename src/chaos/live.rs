//! Shows the progress of a chaos run while it goes on.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use signpost_chaos::watch::Watch;
use signpost_local::lock;
use tokio::sync::oneshot;
use tokio::time::interval;

/// Between two looks at how far the run is.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Makes a run that lasts for `duration`, and shows meanwhile what goes on.
pub(super) async fn with_progress<T>(
    duration: Duration,
    run: impl AsyncFnOnce(oneshot::Sender<Watch>) -> T,
) -> T {
    let (live, seen) = oneshot::channel();
    let showing = tokio::spawn(show(seen, duration));
    let made = run(live).await;
    showing.abort();
    made
}

/// Shows what goes on, until it is aborted.
async fn show(seen: oneshot::Receiver<Watch>, duration: Duration) {
    let Ok(live) = seen.await else { return };
    let bar = ProgressBar::with_draw_target(Some(duration.as_secs()), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{elapsed:>4} {wide_bar} {msg}") {
        bar.set_style(style);
    }
    let mut ticks = interval(LOOK_INTERVAL);
    loop {
        ticks.tick().await;
        let faults = lock(&live.clients.recorder.faults).clone();
        let going_on: Vec<&str> =
            faults.iter().filter(|one| one.ended.is_none()).map(|one| one.kind.name()).collect();
        let leader = live.leader().map_or("no leader".to_owned(), |(_, id)| format!("{id} leads"));
        bar.set_position(live.clients.recorder.now().as_secs().min(duration.as_secs()));
        bar.set_message(format!(
            "{} operations, {} faults, {leader}; {}",
            live.clients.recorder.count(),
            faults.len(),
            if going_on.is_empty() { "all well".to_owned() } else { going_on.join(", ") }
        ));
    }
}
