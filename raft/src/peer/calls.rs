//! Calls to other replicas, many at a time on one connection: read indices and the calls of the application.
//!
//! ```text
//! caller:         RunningReplica::call, or a read-index round ─▶ PeerCalls::request ─▶ send_queued ─▶ exchange
//! other replica:  serve ─▶ respond ─▶ the application's CallHandler, or the leader's read index
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter, mem};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use super::dial::Dialer;
use super::frame::{CallId, Frames, decode, encode};
use super::hello::Purpose;
use super::message::{PeerRequest, PeerResponse};
use crate::machine::NodeId;
use crate::rounds::{self, ReadError};
use crate::running::RunningReplica;
use crate::shared::Core;
use crate::types::Peer;
use crate::{failover, large, lifecycle};

/// This limits both the calls that are queued for one peer and those that are served for one. Further calls fail at
/// once. The application should set a lower limit of its own, because only it knows which calls matter most.
const CALLS_MAX: usize = 10_000;

/// This many control requests of a peer are exempt from [`CALLS_MAX`]: read indices, pings, and questions about
/// the leader. So a burst of writes cannot make a read fail or a member seem silent. A peer has few of them in progress.
const UNCOUNTED_MAX: usize = 64;

/// How long each round trip of dialling may take.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The interval between pings while a call is unanswered.
const PING_INTERVAL: Duration = Duration::from_millis(250);

/// If a peer owes an answer and sends nothing for this time, the connection is closed. The next call dials again.
const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// All pings have this number, because nobody waits for their answers.
const PING_ID: CallId = 0;

/// Why a call has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call was never sent, so it surely did not happen.
    #[error("the call was not sent: {0}")]
    NotSent(String),
    /// The call was sent, and no answer came: it may have happened.
    #[error("the call was sent and not answered: {0}")]
    Unknown(String),
    /// The other replica says that this replica was removed from the cluster.
    #[error("this replica was removed from the cluster")]
    Removed,
}

/// Answers the application's calls from other replicas. It gets the caller's number and the request.
pub type CallHandler = Arc<dyn Fn(NodeId, Vec<u8>) -> CallFuture + Send + Sync>;

/// The answer to a call of the application.
pub type CallFuture = BoxFuture<'static, Vec<u8>>;

impl RunningReplica {
    /// Sets what answers the calls of other replicas. It can be set once.
    pub fn set_call_handler(&self, handler: CallHandler) {
        self.core.call_handler.set(handler).ok();
    }

    /// Calls the application on another replica.
    ///
    /// # Errors
    /// See [`CallError`], which tells whether the call may have happened.
    pub async fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<u8>, CallError> {
        let not_sent = |why: String| Err(CallError::NotSent(why));
        let Some(peer) = self.core.peer(to) else {
            return not_sent(format!("replica {to} is no member"));
        };
        if self.core.status.borrow().leader == Some(to) {
            // A large call delays the read-index requests on the same connection. So it counts as a
            // large entry, and rounds that fail meanwhile are retried.
            self.core.store.log.large_entries().note(request.len());
        }
        let request = PeerRequest::Call(request.into());
        match self.core.calls.request(to, &peer, &request, deadline).await? {
            PeerResponse::Call(answer) => Ok(answer.into()),
            PeerResponse::Overloaded => not_sent("the other replica is overloaded".into()),
            PeerResponse::Removed { membership_index } => {
                if !lifecycle::was_removed_by(&self.core, membership_index) {
                    return not_sent(lifecycle::NOT_A_MEMBER.into());
                }
                if !self.core.status.borrow().removed {
                    lifecycle::set_removed(&self.core, membership_index).await;
                }
                Err(CallError::Removed)
            }
            PeerResponse::Failed(why) => not_sent(why),
            _ => Err(CallError::Unknown("the other replica answered something else".into())),
        }
    }
}

type ResponseSender = oneshot::Sender<Result<PeerResponse, CallError>>;

struct Call {
    min_version: u16,
    /// The error of a ping goes to the log, so it may have advice for operators. Other errors go to clients.
    is_ping: bool,
    encoded: Vec<u8>,
    answer: ResponseSender,
}

/// The requests that wait to be sent to one peer. Control requests overtake the application's calls, because reads and
/// elections depend on them, and on a narrow link a burst of calls can take seconds.
#[derive(Clone)]
struct Queues {
    control: mpsc::Sender<Call>,
    application: mpsc::Sender<Call>,
}

/// The receiving ends of [`Queues`].
struct Waiting {
    first: mpsc::Receiver<Call>,
    then: mpsc::Receiver<Call>,
}

impl Waiting {
    /// The next request to send. `None` means that the queues are closed and empty.
    async fn recv(&mut self) -> Option<Call> {
        tokio::select! {
            biased;
            Some(call) = self.first.recv() => Some(call),
            call = self.then.recv() => call,
        }
    }

    fn try_recv(&mut self) -> Option<Call> {
        self.first.try_recv().or_else(|_| self.then.try_recv()).ok()
    }
}

/// The connections for calls to all peers. Each is dialled when it is first needed, and again after it broke.
pub(crate) struct PeerCalls {
    dialer: Dialer,
    queues: Mutex<BTreeMap<NodeId, (Peer, Queues)>>,
}

impl PeerCalls {
    pub(crate) fn new(dialer: Dialer) -> PeerCalls {
        PeerCalls { dialer, queues: Mutex::default() }
    }

    /// Sends a request to a peer and waits for the response until `deadline`.
    pub(crate) async fn request(
        &self,
        to: NodeId,
        peer: &Peer,
        request: &PeerRequest,
        deadline: Instant,
    ) -> Result<PeerResponse, CallError> {
        let encoded = encode(request).map_err(|error| CallError::NotSent(error.to_string()))?;
        let (answer, answered) = oneshot::channel();
        let is_ping = matches!(request, PeerRequest::Ping);
        let call = Call { min_version: request.min_version(), is_ping, encoded, answer };
        let queued = match request {
            PeerRequest::Call(_) => self.queues(to, peer).application.try_send(call),
            _ => self.queues(to, peer).control.try_send(call),
        };
        if queued.is_err() {
            return Err(CallError::NotSent("too many calls wait for this peer".into()));
        }
        match timeout_at(deadline, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(CallError::Unknown("the connection broke".into())),
            Err(_) => Err(CallError::Unknown("its deadline passed".into())),
        }
    }

    fn queues(&self, to: NodeId, peer: &Peer) -> Queues {
        let mut all = self.queues.lock();
        match all.get(&to) {
            Some((known, queues)) if known == peer && !queues.control.is_closed() => queues.clone(),
            _ => {
                let [(control, first), (application, then)] = [CALLS_MAX; 2].map(mpsc::channel);
                let calls = Waiting { first, then };
                tokio::spawn(send_queued(self.dialer.clone(), to, peer.clone(), calls));
                let queues = Queues { control, application };
                all.insert(to, (peer.clone(), queues.clone()));
                queues
            }
        }
    }
}

/// Sends the calls to one peer until their queues are closed. When the connection breaks, the calls on it fail, and
/// the next call dials again.
async fn send_queued(dialer: Dialer, to: NodeId, peer: Peer, mut calls: Waiting) {
    while let Some(first) = calls.recv().await {
        let dialling = dialer.dial(to, &peer, Purpose::Call);
        let error = match timeout(ROUND_TRIP_MAX * dialer.round_trips(), dialling).await {
            Ok(Ok(frames)) => {
                let broken = exchange(frames, first, &mut calls).await;
                tracing::debug!(peer = to, error = ?broken, "a connection for calls ended");
                continue;
            }
            Ok(Err(error)) => error,
            Err(_) => io::Error::other("dialling took too long").into(),
        };
        // The calls that were queued meanwhile fail too, instead of waiting for another attempt.
        for call in iter::once(first).chain(iter::from_fn(|| calls.try_recv())) {
            let why = if call.is_ping { error.with_advice() } else { error.to_string() };
            call.answer.send(Err(CallError::NotSent(why))).ok();
        }
    }
}

/// Sends calls and receives answers until the connection breaks.
///
/// The peer is pinged while anything is unanswered, even if the callers have given up. A network partition does not
/// reset the connection, so only the silence of the peer shows it.
async fn exchange(mut frames: Frames, first: Call, calls: &mut Waiting) -> io::Result<()> {
    let ping = encode(&PeerRequest::Ping)?;
    let mut pings = interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut unanswered = Unanswered::default();
    let mut last_id: CallId = 0;
    // Pings wait behind a large call. So the peer may be silent for longer, until all calls are answered.
    let mut silence_max = SILENCE_MAX;
    let mut buffered = 0;
    let mut next = Some(first);
    loop {
        // A call that was given up is not sent. On a slow link, retries would otherwise pile up here.
        if let Some(call) = next.take().filter(|call| !call.answer.is_closed()) {
            if call.min_version > frames.version() {
                let why = "the other replica runs an earlier release that lacks this request";
                call.answer.send(Err(CallError::NotSent(why.into()))).ok();
                continue;
            }
            last_id += 1;
            if unanswered.silent_since.is_none() {
                (unanswered.silent_since, silence_max) = (Some(Instant::now()), SILENCE_MAX);
            }
            unanswered.calls.insert(last_id, call.answer);
            silence_max = silence_max.max(SILENCE_MAX + large::time_for(call.encoded.len()));
            let on_frame = &mut |frame| unanswered.deliver(frame);
            timeout(silence_max, frames.send_encoded(last_id, &call.encoded, Some(on_frame)))
                .await??;
        }
        tokio::select! {
            call = calls.recv() => match call {
                Some(call) => next = Some(call),
                None => return Ok(()),
            },
            frame = frames.next() => unanswered.deliver(frame?)?,
            _ = pings.tick() => {
                unanswered.calls.retain(|_, answer| !answer.is_closed());
                if let Some(since) = &mut unanswered.silent_since {
                    // A peer is not silent while a large answer arrives.
                    if mem::replace(&mut buffered, frames.buffered()) < frames.buffered() {
                        *since = Instant::now();
                    }
                    if since.elapsed() > silence_max {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    let on_frame = &mut |frame| unanswered.deliver(frame);
                    timeout(silence_max, frames.send_encoded(PING_ID, &ping, Some(on_frame))).await??;
                }
            }
        }
    }
}

/// The calls that were sent on one connection and have no answer yet.
#[derive(Default)]
struct Unanswered {
    calls: BTreeMap<CallId, ResponseSender>,
    /// Since when the peer has sent nothing, although it owes an answer.
    silent_since: Option<Instant>,
}

impl Unanswered {
    /// Passes an answer to its caller. Fails if the connection has ended instead.
    fn deliver(&mut self, frame: Option<(CallId, Bytes)>) -> io::Result<()> {
        let (id, bytes) = frame.ok_or(io::ErrorKind::ConnectionReset)?;
        if let Some(answer) = self.calls.remove(&id) {
            answer.send(Ok(decode(&bytes)?)).ok();
        }
        self.silent_since = (!self.calls.is_empty()).then(Instant::now);
        Ok(())
    }
}

/// Serves the calls of replica `from` until its connection ends. A later request may be answered first.
pub(super) async fn serve(mut frames: Frames, from: NodeId, core: &Arc<Core>) -> io::Result<()> {
    let permits = Arc::new(Semaphore::new(CALLS_MAX));
    let (responses, mut finished) = mpsc::channel::<(CallId, PeerResponse)>(CALLS_MAX);
    // These requests do no work except waiting. So this task polls them directly, which is cheaper than spawning a task.
    let mut uncounted = FuturesUnordered::new();
    loop {
        let (id, response) = tokio::select! {
            Some(response) = uncounted.next() => response,
            Some(response) = finished.recv() => response,
            received = frames.receive::<PeerRequest>() => {
                let Some((id, request)) = received? else { return Ok(()) };
                if !matches!(request, PeerRequest::Call(_)) && uncounted.len() < UNCOUNTED_MAX {
                    uncounted.push(async move { (id, respond(request, from, core).await) });
                    continue;
                }
                if let Ok(permit) = permits.clone().try_acquire_owned() {
                    let (core, responses) = (Arc::clone(core), responses.clone());
                    core.serving.clone().spawn(async move {
                        let response = respond(request, from, &core).await;
                        responses.send((id, response)).await.ok();
                        drop(permit);
                    });
                    continue;
                }
                (id, PeerResponse::Overloaded)
            }
        };
        frames.answer(id, &response).await?;
    }
}

async fn respond(request: PeerRequest, from: NodeId, core: &Core) -> PeerResponse {
    let leads = core.leader().is_some_and(|(leader, _)| leader == core.node_id());
    let (is_member, membership_index) = {
        let info = core.identity().info();
        (info.members.iter().any(|member| member.id == from), info.membership_index)
    };
    match request {
        PeerRequest::Ping => PeerResponse::Pong,
        PeerRequest::LeaderGone { vote } => failover::answer(core, vote).await,
        // Only the leader may answer `Removed`: a follower may not have received the entry that added the sender.
        _ if leads && !is_member => PeerResponse::Removed { membership_index },
        PeerRequest::ReadIndex { .. } if !leads => PeerResponse::NotLeader,
        PeerRequest::ReadIndex { vote } => {
            if let Some((index, term)) = rounds::confirmed_by_vote(core, from, vote).await {
                return PeerResponse::ReadIndex { index, term };
            }
            match core.join_next_round(Instant::now() + core.round_timeout()).await {
                Ok(round) if round.leader == core.node_id() => {
                    PeerResponse::ReadIndex { index: round.index, term: round.term }
                }
                Ok(_) | Err(ReadError::NoLeader | ReadError::LeaderUnreachable(_)) => {
                    PeerResponse::NotLeader
                }
                Err(ReadError::Overloaded) => PeerResponse::Overloaded,
                Err(_) => PeerResponse::NoQuorum,
            }
        }
        PeerRequest::Call(request) => match core.call_handler.get() {
            Some(handler) => PeerResponse::Call(handler(from, request.into()).await.into()),
            None => PeerResponse::Failed("this replica is still starting".into()),
        },
        _ => PeerResponse::Failed("not a call".into()),
    }
}
