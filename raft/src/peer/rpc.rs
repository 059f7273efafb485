//! Openraft's calls to a peer, with a connection for each purpose.
//!
//! Openraft must not confuse a slow peer with an absent one. So only a connection that was refused or broken is
//! `Unreachable`, after which openraft waits before it tries again. A deadline that passes is a `Timeout`.
//!
//! Openraft makes a client for each vote that it requests, and drops it when the time is up. The next client takes
//! over the connection, even if it is still being dialled.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use openraft::alias::SnapshotOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RPCTypes, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, RaftNetworkFactory};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

use super::commit_updates::{self, IsBatchWaiting};
use super::connection::{Connection, Target};
use super::dial::{DialError, Dialer};
use super::hello::Purpose;
use super::message::{PeerRequest, PeerResponse, command_bytes};
use crate::blocking::{LARGE_BYTES, poll_blocking_if};
use crate::large;
use crate::lock;
use crate::machine::{Index, NodeId};
use crate::store::snapshot::SnapshotData;
use crate::types::{Peer, TypeConfig, Vote};

/// A connection that has been unused for longer is not taken over.
const UNUSED_MAX: Duration = Duration::from_secs(2);

/// How long a peer that receives a snapshot may be silent. While it works, it says so regularly. The time is short,
/// because a connection that a partition has cut must be given up soon.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(2);

type RpcError = RPCError<TypeConfig>;

/// The log connections of dropped clients, each with the time since which it is unused.
type UnusedConnections = Mutex<BTreeMap<NodeId, (Peer, Connection, Instant)>>;

/// Makes openraft's clients.
pub(crate) struct PeerClients {
    dialer: Dialer,
    /// See [`Target::silence_max`]. It is also the shortest timeout of an append, because openraft's own timeout can be
    /// too short for a disk that is healthy but busy.
    silence_max: Duration,
    is_batch_waiting: IsBatchWaiting,
    unused: Arc<UnusedConnections>,
}

impl PeerClients {
    pub(crate) fn new(
        dialer: Dialer,
        silence_max: Duration,
        is_batch_waiting: IsBatchWaiting,
    ) -> PeerClients {
        PeerClients { dialer, silence_max, is_batch_waiting, unused: Arc::default() }
    }

    fn client(&self, id: NodeId, peer: &Peer, purpose: Purpose) -> PeerClient {
        let (dialer, peer) = (self.dialer.clone(), peer.clone());
        PeerClient {
            target: Target { dialer, id, peer, purpose, silence_max: self.silence_max },
            connection: Connection::default(),
            is_refused: false,
            acknowledged: None,
            has_lost_entries: false,
            is_batch_waiting: Arc::clone(&self.is_batch_waiting),
            unused: Arc::clone(&self.unused),
        }
    }

    fn take_unused(&self, id: NodeId, peer: &Peer) -> Option<Connection> {
        let (known, mut connection, since) = lock(&self.unused).remove(&id)?;
        let usable = known == *peer && since.elapsed() < UNUSED_MAX && connection.is_usable();
        usable.then_some(connection)
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerClients {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &Peer) -> PeerClient {
        let mut client = self.client(target, node, Purpose::Log);
        client.connection = self.take_unused(target, node).unwrap_or_default();
        client
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Peer) -> PeerClient {
        self.client(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Peer) -> PeerClient {
        self.client(target, node, Purpose::Snapshot)
    }
}

/// Makes openraft's calls to one peer for one purpose.
pub(crate) struct PeerClient {
    target: Target,
    connection: Connection,
    /// Whether a warning was logged that the peer refuses this replica. The next success resets it.
    is_refused: bool,
    /// The last log entry that the peer has acknowledged to this client.
    acknowledged: Option<Index>,
    /// Whether a warning was logged that the peer lacks entries that it had acknowledged.
    has_lost_entries: bool,
    is_batch_waiting: IsBatchWaiting,
    unused: Arc<UnusedConnections>,
}

impl Drop for PeerClient {
    fn drop(&mut self) {
        if self.target.purpose == Purpose::Log && !self.connection.is_closed() {
            let connection = std::mem::take(&mut self.connection);
            let unused = (self.target.peer.clone(), connection, Instant::now());
            lock(&self.unused).insert(self.target.id, unused);
        }
    }
}

impl PeerClient {
    async fn call(
        &mut self,
        action: RPCTypes,
        request: &PeerRequest,
        within: Duration,
    ) -> Result<PeerResponse, RpcError> {
        let answered = timeout(within, self.connection.call(&self.target, request)).await;
        self.check(action, answered, within)
    }

    fn check(
        &mut self,
        action: RPCTypes,
        answered: Result<Result<PeerResponse, DialError>, Elapsed>,
        within: Duration,
    ) -> Result<PeerResponse, RpcError> {
        match answered {
            Ok(Ok(PeerResponse::Failed(why))) => Err(network_error(&io::Error::other(why))),
            Ok(Ok(response)) => {
                self.is_refused = false;
                Ok(response)
            }
            Ok(Err(error)) => {
                self.connection.close();
                Err(self.classify(error))
            }
            Err(_) => Err(RPCError::Timeout(self.timed_out(action, within))),
        }
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        let Target { dialer, id, .. } = &self.target;
        Timeout { action, id: dialer.identity.node_id, target: *id, timeout }
    }

    fn classify(&mut self, error: DialError) -> RpcError {
        match error {
            DialError::Io(io) if io.kind() == io::ErrorKind::InvalidData => network_error(&io),
            DialError::Io(io) => RPCError::Unreachable(Unreachable::new(&io)),
            DialError::Refused { .. } => {
                if !self.is_refused {
                    self.is_refused = true;
                    tracing::warn!(peer = self.target.id, %error, "a peer refuses this replica");
                }
                RPCError::Unreachable(Unreachable::new(&AnyError::error(error)))
            }
        }
    }

    fn unexpected_response(&mut self) -> RpcError {
        self.connection.close();
        network_error(&io::Error::new(io::ErrorKind::InvalidData, "a peer answered something else"))
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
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

    /// Notes what the peer has acknowledged, and warns when it lacks some of that. The lost entries are sent again
    /// (`allow_log_reversion`). But the peer may have lost its vote too, and entries that no other disk holds.
    fn note_acknowledged(
        &mut self,
        previous: Option<Index>,
        last: Option<Index>,
        response: &AppendEntriesResponse<TypeConfig>,
    ) {
        // In a heartbeat, `previous` is always an entry that the peer has acknowledged.
        let was_acknowledged = previous.is_some()
            && (self.target.purpose == Purpose::Heartbeat || previous <= self.acknowledged);
        match response {
            AppendEntriesResponse::Success => {
                self.has_lost_entries &= last < self.acknowledged;
                self.acknowledged = self.acknowledged.max(last);
            }
            AppendEntriesResponse::Conflict if was_acknowledged && !self.has_lost_entries => {
                self.has_lost_entries = true;
                tracing::warn!(
                    peer = self.target.id,
                    acknowledged = self.acknowledged,
                    "a replica has lost log entries that it had acknowledged, as when its disk was restored from a \
                     copy: they are sent again. It may also have lost its votes, which can cost acknowledged \
                     writes. Never start a replica on a copy of its disk: replace it under a new number"
                );
            }
            _ => {}
        }
    }
}

fn network_error(error: &io::Error) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let bytes = command_bytes(&rpc);
        // An append that times out too early is sent again in full, which adds load to a machine that is already busy.
        let within = match self.target.purpose {
            Purpose::Heartbeat => option.hard_ttl(),
            _ => option.hard_ttl().max(self.target.silence_max) + large::time_for(bytes),
        };
        let previous = rpc.prev_log_id.as_ref().map(|id| id.index);
        let last = rpc.entries.last().map(|entry| entry.log_id.index).or(previous);
        let request = PeerRequest::Append(rpc);
        let call = self.call(RPCTypes::AppendEntries, &request, within);
        match poll_blocking_if(bytes >= LARGE_BYTES, call).await? {
            PeerResponse::Append(response) => {
                self.note_acknowledged(previous, last, &response);
                Ok(response)
            }
            _ => Err(self.unexpected_response()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let appends = commit_updates::merged(appends, Arc::clone(&self.is_batch_waiting));
        stream_append_sequential(self, appends, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.call(RPCTypes::Vote, &PeerRequest::Vote(rpc), option.hard_ttl()).await? {
            PeerResponse::Vote(response) => Ok(response),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.call(RPCTypes::Vote, &PeerRequest::PreVote(rpc), option.hard_ttl()).await? {
            PeerResponse::Vote(response) => Ok(response),
            _ => Err(self.unexpected_response()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let within = option.hard_ttl();
        let sent = tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = timeout(within, self.send_snapshot(vote, snapshot)) => match sent {
                Ok(sent) => return Ok(sent?),
                Err(_) => {
                    Err(StreamingError::Timeout(self.timed_out(RPCTypes::InstallSnapshot, within)))
                }
            },
        };
        self.connection.close();
        sent
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = PeerRequest::Transfer(req);
        match self.call(RPCTypes::TransferLeader, &request, option.hard_ttl()).await? {
            PeerResponse::Transfer(response) => Ok(response),
            _ => Err(self.unexpected_response()),
        }
    }
}
