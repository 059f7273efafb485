//! Calls to other replicas, many at a time on one connection: read indices and the calls of the application.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use super::dial::Dialer;
use super::frame::{CallId, Frames, decode, encode};
use super::hello::Purpose;
use super::message::{PeerRequest, PeerResponse};
use crate::lock;
use crate::machine::NodeId;
use crate::types::Peer;

/// The largest number of calls that wait to be sent to one peer, and of those that it works on. Further calls fail at
/// once. The application should stay below this, because only it knows which calls matter most.
pub(super) const CALLS_MAX: usize = 10_000;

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
    #[error("this replica was removed from the cluster at log index {membership_index}")]
    Removed {
        /// The log index of the membership without this replica.
        membership_index: u64,
    },
}

/// Answers the application's calls from other replicas.
pub trait CallHandler: Send + Sync + 'static {
    /// Answers one call of replica `from`.
    fn handle(&self, from: NodeId, request: Vec<u8>) -> CallFuture;
}

/// The answer to a call of the application.
pub type CallFuture = BoxFuture<'static, Vec<u8>>;

type ResponseSender = oneshot::Sender<Result<PeerResponse, CallError>>;

struct Call {
    min_version: u16,
    encoded: Vec<u8>,
    answer: ResponseSender,
}

/// The connections for calls to all peers. Each is dialled when it is first needed, and again after it broke.
pub(crate) struct PeerCalls {
    dialer: Dialer,
    queues: Mutex<BTreeMap<NodeId, (Peer, mpsc::Sender<Call>)>>,
}

impl PeerCalls {
    pub(crate) fn new(dialer: Dialer) -> Arc<PeerCalls> {
        Arc::new(PeerCalls { dialer, queues: Mutex::default() })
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
        let call = Call { min_version: request.min_version(), encoded, answer };
        let queue = self.queue(to, peer);
        let is_queued = match request {
            PeerRequest::Call(_) => queue.try_send(call).is_ok(),
            // The other requests are few, and reads and elections depend on them. So they wait for room.
            _ => matches!(timeout_at(deadline, queue.send(call)).await, Ok(Ok(()))),
        };
        drop(queue);
        if !is_queued {
            return Err(CallError::NotSent("too many calls wait for this peer".into()));
        }
        match timeout_at(deadline, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(CallError::Unknown("the connection broke".into())),
            Err(_) => Err(CallError::Unknown("its deadline passed".into())),
        }
    }

    fn queue(&self, to: NodeId, peer: &Peer) -> mpsc::Sender<Call> {
        let mut queues = lock(&self.queues);
        match queues.get(&to) {
            Some((known, queue)) if known == peer && !queue.is_closed() => queue.clone(),
            _ => {
                let (queue, calls) = mpsc::channel(CALLS_MAX);
                tokio::spawn(serve_queue(self.dialer.clone(), to, peer.clone(), calls));
                queues.insert(to, (peer.clone(), queue.clone()));
                queue
            }
        }
    }
}

/// Sends the calls to one peer until their queue is closed. When the connection breaks, the calls on it fail, and
/// the next call dials again.
async fn serve_queue(dialer: Dialer, to: NodeId, peer: Peer, mut calls: mpsc::Receiver<Call>) {
    while let Some(first) = calls.recv().await {
        let dialling = dialer.dial(&peer.peer, to, peer.disk_id, Purpose::Call);
        let why = match timeout(ROUND_TRIP_MAX * dialer.round_trips(), dialling).await {
            Ok(Ok(frames)) => {
                let broken = exchange(frames, first, &mut calls).await;
                tracing::debug!(peer = to, error = ?broken, "a connection for calls ended");
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "dialling took too long".to_owned(),
        };
        // The calls that were queued meanwhile fail too, instead of waiting for another attempt.
        let mut unsent = Some(first);
        while let Some(call) = unsent {
            call.answer.send(Err(CallError::NotSent(why.clone()))).ok();
            unsent = calls.try_recv().ok();
        }
    }
}

/// Sends calls and receives answers until the connection breaks.
///
/// The peer is pinged while anything is unanswered, even if the callers have given up. A network partition does not
/// reset the connection, so only the silence of the peer shows it.
async fn exchange(
    mut frames: Frames,
    first: Call,
    calls: &mut mpsc::Receiver<Call>,
) -> io::Result<()> {
    let ping = encode(&PeerRequest::Ping)?;
    let mut pings = interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut waiting: BTreeMap<CallId, ResponseSender> = BTreeMap::new();
    let mut last_id: CallId = 0;
    let mut unanswered_since: Option<Instant> = None;
    let mut next = Some(first);
    loop {
        if let Some(call) = next.take() {
            if call.min_version > frames.version() {
                let why = "the other replica runs an earlier release that lacks this request";
                call.answer.send(Err(CallError::NotSent(why.into()))).ok();
                continue;
            }
            last_id += 1;
            unanswered_since.get_or_insert_with(Instant::now);
            waiting.insert(last_id, call.answer);
            send(&mut frames, last_id, &call.encoded).await?;
        }
        tokio::select! {
            call = calls.recv() => match call {
                Some(call) => next = Some(call),
                None => return Ok(()),
            },
            frame = frames.next() => {
                let (id, bytes) = frame?.ok_or(io::ErrorKind::ConnectionReset)?;
                if let Some(answer) = waiting.remove(&id) {
                    answer.send(Ok(decode(&bytes)?)).ok();
                }
                unanswered_since = (!waiting.is_empty()).then(Instant::now);
            }
            _ = pings.tick() => {
                waiting.retain(|_, answer| !answer.is_closed());
                if let Some(since) = unanswered_since {
                    if since.elapsed() > SILENCE_MAX {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    send(&mut frames, PING_ID, &ping).await?;
                }
            }
        }
    }
}

async fn send(frames: &mut Frames, id: CallId, encoded: &[u8]) -> io::Result<()> {
    timeout(SILENCE_MAX, frames.send_encoded(id, encoded)).await?
}
