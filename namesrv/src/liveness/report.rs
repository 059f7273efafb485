//! Tells the leader which brokers have lost their connections to this replica.

use std::sync::Arc;
use std::time::Duration;

use signpost_raft::machine::Index;
use tokio::time::{Instant, sleep, timeout_at};

use super::connections::LiveBroker;
use super::evidence::{ConnectionState, marker_key};
use crate::errors::ServiceError;
use crate::routes::command::BrokerKey;
use crate::service::NameService;
use crate::service::request::Request;

/// How many brokers are in one call.
const REPORT_MAX: usize = 4_096;
/// How long the leader has to answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a failed call is made again.
const PAUSE: Duration = Duration::from_millis(50);

/// Brokers, and the latest epoch that each has renewed.
type RenewedEpochs = Vec<(BrokerKey, Index)>;

impl NameService {
    /// Tells the leader of brokers whose connections have ended. A new leader, or the same one in a new term, is told
    /// of all such brokers. Runs until this future is dropped.
    pub(crate) async fn report_disconnected(self: Arc<Self>) {
        // Only a leader of the first release needs this: no epoch that was renewed here so far is above the round's index.
        loop {
            match self.rounds.confirm(Instant::now() + LEADER_TIMEOUT).await {
                Ok(round) => break self.liveness.connections.lock().set_since(round.index),
                Err(_) => sleep(PAUSE).await,
            }
        }
        let mut status = self.log.watch();
        let mut told = None;
        loop {
            let leadership = {
                let status = status.borrow_and_update();
                (status.term, status.leader)
            };
            if told.replace(leadership) != Some(leadership) {
                self.liveness.connections.lock().report_all();
                self.liveness.others.lock().report_all();
            }
            let (own, of_others) = self.take_unreported();
            if own.is_empty() && of_others.is_empty() {
                tokio::select! {
                    () = self.liveness.wake_reporter.notified() => {}
                    changed = status.changed() => if changed.is_err() {
                        return;
                    },
                }
                continue;
            }
            // A leader of the first release ignores the separator and treats all brokers alike.
            let separator = [(marker_key(), 0)];
            let report = [&own[..], &separator, &of_others].concat();
            let reported =
                self.call::<()>(None, Request::Left(report), Instant::now() + LEADER_TIMEOUT);
            if let Err(error) = reported.await {
                tracing::debug!(%error, "the leader could not be told of disconnected brokers");
                self.liveness.others.lock().return_unreported(&of_others);
                self.liveness.connections.lock().return_unreported(own);
                sleep(PAUSE).await;
            }
        }
    }

    /// Returns two lists: brokers that have lost their connection to this replica, and brokers that have no connection
    /// here but had one to a replica that has ended or does not answer.
    fn take_unreported(&self) -> (RenewedEpochs, RenewedEpochs) {
        let view = self.published.load();
        let mut connections = self.liveness.connections.lock();
        let own = connections.take_unreported(REPORT_MAX, |key| LiveBroker::of(&view.tables, key));
        let is_connected_here = |key: &BrokerKey| {
            connections.state_of(key, LiveBroker::of(&view.tables, key)) == ConnectionState::Open
        };
        let left = REPORT_MAX - own.len();
        let of_others = self.liveness.others.lock().take_unreported(left, is_connected_here);
        (own, of_others)
    }

    /// The leader records brokers that may be disconnected, each with the last epoch that it renewed.
    /// The brokers after [`marker_key`] had their connections to other replicas.
    ///
    /// # Errors
    /// No quorum has confirmed that this replica leads. The report must be sent again.
    pub(crate) async fn take_report(
        &self,
        brokers: &[(BrokerKey, Index)],
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        let round = self.rounds.confirm_early(deadline).await?;
        self.rounds.require_own(&round)?;
        // The tables must have reached every reported epoch. A later command that is still being applied does not matter.
        let latest = brokers.iter().map(|(_, epoch)| *epoch).max().unwrap_or(0);
        let applied = self.published.wait_for_index(latest.min(round.index));
        timeout_at(deadline, applied)
            .await
            .map_err(|_| ServiceError::unknown("not applied yet"))?;
        let view = self.published.load();
        let now = Instant::now();
        {
            let mut disconnected = self.liveness.disconnected.lock();
            disconnected.set_term(round.term);
            let mut is_indirect = false;
            for (key, renewed) in brokers {
                is_indirect |= *key == marker_key();
                // A stock broker may be reported with an older epoch, if it began the live one at a replica that is
                // down. A registration over HTTP is judged by its own presence alone.
                let stock = LiveBroker::stock(&view.tables, key);
                let own = LiveBroker::of(&view.tables, key).filter(|live| live.epoch == *renewed);
                match stock.filter(|live| live.epoch >= *renewed).or(own) {
                    Some(live) if is_indirect => disconnected.add_indirect(key, live.epoch, now),
                    Some(live) => disconnected.add(key, live.epoch, now),
                    None => {}
                }
            }
        }
        self.liveness.wake_inquiry.notify_one();
        Ok(())
    }
}
