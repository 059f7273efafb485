//! Accepts connections from other replicas: first the handshake, then requests until the connection ends.
//!
//! On connections for the log, heartbeats and snapshots, requests are served one at a time. On connections for calls
//! a later request may be answered first.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, interval, timeout};

use super::calls::CALLS_MAX;
use super::frame::{CallId, Frames};
use super::hello::{Hello, HelloReply, Purpose, Refusal, Verdict, judge};
use super::message::{PeerRequest, PeerResponse};
use super::version::{Announcement, PROTOCOL_VERSION_MAX};
use super::{ANSWER_TIMEOUT, appends, unexpected_request};
use crate::failover;
use crate::machine::NodeId;
use crate::network::{Listener, Stream};
use crate::rounds::{self, ReadError};
use crate::shared::Core;
use crate::store::snapshot::{SnapshotHeader, SnapshotWriter};
use crate::types::TypeConfig;

/// The largest number of open connections. A peer needs four.
const CONNECTIONS_MAX: usize = 256;

/// This many control requests of a peer are exempt from [`CALLS_MAX`]: read indices, pings, and questions about
/// the leader. So a burst of writes cannot make a read fail or a member seem silent. A peer has few of them in progress.
const UNCOUNTED_MAX: usize = 64;

/// How often a peer that waits for long work is told that the work goes on.
const WORKING_INTERVAL: Duration = Duration::from_millis(500);

/// How long a handshake may take.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves peers until the replica stops.
pub(crate) async fn serve(listener: Box<dyn Listener>, core: Arc<Core>) {
    core.stop_on_panic(accept(listener, &core)).await;
}

async fn accept(mut listener: Box<dyn Listener>, core: &Arc<Core>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let Some(accepted) = core.stop.run_until_cancelled(listener.accept()).await else { return };
        match accepted {
            Ok((stream, from)) => {
                let serving = core.serving.clone();
                let core = Arc::clone(core);
                serving.spawn(async move {
                    let served = core.stop.run_until_cancelled(connection(stream, from, &core));
                    match served.await {
                        Some(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                            core.refusals.warn_of_stranger(from, &error);
                        }
                        Some(Err(error)) => {
                            tracing::debug!(%from, %error, "a peer's connection ended");
                        }
                        Some(Ok(())) | None => {}
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                // Most likely there are too many open files: other connections need time to end.
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(stream: Box<dyn Stream>, from: SocketAddr, core: &Arc<Core>) -> io::Result<()> {
    let mut frames = Frames::new(stream);
    let received = timeout(HELLO_TIMEOUT, frames.receive::<Hello>()).await;
    let Some((number, hello)) = received.unwrap_or(Err(io::ErrorKind::TimedOut.into()))? else {
        return Ok(());
    };
    let identity = core.identity();
    let announced = Announcement::from_frame_number(number);
    let ours = PROTOCOL_VERSION_MAX;
    let (version, verdict) = match announced.common_version(hello.version) {
        Some(version) => (version, judge(&hello, &identity.cluster_name, &identity.info())),
        None => (ours, Verdict::Refuse(Refusal::Version { ours })),
    };
    let verdict = match verdict {
        Verdict::Refuse(Refusal::Removed { .. }) if !leads_without(core, hello.from).await => {
            Verdict::Accept
        }
        verdict => verdict,
    };
    if let Verdict::Refuse(refusal) = verdict {
        core.refusals.warn(&hello, from, &refusal);
        return frames.send(0, &HelloReply::Refused(refusal)).await;
    }
    let accepted = async {
        if let Verdict::Join(cluster) = verdict {
            core.join_cluster(cluster).await?;
            tracing::info!(%cluster, by = hello.from, "this replica was added to a cluster");
        }
        let reply = HelloReply::Accepted(identity.info().clone());
        frames.send(Announcement::of(identity.process).to_frame_number(), &reply).await?;
        frames.trust(version);
        match hello.purpose {
            Purpose::Probe => Ok(()),
            Purpose::Log | Purpose::Heartbeat => {
                appends::serve(frames, announced.process, core).await
            }
            Purpose::Snapshot => snapshots(frames, core).await,
            Purpose::Call => calls(frames, hello.from, core).await,
        }
    };
    // From here on a panic stops the replica, because this task may write to the disk. An earlier
    // panic ends only the connection.
    core.stop_on_panic(accepted).await.unwrap_or(Ok(()))
}

/// Whether a quorum confirms this replica as the leader, and its log lacks this member. A removal is final for whoever
/// hears of it, and a leader that is cut off does not know whom its successor has added.
async fn leads_without(core: &Core, id: NodeId) -> bool {
    let deadline = Instant::now() + core.round_timeout();
    let Ok(round) = core.join_next_round(deadline).await else { return false };
    round.leader == core.node_id()
        && core.wait_until_applied(round.index, None, deadline).await.is_ok()
        && core.peer(id).is_none()
}

/// A snapshot that is being received. Its chunks go to the disk one by one, and the whole is verified before any of
/// it is used.
struct IncomingSnapshot {
    vote: VoteOf<TypeConfig>,
    meta: SnapshotMetaOf<TypeConfig>,
    header: SnapshotHeader,
    writer: SnapshotWriter,
}

async fn snapshots(mut frames: Frames, core: &Core) -> io::Result<()> {
    let mut incoming: Option<IncomingSnapshot> = None;
    while let Some((id, request)) = frames.receive::<PeerRequest>().await? {
        let response = match (request, &mut incoming) {
            (PeerRequest::SnapshotBegin { vote, meta, header }, _) => {
                let writer = core.store.snapshots.begin();
                incoming = Some(IncomingSnapshot { vote, meta, header, writer });
                PeerResponse::Received
            }
            (PeerRequest::SnapshotChunk(chunk), Some(incoming)) => {
                incoming.writer.put(&chunk)?;
                PeerResponse::Received
            }
            (PeerRequest::SnapshotEnd, received) => {
                let received = received.take().ok_or_else(unexpected_request)?;
                do_long_work(&mut frames, id, install(received, core)).await?
            }
            _ => return Err(unexpected_request()),
        };
        frames.send_within(ANSWER_TIMEOUT, id, &response).await?;
    }
    Ok(())
}

async fn install(received: IncomingSnapshot, core: &Core) -> io::Result<PeerResponse> {
    let IncomingSnapshot { vote, meta, header, writer } = received;
    let snapshot = writer.finish_received(header).await?;
    let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot };
    let installed = core.raft.install_full_snapshot(vote, snapshot).await;
    Ok(installed
        .map_or_else(|error| PeerResponse::Failed(error.to_string()), PeerResponse::Snapshot))
}

/// Does long work, and tells the other end regularly that it goes on.
async fn do_long_work(
    frames: &mut Frames,
    id: CallId,
    work: impl Future<Output = io::Result<PeerResponse>>,
) -> io::Result<PeerResponse> {
    let mut work = std::pin::pin!(work);
    let mut ticks = interval(WORKING_INTERVAL);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = ticks.tick() => frames.send_within(ANSWER_TIMEOUT, id, &PeerResponse::Pong).await?,
        }
    }
}

async fn calls(mut frames: Frames, from: NodeId, core: &Arc<Core>) -> io::Result<()> {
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
                match permits.clone().try_acquire_owned() {
                    Ok(permit) => {
                        let (core, responses) = (Arc::clone(core), responses.clone());
                        core.serving.clone().spawn(async move {
                            let response = respond(request, from, &core).await;
                            responses.send((id, response)).await.ok();
                            drop(permit);
                        });
                        continue;
                    }
                    Err(_) => (id, PeerResponse::Overloaded),
                }
            }
        };
        frames.send_within(ANSWER_TIMEOUT, id, &response).await?;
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
            Some(handler) => PeerResponse::Call(handler.handle(from, request.into()).await.into()),
            None => PeerResponse::Failed("this replica is still starting".into()),
        },
        _ => PeerResponse::Failed("not a call".into()),
    }
}
