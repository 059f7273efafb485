//! The task that keeps a lease: it sends what `lease.rs` decides, in tokio's time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::Incarnations;
use crate::client::{BrokerIdentity, Client};
use crate::lease::{Lease, Outgoing, Refusal, Reply, Step, StopCause, TopicChange};
use crate::outcome::{Answer, CallError};
use crate::types::{Conflict, Heartbeat};

/// How long a registration may take. It may be large, and one of many after a failover.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
/// A heartbeat always has at least this time.
const MIN_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(100);
/// No registration has this epoch, because the first log entry is the cluster's bootstrap.
const NO_EPOCH: u64 = 1;
/// Longer than any process lives.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The state of a registration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LeaseStatus {
    /// Its epoch, while the broker is registered.
    pub epoch: Option<u64>,
    /// Until then the lease lasts, by the last acknowledged renewal. `None` means that the broker may not be
    /// registered.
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
                    let until = self.origin + at.min(now + NEVER);
                    tokio::select! {
                        () = sleep_until(until) => {}
                        Some(command) = self.inbox.recv() => self.obey(command),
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
                "this identity was held under a higher incarnation: going on above it"
            ),
            Err(error) => tracing::error!(%broker, %error, "a higher incarnation is not stored"),
        }
        self.lease.incarnation_stored(stored.is_ok());
    }

    /// Sends a request. Commands are obeyed meanwhile: leaving abandons the request, unless it is a registration.
    async fn send(&mut self, outgoing: Outgoing) {
        let client = self.client.clone();
        let broker = self.broker.clone();
        let former = self.disk.former();
        let ttl = self.lease.ttl;
        let mut call = std::pin::pin!(perform(&client, &broker, &former, &outgoing, ttl));
        let outcome = loop {
            tokio::select! {
                outcome = &mut call => break outcome,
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
        let outcome = outcome.map(|answer| self.judge_history(answer));
        self.note(&outgoing, &outcome);
        let reply = outcome.as_ref().map_or_else(|e| Reply::Refused(e.into()), Clone::clone);
        self.lease.replied(self.origin.elapsed(), reply);
        self.publish(outcome.err());
    }

    /// A restored cluster knows the epoch from its backup, but not the topics that have changed since. It refuses the
    /// epoch only if no other call of this client has learnt the new uuid before. So its acknowledgement counts as a
    /// refusal, too.
    fn judge_history(&mut self, Answer { value, freshness }: Answer<Reply>) -> Reply {
        match value {
            Reply::Registered(_) => self.registered_in = freshness.cluster,
            Reply::Renewed(_) | Reply::Patched(_) if freshness.cluster != self.registered_in => {
                tracing::warn!(broker = %self.broker, "the name cluster is another one: registering again");
                return Reply::Refused(Refusal::OtherHistory);
            }
            _ => {}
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

    /// Writes the outcome into the log, and counts successes.
    fn note(&self, outgoing: &Outgoing, outcome: &Result<Reply, CallError>) {
        let broker = &self.broker;
        match outcome {
            Ok(Reply::Registered(registered)) => {
                self.status.send_modify(|status| status.registrations += 1);
                let (epoch, ttl_ms) = (registered.epoch, registered.lease_ttl_ms);
                tracing::info!(%broker, epoch, ttl_ms, "registered");
            }
            Ok(Reply::Renewed(_)) => self.status.send_modify(|status| status.renewals += 1),
            Ok(reply) => tracing::debug!(%broker, ?reply, "acknowledged"),
            Err(error) => {
                let (what, refusal) = (name_of(outgoing), Refusal::from(error));
                match refusal {
                    Refusal::Superseded(_) => {
                        tracing::warn!(%broker, %error, what, "a higher incarnation is known");
                    }
                    Refusal::Gone | Refusal::OtherHistory => {
                        tracing::warn!(%broker, %error, what, "registration is gone: registering again");
                    }
                    // Only the first of several errors is a warning.
                    _ if self.status.borrow().last_error.is_none() => {
                        tracing::warn!(%broker, %error, what, "name cluster: will try again");
                    }
                    _ => tracing::debug!(%broker, %error, what, "name cluster: will try again"),
                }
            }
        }
    }
}

fn name_of(outgoing: &Outgoing) -> &'static str {
    match outgoing {
        Outgoing::Register { .. } => "register",
        Outgoing::Heartbeat(_) => "heartbeat",
        Outgoing::Patch(_) => "patch",
        Outgoing::Unregister { .. } => "unregister",
    }
}

/// Makes the call. A heartbeat may take at most a quarter of the ttl, so that others can follow before the lease ends.
async fn perform(
    client: &Client,
    broker: &BrokerIdentity,
    former: &[u64],
    outgoing: &Outgoing,
    ttl: Duration,
) -> Result<Answer<Reply>, CallError> {
    match outgoing {
        Outgoing::Register { registration, takeover } => {
            let client = client.with_timeout(REGISTER_TIMEOUT);
            let mut answer = client.register(broker, registration, *takeover).await;
            let is_elsewhere =
                |error: &CallError| error.conflict() == Some(Conflict::LiveElsewhere);
            if answer.as_ref().is_err_and(is_elsewhere)
                && is_registered_as_one_of(&client, broker, former).await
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
            Ok(client.unregister(broker, Some(*claim), *epoch).await?.map(|_| Reply::Unregistered))
        }
    }
}

/// Whether the live registration was made by one of these processes. Heartbeats with an epoch that does not exist tell: the
/// answer is `superseded` if the process is older than the registered one, 410 if it is newer, and `moved` if it is the
/// registered one.
async fn is_registered_as_one_of(client: &Client, broker: &BrokerIdentity, former: &[u64]) -> bool {
    for incarnation in former.iter().rev() {
        let beat = Heartbeat { incarnation: Some(*incarnation), epoch: NO_EPOCH };
        match client.heartbeat(broker, beat).await {
            Ok(_) => return true,
            Err(error) if error.conflict() == Some(Conflict::Moved) => return true,
            Err(error) if error.status() == Some(410) => {}
            Err(_) => return false,
        }
    }
    false
}
