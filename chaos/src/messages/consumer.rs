//! The program of a consumer process.

use std::fs::OpenOptions;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use signpost_local::Error;
use signpost_mq::Received;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::clients::connect;
use super::handled::{append, handled_event};
use super::{GROUP, TOPIC};
use crate::random::Random;

/// Messages in work at once.
const CONCURRENCY: usize = 64;
/// Progress is stored often, so that a kill often finds it just behind a message that is in work.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before another try to join the group.
const PAUSE: Duration = Duration::from_millis(200);

/// Works as a member of the run's group until it is stopped. Messages take different times, so they are finished out of
/// order. Each is appended to the file `handled` before it is acknowledged.
pub async fn work(addresses: &str, handled: &Path, stop: CancellationToken) -> Result<(), Error> {
    let file = Arc::new(OpenOptions::new().append(true).open(handled)?);
    let join = async {
        loop {
            let joined = async {
                let builder = connect(addresses).await?.consumer(GROUP).subscribe(TOPIC, "*");
                builder.commit_interval(COMMIT_INTERVAL).start().await
            };
            match joined.await {
                Ok(consumer) => return consumer,
                Err(error) => tracing::warn!(%error, "the group cannot be joined yet"),
            }
            sleep(PAUSE).await;
        }
    };
    let Some(consumer) = stop.run_until_cancelled(join).await else { return Ok(()) };
    let mut random = Random::fork(std::process::id().into(), 0);
    let handler = move |message: Received| {
        let takes = if random.percent(2) { random.millis(300, 900) } else { random.millis(0, 20) };
        let file = Arc::clone(&file);
        async move {
            sleep(takes).await;
            append(&file, &handled_event(GROUP, &message))
        }
    };
    if let Err(error) = consumer.run(CONCURRENCY, stop.cancelled(), handler).await {
        tracing::warn!(%error, "the last progress was not stored");
    }
    Ok(())
}
