//! Sends a snapshot to a peer, chunk by chunk.

use std::time::Duration;

use bytes::Bytes;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use tokio::time::timeout;

use super::{PeerClient, RpcError, network_error};
use crate::peer::message::{PeerRequest, PeerResponse};
use crate::store::snapshot::SnapshotData;
use crate::types::TypeConfig;

/// How long a peer that receives a snapshot may be silent. While it works, it says so regularly. The time is short,
/// because a connection that a partition has cut must be given up soon.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(2);

impl PeerClient {
    pub(super) async fn send_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let action = RPCTypes::InstallSnapshot;
        let header = snapshot.snapshot.header();
        let begin = PeerRequest::SnapshotBegin { vote, meta: snapshot.meta, header };
        self.send_part(&begin).await?;
        for number in 0..header.chunks {
            let chunk = snapshot.snapshot.chunk(number).map_err(|error| network_error(&error))?;
            self.send_part(&PeerRequest::SnapshotChunk(Bytes::from(chunk))).await?;
        }
        // The peer verifies and stores the whole snapshot, and answers `Pong` until that is done.
        let mut response = self.call(action, &PeerRequest::SnapshotEnd, SNAPSHOT_SILENCE).await?;
        while matches!(response, PeerResponse::Pong) {
            let answered = timeout(SNAPSHOT_SILENCE, self.connection.response()).await;
            response = self.check(action, answered, SNAPSHOT_SILENCE)?;
        }
        match response {
            PeerResponse::Snapshot(response) => Ok(response),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn send_part(&mut self, part: &PeerRequest) -> Result<(), RpcError> {
        match self.call(RPCTypes::InstallSnapshot, part, SNAPSHOT_SILENCE).await? {
            PeerResponse::Received => Ok(()),
            _ => Err(self.unexpected_response()),
        }
    }
}
