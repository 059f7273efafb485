//! Renews the leases of stock brokers: by a heartbeat, by a query of the data version, or by a repeated registration.
//! The renewals go to the leader in batches. One call contains all that wait, so that many brokers which repeat their
//! registrations at the same time need only one read-index round.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, TryFutureExt as _};
use signpost_remoting::body::DataVersion;
use signpost_remoting::namesrv::{
    BrokerHeartbeatHeader, BrokerIdentityHeader, QueryDataVersionResponseHeader,
};
use signpost_remoting::{Connection, RemotingCommand, Reply};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Admitted, Registrations, is_temporary, key_of, unanswered};
use crate::answers::{StockRenewal, StockRenewalAnswer};
use crate::errors::{ServiceError, Unavailable};
use crate::gateway::writing::retry;
use crate::gateway::{Handled, done};
use crate::machine::View;
use crate::routes::command::{self, BrokerKey};
use crate::service::request::RenewalWithIdentity;
use crate::service::{AdmittedCaller, NameService};

/// The maximum number of renewals in one call.
const BATCH_MAX: usize = 4_096;

/// The time limit of one call to the leader, unless the election timeout is longer. It is short, so that renewals which
/// are queued behind a call that hangs still have time for their own call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// After this time, a request that still waits renews its broker's lease separately.
const SLOW_REQUEST: Duration = Duration::from_millis(200);

type RenewalResult = Result<StockRenewalAnswer, ServiceError>;

/// A renewal that waits, and where its answer goes.
pub(super) type QueuedRenewal = (RenewalWithIdentity, oneshot::Sender<RenewalResult>);

/// Handles BROKER_HEARTBEAT (904). As at stock name servers, the answer is a success if the header can be read.
/// Brokers do not wait for the answer.
pub(in crate::gateway) fn heartbeat(admitted: Admitted<'_>) -> Handled {
    let Admitted { shared, connection, caller, request } = admitted;
    let header = BrokerHeartbeatHeader::from_ext(&request.ext)?;
    let registrations = &shared.registrations;
    let Some(key) = registrations.key_of_heartbeat(&header) else { return Ok(Reply::Now(done())) };
    // This needs an open connection, so it is called before the task is spawned.
    let renewal = registrations.renew_lease(connection, caller, key, &header.broker_addr);
    let renewal = tokio::spawn(async move {
        if let Err(error) = renewal.await {
            tracing::debug!(broker = %header.broker_name, %error, "a heartbeat renewed nothing");
        }
    });
    if request.is_oneway() {
        return Ok(unanswered(renewal));
    }
    Ok(Reply::later(renewal.map(|_| done())))
}

/// Handles QUERY_DATA_VERSION (322). If its data version has not changed, a broker does not register again. So this
/// request renews its lease too, and the answer is "unchanged" only if the leader has done that.
/// Source: RocketMQ 5.3.3 `DefaultRequestProcessor.queryBrokerTopicConfig`.
pub(in crate::gateway) fn query_version(admitted: Admitted<'_>) -> Handled {
    let Admitted { shared, connection, caller, request } = admitted;
    let BrokerIdentityHeader { broker_name, broker_addr, cluster_name, broker_id } =
        BrokerIdentityHeader::from_ext(&request.ext)?;
    let key = BrokerKey { cluster: cluster_name, name: broker_name, id: broker_id };
    let asked = (!request.body.is_empty()).then(|| DataVersion::from_json(&request.body));
    let invalid = |error| ServiceError::invalid("body", format!("a data version: {error}"));
    let asked = asked.transpose().map_err(invalid)?;
    let renewal = shared.registrations.renew_lease(connection, caller, key.clone(), &broker_addr);
    let service = Arc::clone(&shared.service);
    let answer = async move {
        let is_live = renewal.await?;
        let stored = |view: &View| stored_version(view, &key, &broker_addr);
        let stored = service.reads().with_local_view(stored)?;
        // The broker is told to register again, unless both the leader and this replica know it.
        let Some(stored) = stored.filter(|_| is_live) else { return Ok(version_answer(true)) };
        Ok(version_answer(Some(stored) != asked).with_body(stored.to_json(request.version)))
    };
    // A broker takes any error for "unchanged", and would skip its registration although its lease was not renewed.
    Ok(Reply::later(answer.unwrap_or_else(|_: ServiceError| version_answer(true))))
}

/// The answer to QUERY_DATA_VERSION. If `changed` is true, the broker registers again.
pub(in crate::gateway) fn version_answer(changed: bool) -> RemotingCommand {
    done().with_ext(QueryDataVersionResponseHeader { changed }.to_ext())
}

fn stored_version(view: &View, key: &BrokerKey, address: &str) -> Option<DataVersion> {
    let live = view.tables.registration(key).filter(|live| *live.address == *address)?;
    let command::DataVersion { state_version, counter, timestamp } = live.data_version;
    Some(DataVersion { state_version, counter, timestamp_ms: timestamp })
}

impl Registrations {
    /// The key of the broker that has sent a heartbeat. If the id is missing, it is found by the address.
    fn key_of_heartbeat(&self, header: &BrokerHeartbeatHeader) -> Option<BrokerKey> {
        let BrokerHeartbeatHeader { cluster_name, broker_name, broker_addr, broker_id, .. } =
            header;
        if let Some(id) = broker_id {
            return key_of(cluster_name, broker_name, *id).ok();
        }
        let view = self.service.reads().view_unchecked();
        let mut named = view.tables.registrations_of(broker_name);
        let live = named
            .find(|live| live.key.cluster == *cluster_name && *live.address == **broker_addr)?;
        Some(BrokerKey::clone(&live.key))
    }

    /// Renews the lease of the broker with this key and address. The future returns false if the lease was not renewed,
    /// for example because the broker is not registered, and an error if no leader has answered in time.
    ///
    /// The call itself queues the request behind this broker's earlier ones on this connection. Make it only while the
    /// connection is open: a closed one would be recorded as open, and nothing would remove that record.
    fn renew_lease(
        self: &Arc<Self>,
        connection: &Connection,
        caller: AdmittedCaller,
        key: BrokerKey,
        address: &str,
    ) -> impl Future<Output = Result<bool, ServiceError>> + use<> {
        // The time in the queue counts too. Otherwise heartbeats would pile up there while no replica leads, and
        // registrations would wait behind them.
        let (this, id, deadline) = (Arc::clone(self), connection.id(), self.deadline());
        let view = self.service.reads().view_unchecked();
        let live = view.tables.registration(&key).filter(|live| *live.address == *address);
        let latest = self.service.liveness.connections.lock().latest(id, &key);
        let epoch = latest.max(live.map(|live| live.epoch));
        let queued = epoch.map(|epoch| (epoch, self.arrive(connection, &key, address)));
        async move {
            let Some((epoch, ticket)) = queued else { return Ok(false) };
            let mut ticket = ticket?;
            let renewal = StockRenewal { key, epoch, content_digest: None };
            let turn = timeout_at(deadline, ticket.wait());
            let turn = this.renew_if_slow(Some(caller.renewal(renewal.clone())), turn).await;
            turn.map_err(|_| ServiceError::overloaded("requests of this broker"))?;
            let answer = this.renew(id, &caller, renewal, deadline).await?;
            Ok(matches!(answer, StockRenewalAnswer::Unchanged { .. }))
        }
    }

    /// Runs the work for a request that has just arrived, and sends this renewal if the work takes long. A registration
    /// may wait for memory or for the log, and heartbeats wait behind it. Their broker must not expire because of that.
    pub(super) async fn renew_if_slow<T>(
        &self,
        renewal: Option<RenewalWithIdentity>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        if let Ok(output) = timeout(SLOW_REQUEST, &mut work).await {
            return output;
        }
        // Half of the queue is left to the renewals whose answers are awaited.
        let has_room = self.renewals.capacity() > self.renewals.max_capacity() / 2;
        if let Some(renewal) = renewal.filter(|_| has_room) {
            self.renewals.try_send((renewal, oneshot::channel().0)).ok();
        }
        work.await
    }

    /// Sends a renewal to the leader, and records its success. It retries after temporary errors, because a stock broker
    /// would send its next registration only 30 s later.
    pub(super) async fn renew(
        &self,
        connection: u64,
        caller: &AdmittedCaller,
        renewal: StockRenewal,
        deadline: Instant,
    ) -> RenewalResult {
        let attempt = || self.send_in_batch(caller.renewal(renewal.clone()), deadline);
        let answer = retry(deadline, is_temporary, attempt).await?;
        if let StockRenewalAnswer::Unchanged { .. } = answer {
            let (key, epoch, now) = (&renewal.key, renewal.epoch, Instant::now());
            let has_ended =
                self.service.liveness.connections.lock().renewed(connection, key, epoch, now);
            self.after_renewal(connection, key, has_ended);
        }
        Ok(answer)
    }

    /// Queues a renewal, and returns the leader's answer: whether the registration is unchanged. The renewal is sent in
    /// a call to the leader that starts after it was queued, so the answer is never out of date.
    ///
    /// # Errors
    /// Too many renewals wait, or the leader cannot be reached.
    async fn send_in_batch(&self, renewal: RenewalWithIdentity, until: Instant) -> RenewalResult {
        let (sender, answer) = oneshot::channel();
        if let Err(TrySendError::Full(_)) = self.renewals.try_send((renewal, sender)) {
            return Err(ServiceError::overloaded("registrations"));
        }
        let answer = timeout_at(until, answer).await.map_err(|_| Unavailable::NoQuorum)?;
        answer.unwrap_or_else(|_| Err(Unavailable::Stopping.into()))
    }
}

/// Sends the queued renewals to the leader, one batch after the other.
pub(super) async fn send_all(service: Arc<NameService>, mut queue: mpsc::Receiver<QueuedRenewal>) {
    let timeout = CALL_TIMEOUT.max(service.config.timings.election_timeout_max);
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let (renewals, senders): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        let call = service.renew_stock_leases(renewals, Instant::now() + timeout);
        // A panic must fail only this batch, and not end this task.
        let interrupted = |_| Err(ServiceError::unknown("the renewal was interrupted"));
        let answered = AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(interrupted);
        let answers = match answered {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); senders.len()],
        };
        for (sender, answer) in senders.into_iter().zip(answers) {
            // A broker that has closed its connection no longer waits.
            sender.send(answer).ok();
        }
    }
}
