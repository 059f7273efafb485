//! The task that keeps a lease: it sends what `lease/state.rs` decides.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::Incarnations;
use crate::client::{BrokerIdentity, CallResult, Client};
use crate::lease::{Lease, Outgoing, Refusal, Reply, Step, StopCause, TopicChange};
use crate::outcome::{Answer, CallError};
use crate::types::{Conflict, Heartbeat};

/// How long a registration may take. It may be large, and one of many after a failover.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
/// Each topic adds this to the timeout. The largest registration then gets 60 s, the longest that a replica allows.
const REGISTER_TIMEOUT_PER_TOPIC: Duration = Duration::from_micros(250);
/// A heartbeat always has at least this time.
const MIN_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(100);
/// No registration has this epoch, because log index 1 is the empty entry of the cluster's first leader.
const NO_EPOCH: u64 = 1;

/// The state of a registration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LeaseStatus {
    /// Its epoch, while the broker is registered.
    pub epoch: Option<u64>,
    /// When the lease ends, as of the last acknowledged renewal. `None` means that the broker may not be registered.
    pub held_until: Option<Instant>,
    /// Whether the registration and all changes of topics have been acknowledged.
    pub settled: bool,
    /// Acknowledged registrations. There is one, unless the broker had to register again.
    pub registrations: u64,
    /// Acknowledged heartbeats.
    pub renewals: u64,
    /// The error of the last request, if it failed.
    pub last_error: Option<CallError>,
    /// Why the lease is no longer kept.
    pub stopped: Option<StopCause>,
}

/// What a [`LeaseKeeper`](super::LeaseKeeper) tells its task.
#[derive(Debug)]
pub(super) enum Command {
    Change(TopicChange),
    /// The registration may have ended.
    Renew,
    Leave,
}

/// The task behind a [`LeaseKeeper`](super::LeaseKeeper). It is aborted when the keeper is dropped.
pub(super) struct Driver {
    pub(super) client: Client,
    pub(super) broker: BrokerIdentity,
    pub(super) disk: Arc<dyn Incarnations>,
    pub(super) lease: Lease,
    /// The uuid of the cluster that has acknowledged the last registration.
    pub(super) registered_in: Option<String>,
    pub(super) origin: Instant,
    pub(super) inbox: mpsc::UnboundedReceiver<Command>,
    pub(super) status: watch::Sender<LeaseStatus>,
}

impl Driver {
    pub(super) async fn run(mut self) {
        let mut history = self.client.history();
        loop {
            let now = self.origin.elapsed();
            match self.lease.step(now) {
                Step::Stopped(cause) => {
                    if cause == StopCause::Superseded {
                        tracing::error!(broker = %self.broker, "another process holds this identity");
                    }
                    tracing::info!(broker = %self.broker, ?cause, "lease no longer kept");
                    self.status.send_modify(|status| {
                        let LeaseStatus { registrations, renewals, .. } = *status;
                        let stopped = Some(cause);
                        *status =
                            LeaseStatus { registrations, renewals, stopped, ..Default::default() };
                    });
                    return;
                }
                Step::WaitUntil(at) => {
                    let until = self.origin + at.min(now + crate::DURATION_MAX);
                    tokio::select! {
                        () = sleep_until(until) => {}
                        Some(command) = self.inbox.recv() => self.obey(command),
                        // Another call of this client has found that the cluster was restored or replaced.
                        Ok(()) = history.changed() => if history.borrow().cluster != self.registered_in {
                            self.lease.renew_at_once();
                        },
                        () = self.client.keep_looking_for_members() => {}
                    }
                }
                Step::RaiseIncarnation(incarnation) => self.raise_incarnation(incarnation).await,
                Step::Send(outgoing) => self.send(outgoing).await,
            }
        }
    }

    async fn raise_incarnation(&mut self, incarnation: u64) {
        let (disk, broker) = (self.disk.clone(), &self.broker);
        let stored = tokio::task::spawn_blocking(move || disk.rise(incarnation)).await;
        let stored = stored.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        match &stored {
            Ok(()) => tracing::warn!(
                %broker, incarnation,
                "the name cluster knows a higher incarnation of this broker: registering with the next one"
            ),
            Err(error) => {
                tracing::error!(%broker, %error, "cannot save the new incarnation to disk")
            }
        }
        self.lease.incarnation_stored(stored.is_ok());
    }

    /// Sends a request, and the heartbeats that become due during a registration or a patch. Meanwhile it also handles
    /// each [`Command`]. After [`Command::Leave`] it stops waiting for the reply, unless the request is a registration.
    async fn send(&mut self, outgoing: Outgoing) {
        let (client, broker, origin) = (&self.client.clone(), &self.broker.clone(), self.origin);
        let (former, ttl) = (&self.disk.former(), self.lease.ttl);
        let renews = matches!(outgoing, Outgoing::Register { .. } | Outgoing::Patch(_));
        let renew = |next: Option<(Duration, Outgoing)>| async move {
            let Some((due, beat)) = next else { return pending().await };
            sleep_until(origin + due).await;
            (origin.elapsed(), perform(client, broker, former, &beat, ttl).await, beat)
        };
        let mut call = pin!(perform(client, broker, former, &outgoing, ttl));
        let mut renewal = pin!(renew(self.lease.next_heartbeat()));
        let outcome = loop {
            tokio::select! {
                outcome = &mut call => break outcome,
                (sent_at, outcome, beat) = &mut renewal, if renews => {
                    let (reply, error) = self.reply_of(&beat, outcome);
                    self.lease.replied_during_write(sent_at, origin.elapsed(), reply);
                    self.publish(error);
                    renewal.set(renew(self.lease.next_heartbeat()));
                }
                Some(command) = self.inbox.recv() => {
                    let gives_up = matches!(command, Command::Leave)
                        && !matches!(outgoing, Outgoing::Register { .. });
                    self.obey(command);
                    if gives_up {
                        return;
                    }
                }
            }
        };
        let (reply, error) = self.reply_of(&outgoing, outcome);
        self.lease.replied(origin.elapsed(), reply);
        self.publish(error);
    }

    /// Logs and counts an acknowledgement.
    fn acknowledged(&mut self, Answer { value, freshness }: Answer<Reply>) -> Reply {
        let broker = &self.broker;
        match &value {
            Reply::Registered(registered) => {
                self.registered_in = freshness.cluster;
                self.status.send_modify(|status| status.registrations += 1);
                let (epoch, ttl_ms) = (registered.epoch, registered.lease_ttl_ms);
                tracing::info!(%broker, epoch, ttl_ms, "registered");
            }
            // A cluster that was restored from a backup accepts the old epoch, but lacks the topics that have changed
            // since. So a success from another cluster than the one that has registered this broker counts as a refusal.
            Reply::Renewed(_) | Reply::Patched(_) if freshness.cluster != self.registered_in => {
                tracing::warn!(%broker, "the name cluster was restored or replaced: registering again");
                return Reply::Refused(Refusal::OtherHistory);
            }
            Reply::Renewed(_) => self.status.send_modify(|status| status.renewals += 1),
            reply => tracing::debug!(%broker, ?reply, "acknowledged"),
        }
        value
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Change(change) => self.lease.change(change),
            Command::Renew => self.lease.renew_at_once(),
            Command::Leave => self.lease.leave(),
        }
    }

    fn publish(&self, error: Option<CallError>) {
        let held_until = self.lease.held_until.map(|at| self.origin + at);
        self.status.send_modify(|status| {
            status.epoch = self.lease.epoch;
            status.held_until = held_until;
            status.settled = self.lease.is_up_to_date() && self.inbox.is_empty();
            status.last_error = error;
        });
    }

    /// What an outcome means for the lease, and its error. A failure is logged.
    fn reply_of(&mut self, to: &Outgoing, ended: CallResult<Reply>) -> (Reply, Option<CallError>) {
        let error = match ended {
            Ok(answer) => return (self.acknowledged(answer), None),
            Err(error) => error,
        };
        let (broker, refusal) = (&self.broker, Refusal::from(&error));
        let what = match to {
            Outgoing::Register { .. } => "register",
            Outgoing::Heartbeat(_) => "heartbeat",
            Outgoing::Patch(_) => "patch",
            Outgoing::Unregister { .. } => "unregister",
        };
        let last_status = self.status.borrow().last_error.as_ref().map(CallError::status);
        match refusal {
            Refusal::Superseded(_) => {
                tracing::warn!(%broker, %error, what, "a higher incarnation is known");
            }
            Refusal::Gone | Refusal::OtherHistory => {
                tracing::warn!(%broker, %error, what, "registration is gone: registering again");
            }
            // Only the first of several errors with the same HTTP status is a warning.
            _ if last_status != Some(error.status()) => {
                tracing::warn!(%broker, %error, what, "name cluster: will try again");
            }
            _ => tracing::debug!(%broker, %error, what, "name cluster: will try again"),
        }
        (Reply::Refused(refusal), Some(error))
    }
}

/// Makes the call. A heartbeat may take at most a quarter of the ttl, so that others can follow before the lease ends.
async fn perform(
    client: &Client,
    broker: &BrokerIdentity,
    former: &[u64],
    outgoing: &Outgoing,
    ttl: Duration,
) -> CallResult<Reply> {
    match outgoing {
        Outgoing::Register { registration, takeover } => {
            let topics = u32::try_from(registration.topics.len()).unwrap_or(u32::MAX);
            let client =
                client.with_timeout(REGISTER_TIMEOUT + REGISTER_TIMEOUT_PER_TOPIC * topics);
            let mut answer = client.register(broker, registration, *takeover).await;
            let is_elsewhere =
                |error: &CallError| error.conflict() == Some(Conflict::LiveElsewhere);
            if answer.as_ref().is_err_and(is_elsewhere)
                && is_registered_as_one_of(&client, broker, former).await.unwrap_or(false)
            {
                tracing::info!(%broker, "replacing the registration of this disk's former process");
                answer = client.register(broker, registration, true).await;
            }
            Ok(answer?.map(Reply::Registered))
        }
        Outgoing::Heartbeat(beat) => {
            let quarter = (ttl / 4).max(MIN_HEARTBEAT_TIMEOUT);
            let client = client.with_timeout(client.call_timeout().min(quarter));
            Ok(client.heartbeat(broker, *beat).await?.map(Reply::Renewed))
        }
        Outgoing::Patch(patch) => Ok(client.patch_topics(broker, patch).await?.map(Reply::Patched)),
        Outgoing::Unregister { claim, epoch } => {
            // A request without an epoch would also remove an older process that is alive. With `NO_EPOCH` it removes
            // nobody. If nobody is registered, the name service notes the claim, and will refuse a registration of ours
            // that is still under way. Otherwise such a registration may succeed, and has to expire.
            let unregister = |epoch| client.unregister(broker, Some(*claim), epoch);
            let mut answer = unregister(epoch.or(Some(NO_EPOCH))).await;
            if epoch.is_none()
                && answer.as_ref().is_err_and(|error| error.conflict() == Some(Conflict::Moved))
                && is_registered_as_one_of(client, broker, &[claim.incarnation]).await?
            {
                answer = unregister(None).await;
            }
            Ok(answer?.map(|_| Reply::Unregistered))
        }
    }
}

/// Whether the live registration was made by one of these processes. It probes with heartbeats for an unused epoch. The
/// answer is `moved` if the probed incarnation is the registered one, 410 if it is higher, and `superseded` if it is lower.
async fn is_registered_as_one_of(
    client: &Client,
    broker: &BrokerIdentity,
    incarnations: &[u64],
) -> Result<bool, CallError> {
    for incarnation in incarnations.iter().rev() {
        let beat = Heartbeat { incarnation: Some(*incarnation), epoch: NO_EPOCH };
        match client.heartbeat(broker, beat).await {
            Err(error) if error.status() == Some(410) => {}
            Err(error) if error.conflict() != Some(Conflict::Moved) => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}
