//! How a call reaches the leader, and other calls between replicas.
//!
//! This replica executes a call if it leads. Otherwise it sends the call to the leader, with its caller and the time that
//! is left.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use signpost_raft::blocking::{LARGE_BYTES, poll_blocking_if};
use signpost_raft::codec::{self, CodecError};
use signpost_raft::machine::NodeId;
use signpost_raft::replica::CallHandler;
use tokio::time::Instant;

use super::NameService;
use super::calls::{log_change, operation_of};
use super::request::{Answer, Request};
use crate::access::{ACCESS_VERSION, Caller};
use crate::answers::milliseconds;
use crate::errors::{ServiceError, Unavailable};
use crate::log::{CallError, Role, removed};

/// The first words of the error for a call that the receiving replica cannot read, because it runs an earlier release.
/// Do not change this text: replicas of different releases recognize the error by it.
pub(super) const UNREADABLE_CALL: &str = "the forwarded call is wrong";

/// The other replica gets the remaining time minus a margin: a tenth of that time, but at most this value. So if it times
/// out, its error arrives before this replica gives up.
const REPLY_MARGIN_MAX: Duration = Duration::from_millis(100);

impl NameService {
    /// Executes a request here if this replica leads, and otherwise forwards it to the leader. If `caller` is None,
    /// this replica makes the request in its own name. `T` is the type inside the [`Answer`] to this request.
    pub(crate) async fn call<T: TryFrom<Answer>>(
        self: &Arc<Self>,
        caller: Option<&Caller>,
        request: Request,
        deadline: Instant,
    ) -> Result<T, ServiceError> {
        if self.stop.is_cancelled() {
            return Err(Unavailable::Stopping.into());
        }
        self.check_new_member_address(&request).await;
        let answer = match self.rounds.leader()? {
            Some(leader) if leader == self.config.node_id => {
                self.execute_here(caller.cloned(), request, deadline).await
            }
            Some(leader) => {
                let request = self.attach_caller(caller, request);
                // If the request does not carry its caller, the leader cannot log who made the change. So this replica does.
                let change = caller.zip(operation_of(&request));
                let reply = self.forward(leader, request, deadline).await;
                if let (Ok(_), Some((caller, operation))) = (&reply, change) {
                    log_change(caller, &operation);
                }
                reply
            }
            None => Err(Unavailable::NoLeader.into()),
        };
        T::try_from(answer?).map_err(|_| mismatch::<T>())
    }

    /// Adds the caller to the request. Earlier releases cannot read the caller, so it is left out while the cluster's
    /// version is below [`ACCESS_VERSION`]. Requests that those releases do not know at all always get the caller.
    fn attach_caller(&self, caller: Option<&Caller>, request: Request) -> Request {
        let is_new = matches!(
            request,
            Request::ChangeAccess(_)
                | Request::ChangeMode(_)
                | Request::FinishUpgrade
                | Request::SetDrain { .. }
                | Request::CallGroup { .. }
        );
        match caller {
            Some(caller) if is_new || self.access.cluster_version() >= ACCESS_VERSION => {
                Request::By { caller: caller.clone(), request: Box::new(request) }
            }
            _ => request,
        }
    }

    /// Sends a request to the leader, and turns a missing answer into an error.
    async fn forward(&self, leader: NodeId, request: Request, deadline: Instant) -> Reply {
        let limit =
            if request.is_vital() { &self.outgoing_vital_limit } else { &self.outgoing_limit };
        let _permit = limit.acquire()?;
        if deadline <= Instant::now() {
            return Err(Unavailable::NoQuorum.into());
        }
        self.counters.forwards.fetch_add(1, Ordering::Relaxed);
        let name = request.name();
        self.send(leader, request, deadline).await.unwrap_or_else(|error| {
            self.counters.forwards_failed.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(leader, call = name, ?error, "a forwarded call was not answered");
            Err(match error {
                CallError::NotSent(why) => Unavailable::LeaderUnreachable(why).into(),
                CallError::Unknown(why) => {
                    ServiceError::unknown(format!("the leader did not answer: {why}"))
                }
                CallError::Removed => removed(&self.log.status()),
            })
        })
    }

    /// Sends a request that each replica answers from its own state. Returns `None` if there is no answer, or the
    /// answer is an error.
    pub(crate) async fn ask<T: TryFrom<Answer>>(
        &self,
        replica: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Option<T> {
        debug_assert!(request.is_for_each_replica(), "{request:?} is for the leader");
        answer_in(self.send(replica, request, deadline).await).ok()
    }

    /// Sends a request to the name service of another replica.
    pub(super) async fn send(
        &self,
        to: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, CallError> {
        let call = request.name();
        let remaining = deadline.saturating_duration_since(Instant::now());
        let remaining_ms = milliseconds(remaining - (remaining / 10).min(REPLY_MARGIN_MAX));
        let Ok(bytes) = encode(&Envelope { remaining_ms, request }) else {
            let what = "a forwarded call, in bytes,".into();
            return Ok(Err(ServiceError::TooLarge { what, limit: codec::RECORD_BYTES_MAX }));
        };
        let reply = self.log.call(to, bytes, deadline).await?;
        Ok(decode::<Reply>(&reply).unwrap_or_else(|error| {
            tracing::warn!(replica = to, call, error, "a replica's answer cannot be read");
            Err(ServiceError::unknown("the other replica's answer could not be read"))
        }))
    }

    /// Answers a call that another replica has sent. It is never forwarded again.
    async fn answer_forwarded(self: &Arc<Self>, from: NodeId, bytes: &[u8]) -> Reply {
        self.counters.forwarded.fetch_add(1, Ordering::Relaxed);
        let Envelope { remaining_ms, request } = decode(bytes)
            .map_err(|why| Unavailable::Refused(format!("{UNREADABLE_CALL}: {why}")))?;
        // Calls that a lease or a group's master depends on need no permit: the sender and raft's `CALLS_MAX` already limit them.
        let _permit = (!request.is_vital()).then(|| self.incoming_limit.acquire()).transpose()?;
        let asked = Duration::from_millis(remaining_ms);
        let deadline = Instant::now() + asked.min(self.config.timings.call_timeout_max);
        let (caller, request) = match request {
            Request::By { caller, request } => (Some(caller), *request),
            request => (None, request),
        };
        tracing::debug!(from, call = request.name(), remaining_ms, "forwarded call");
        if self.stop.is_cancelled() {
            return Err(Unavailable::Stopping.into());
        }
        self.check_new_member_address(&request).await;
        let status = self.log.status();
        if status.role != Role::Leader && !request.is_for_each_replica() {
            let leader = status.leader.filter(|leader| *leader != self.config.node_id);
            return Err(Unavailable::NotLeader { leader }.into());
        }
        self.execute_here(caller, request, deadline).await
    }
}

/// Returns the answer of another replica, or a text that says why there is none.
pub(super) fn answer_in<T: TryFrom<Answer>>(reply: Result<Reply, CallError>) -> Result<T, String> {
    let answer = reply.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    T::try_from(answer).map_err(|_| "its answer makes no sense".into())
}

impl ServiceError {
    /// Whether a replica of an earlier release has answered that it cannot read the request.
    pub(crate) fn is_unreadable_call(&self) -> bool {
        matches!(self, Self::Unavailable(Unavailable::Refused(why)) if why.starts_with(UNREADABLE_CALL))
    }
}

/// Tells the caller what to do if the leader cannot read the request.
pub(crate) fn explain_old_leader(error: ServiceError) -> ServiceError {
    if !error.is_unreadable_call() {
        return error;
    }
    let why = "the leader runs an earlier release, which cannot do this: upgrade all replicas, then run \
               `signpost cluster finish-upgrade`";
    Unavailable::Refused(why.into()).into()
}

/// Answers the calls of other replicas. The reference is weak to avoid a cycle: the service owns the log, and the log owns
/// this handler.
pub fn call_handler(service: &Arc<NameService>) -> CallHandler {
    let service = Arc::downgrade(service);
    Arc::new(move |from, request| {
        let service = service.upgrade();
        Box::pin(async move {
            let reply = match service {
                // A large call is usually a registration or a patch. Comparing it takes long, so it must not block the
                // runtime's threads.
                Some(service) => {
                    let is_large = request.len() >= LARGE_BYTES;
                    poll_blocking_if(is_large, service.answer_forwarded(from, &request)).await
                }
                None => Err(Unavailable::Stopping.into()),
            };
            encode(&reply).unwrap_or_else(|error| {
                tracing::error!(%error, "an answer is too large to be sent");
                Vec::new()
            })
        })
    })
}

/// A request with the time that is left for it. A deadline cannot be sent, because the replicas' clocks differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) remaining_ms: u64,
    pub(crate) request: Request,
}

/// A reply as it is sent.
pub(crate) type Reply = Result<Answer, ServiceError>;

/// The first byte of each message. Another byte means another format.
const FORMAT: u8 = 1;

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    codec::encode(&(FORMAT, value))
}

/// Decodes what [`encode`] has made of a `T`.
pub(crate) fn decode<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, String> {
    match bytes.first() {
        Some(&FORMAT) => codec::decode(&bytes[1..]).map_err(|error| error.to_string()),
        Some(other) => Err(format!("format {other} of calls is not known here; upgrade")),
        None => Err("an empty call".into()),
    }
}

/// Logs an answer that is not the expected `T`, and returns the error for the caller. Only a bug can cause this.
pub(super) fn mismatch<T>() -> ServiceError {
    tracing::error!(expected = std::any::type_name::<T>(), "an answer does not fit its request");
    ServiceError::unknown("the leader's answer makes no sense")
}
