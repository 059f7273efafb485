//! The task that keeps a request open at a replica, so that the name cluster notices when this process ends.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::driver::{Command, LeaseStatus};
use crate::client::{BrokerIdentity, Client};
use crate::lease::Refusal;

/// How long one request stays open. Proxies commonly end a request after 30 or 60 s without an answer.
const WAIT: Duration = Duration::from_secs(25);
/// The least time from one request to the next.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The task behind [`LeaseKeeper::with_presence`](super::LeaseKeeper::with_presence).
#[derive(Debug)]
pub(super) struct Presence {
    pub(super) client: Client,
    pub(super) broker: BrokerIdentity,
    pub(super) commands: mpsc::UnboundedSender<Command>,
}

impl Presence {
    /// Keeps a presence request open for the current epoch in `status`.
    pub(super) async fn run(self, mut status: watch::Receiver<LeaseStatus>) {
        loop {
            let registered = status.wait_for(|status| status.epoch.is_some()).await;
            let Some(epoch) = registered.ok().and_then(|status| status.epoch) else { return };
            tokio::select! {
                _ = status.wait_for(|status| status.epoch != Some(epoch)) => {}
                never = self.show(epoch) => match never {},
            }
        }
    }

    async fn show(&self, epoch: u64) -> ! {
        let (broker, mut was_reachable) = (&self.broker, true);
        loop {
            let begun = Instant::now();
            let mut interval = INTERVAL_MIN;
            match self.client.show_presence(broker, epoch, WAIT).await {
                Ok(answer) => {
                    if was_reachable && !answer.value.reachable {
                        tracing::info!(
                            %broker,
                            "the name cluster cannot connect to this broker: if it is killed, it stays in the routes \
                             until its lease ends; see --probe-networks of the replicas"
                        );
                    }
                    was_reachable = answer.value.reachable;
                }
                Err(error) => {
                    tracing::debug!(%broker, %error, "the presence was not held");
                    if matches!(Refusal::from(&error), Refusal::Gone | Refusal::OtherHistory) {
                        // The answer to a heartbeat says what to do. Sending fails only after the keeper has stopped.
                        let _ = self.commands.send(Command::Renew);
                    } else if error.status() == Some(404) {
                        // A replica of an earlier release does not have this call.
                        interval = WAIT;
                    }
                }
            }
            sleep_until(begun + interval).await;
        }
    }
}
