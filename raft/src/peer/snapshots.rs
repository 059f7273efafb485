//! The transfer of a snapshot: the leader sends it in chunks, and the other replica installs it.

use std::io;
use std::pin::pin;
use std::time::Duration;

use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use tokio::time::interval;

use super::frame::{CallId, Frames};
use super::message::{PeerRequest, PeerResponse};
use super::rpc::{PeerClient, RpcError, network_error};
use super::unexpected_request;
use crate::shared::Core;
use crate::store::snapshot::Snapshot;
use crate::types::{TypeConfig, Vote};

/// How long a peer that receives a snapshot may be silent. While it works, it says so regularly. The time is short,
/// because a connection that a partition has cut must be given up soon.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(2);

/// How often a peer that waits for long work is told that the work goes on.
const WORKING_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn send(
    client: &mut PeerClient,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
    let action = RPCTypes::InstallSnapshot;
    let header = snapshot.snapshot.header();
    let begin = PeerRequest::SnapshotBegin { vote, meta: snapshot.meta, header };
    send_part(client, &begin).await?;
    for number in 0..header.chunks {
        let chunk = snapshot.snapshot.chunk(number).map_err(|error| network_error(&error))?;
        send_part(client, &PeerRequest::SnapshotChunk(chunk.into())).await?;
    }
    // The peer verifies and stores the whole snapshot, and answers `Pong` until that is done.
    let mut response = client.call(action, &PeerRequest::SnapshotEnd, SNAPSHOT_SILENCE).await?;
    while matches!(response, PeerResponse::Pong) {
        response = client.next_response(SNAPSHOT_SILENCE).await?;
    }
    match response {
        PeerResponse::Snapshot(response) => Ok(response),
        _ => Err(client.unexpected_response()),
    }
}

async fn send_part(client: &mut PeerClient, part: &PeerRequest) -> Result<(), RpcError> {
    match client.call(RPCTypes::InstallSnapshot, part, SNAPSHOT_SILENCE).await? {
        PeerResponse::Received => Ok(()),
        _ => Err(client.unexpected_response()),
    }
}

/// Receives snapshots until the connection ends. The chunks go to the disk one by one, and the whole is verified before
/// any of it is used.
pub(super) async fn serve(mut frames: Frames, core: &Core) -> io::Result<()> {
    let mut incoming = None;
    while let Some((id, request)) = frames.receive().await? {
        let response = match request {
            PeerRequest::SnapshotBegin { vote, meta, header } => {
                incoming = Some((core.store.snapshots.begin(), vote, meta, header));
                PeerResponse::Received
            }
            PeerRequest::SnapshotChunk(chunk) => {
                let (writer, ..) = incoming.as_mut().ok_or_else(unexpected_request)?;
                writer.put(&chunk)?;
                PeerResponse::Received
            }
            PeerRequest::SnapshotEnd => {
                let (writer, vote, meta, header) =
                    incoming.take().ok_or_else(unexpected_request)?;
                let install = async {
                    let snapshot = writer.finish_received(header).await?;
                    match core.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await {
                        Ok(response) => Ok(PeerResponse::Snapshot(response)),
                        Err(error) => Ok(PeerResponse::Failed(error.to_string())),
                    }
                };
                do_long_work(&mut frames, id, install).await?
            }
            _ => return Err(unexpected_request()),
        };
        frames.answer(id, &response).await?;
    }
    Ok(())
}

/// Does long work, and tells the other end regularly that it goes on.
async fn do_long_work(
    frames: &mut Frames,
    id: CallId,
    work: impl Future<Output = io::Result<PeerResponse>>,
) -> io::Result<PeerResponse> {
    let mut work = pin!(work);
    let mut ticks = interval(WORKING_INTERVAL);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = ticks.tick() => frames.answer(id, &PeerResponse::Pong).await?,
        }
    }
}
