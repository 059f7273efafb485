//! A refused one-way message is lost, and its sender is not told. So the broker's log says it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use signpost_remoting::{RemotingCommand, Reply, response};

/// The shortest time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Warns of refused one-way sends. It holds the time of the last warning.
#[derive(Debug, Clone, Default)]
pub(crate) struct OneWayWarnings(Arc<Mutex<Option<Instant>>>);

impl OneWayWarnings {
    /// Returns the same reply, and warns if it is a refusal.
    pub(super) fn watch(&self, peer: SocketAddr, reply: Reply) -> Reply {
        match reply {
            Reply::Now(answer) => {
                self.warn_if_refused(peer, &answer);
                Reply::Now(answer)
            }
            Reply::Later(answer) => {
                let this = self.clone();
                Reply::Later(Box::pin(answer.inspect(move |answer| {
                    answer.iter().for_each(|answer| this.warn_if_refused(peer, answer));
                })))
            }
            Reply::Nothing => Reply::Nothing,
        }
    }

    fn warn_if_refused(&self, peer: SocketAddr, answer: &RemotingCommand) {
        if answer.code == response::SUCCESS {
            return;
        }
        let mut warned = self.0.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned = Some(Instant::now());
            let (code, why) = (answer.code, answer.remark.as_deref());
            tracing::warn!(%peer, code, why, "refused a one-way message, whose sender is not told");
        }
    }
}
