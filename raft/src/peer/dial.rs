//! Dialling a peer: a connection, then a handshake.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use uuid::Uuid;

use super::addresses::MemberAddresses;
use super::frame::Frames;
use super::hello::{Hello, HelloReply, Purpose, Refusal, ReplicaInfo};
use super::identity::LocalIdentity;
use super::version::{Announcement, PROTOCOL_VERSION, PROTOCOL_VERSION_MAX, ProcessId};
use crate::machine::NodeId;
use crate::network::Network;
use crate::types::Peer;

/// Why dialling failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("refused by {address}: {refusal}")]
    Refused { address: String, refusal: Refusal },
}

impl DialError {
    /// The error, with its likely causes if a server has accepted the connection but not the handshake.
    pub(crate) fn with_advice(&self) -> String {
        use io::ErrorKind::{ConnectionReset, InvalidData, UnexpectedEof};
        match self {
            Self::Io(io) if matches!(io.kind(), ConnectionReset | InvalidData | UnexpectedEof) => {
                format!(
                    "{self}; is this the port of its --peer-addr, and do --peer-tls and the certificates of both fit?"
                )
            }
            _ => self.to_string(),
        }
    }
}

/// A connection whose handshake has succeeded.
struct Connected {
    frames: Frames,
    info: ReplicaInfo,
    process: Option<ProcessId>,
}

/// Dials peers and does the handshake.
#[derive(Clone)]
pub(crate) struct Dialer {
    network: Arc<dyn Network>,
    pub(crate) identity: Arc<LocalIdentity>,
    pub(crate) addresses: Arc<MemberAddresses>,
}

impl Dialer {
    pub(crate) fn new(network: Arc<dyn Network>, identity: LocalIdentity) -> Dialer {
        Dialer { network, identity: Arc::new(identity), addresses: Arc::default() }
    }

    /// Dials a member, which must be on the disk that the membership names. The address in `peer` is used only if
    /// `addresses` has none for this member.
    pub(crate) async fn dial(
        &self,
        to: NodeId,
        peer: &Peer,
        purpose: Purpose,
    ) -> Result<Frames, DialError> {
        let address = self.current_address(to, &peer.peer);
        Ok(self.connect(&address, Some(to), Some(peer.disk_id), purpose).await?.frames)
    }

    /// Asks which process of replica `to` listens at its address. `None`: a replica of an earlier release does not say.
    pub(crate) async fn process_at(
        &self,
        address: &str,
        to: NodeId,
    ) -> Result<Option<ProcessId>, DialError> {
        let address = self.current_address(to, address);
        Ok(self.connect(&address, Some(to), None, Purpose::Probe).await?.process)
    }

    /// How many round trips it takes at most until the first request can be sent. The handshake takes one.
    pub(super) fn round_trips(&self) -> u32 {
        self.network.round_trips() + 1
    }

    fn current_address(&self, id: NodeId, address: &str) -> String {
        self.addresses.get(id).unwrap_or_else(|| address.to_owned())
    }

    /// Asks which replica listens at an address. `within` is the time for two round trips.
    pub(crate) async fn probe(
        &self,
        address: &str,
        within: Duration,
    ) -> Result<ReplicaInfo, DialError> {
        Ok(self.probe_process(address, within).await?.0)
    }

    /// Like `probe`, but also returns the id of the replica's process. It is `None` for a replica of an earlier release.
    pub(crate) async fn probe_process(
        &self,
        address: &str,
        within: Duration,
    ) -> Result<(ReplicaInfo, Option<ProcessId>), DialError> {
        let within = within / 2 * self.round_trips();
        let connected = timeout(within, self.connect(address, None, None, Purpose::Probe)).await;
        let Connected { info, process, .. } = connected.map_err(io::Error::from)??;
        Ok((info, process))
    }

    /// Asks the replica that has answered a probe whether this one was removed. Only a leader says yes.
    pub(crate) async fn is_removed(&self, address: &str, info: &ReplicaInfo) -> bool {
        let answer = self.connect(address, Some(info.id), Some(info.disk_id), Purpose::Probe).await;
        matches!(answer, Err(DialError::Refused { refusal: Refusal::Removed { .. }, .. }))
    }

    async fn connect(
        &self,
        address: &str,
        to: Option<NodeId>,
        to_disk: Option<Uuid>,
        purpose: Purpose,
    ) -> Result<Connected, DialError> {
        let mut frames = Frames::new(self.network.dial(address).await?);
        let hello = Hello {
            version: PROTOCOL_VERSION,
            cluster_name: self.identity.cluster_name.clone(),
            cluster: self.identity.info().cluster,
            from: self.identity.node_id,
            from_disk: self.identity.disk_id,
            to,
            to_disk,
            purpose,
        };
        let announced = Announcement::of(self.identity.process);
        frames.send(announced.to_frame_number(), &hello).await?;
        match frames.receive::<HelloReply>().await? {
            Some((number, HelloReply::Accepted(info))) => {
                let Announcement { version_max, process } = Announcement::from_frame_number(number);
                // The other replica has accepted, so there is a common version.
                frames.trust(version_max.clamp(PROTOCOL_VERSION, PROTOCOL_VERSION_MAX));
                Ok(Connected { frames, info, process })
            }
            Some((_, HelloReply::Refused(refusal))) => {
                Err(DialError::Refused { address: address.to_owned(), refusal })
            }
            None => Err(DialError::Io(io::ErrorKind::ConnectionReset.into())),
        }
    }
}
