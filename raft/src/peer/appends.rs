//! Serves the connections for the log and for heartbeats: appends, votes and leadership transfer, one at a time.

use std::io;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesResponse;

use super::frame::Frames;
use super::message::{PeerRequest, PeerResponse, command_bytes};
use super::version::ProcessId;
use super::{ANSWER_TIMEOUT, unexpected_request};
use crate::shared::Core;

/// Serves one connection until it ends. `process` identifies the peer's process at the other end.
///
/// If the leader has died, answers cannot be sent. The requests that have arrived are still handled, because the only
/// other copy of their entries may be on the dead leader's disk.
pub(super) async fn serve(
    mut frames: Frames,
    process: Option<ProcessId>,
    core: &Core,
) -> io::Result<()> {
    let connection = core.contact.connected(process);
    let raft = &core.raft;
    let mut answered = Ok(());
    let mut received_early = None;
    loop {
        let received = match received_early.take() {
            Some(received) => received,
            None => frames.receive::<PeerRequest>().await,
        };
        let Some((id, request)) = received? else { return answered };
        let response = match request {
            PeerRequest::Append(append) => {
                let vote = append.vote;
                // Openraft answers a heartbeat only when all entries are durable, and a large one may take longer than
                // an election timeout. The leader then gives up and sends the next heartbeat. That one must reach
                // openraft, so the earlier one is left without an answer.
                let large_entries = core.store.log.large_entries();
                large_entries.note(command_bytes(&append));
                let may_be_abandoned = append.entries.is_empty() && large_entries.are_in_flight();
                let appended = tokio::select! {
                    biased;
                    appended = raft.append_entries(append) => appended,
                    next = frames.receive(), if may_be_abandoned => {
                        if raft.server_metrics().borrow_watched().vote == vote {
                            connection.heard(vote);
                        }
                        received_early = Some(next);
                        continue;
                    }
                };
                // An append from a deposed leader does not count as contact with the leader.
                if !matches!(appended, Ok(AppendEntriesResponse::HigherVote(_)) | Err(_)) {
                    connection.heard(vote);
                }
                appended.map(PeerResponse::Append).map_err(|error| error.to_string())
            }
            PeerRequest::Vote(vote) => {
                raft.vote(vote).await.map(PeerResponse::Vote).map_err(|error| error.to_string())
            }
            PeerRequest::PreVote(vote) => {
                raft.pre_vote(vote).await.map(PeerResponse::Vote).map_err(|error| error.to_string())
            }
            PeerRequest::Transfer(transfer) => {
                let transferred = raft.handle_transfer_leader(transfer).await;
                transferred.map(PeerResponse::Transfer).map_err(|error| error.to_string())
            }
            _ => return Err(unexpected_request()),
        };
        if answered.is_err() {
            continue;
        }
        let response = response.unwrap_or_else(PeerResponse::Failed);
        answered = frames.send_within(ANSWER_TIMEOUT, id, &response).await;
        if answered.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            // The leader is alive, but does not read its answers.
            return answered;
        }
    }
}
