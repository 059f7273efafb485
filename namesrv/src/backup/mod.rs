//! A backup: the tables at one log index, and where they come from.
//!
//! The first frame of its file (`frames`) is the [`Header`] as JSON. The others are the sections of a snapshot, so a
//! backup holds every kind of row that the tables have.

#![expect(
    missing_docs,
    reason = "an item has a comment only where its name or its message does not say enough"
)]

mod frames;

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use signpost_raft::disk::Disk;
use signpost_raft::machine::{Index, NodeId};
use signpost_raft::recovery::{self, StoppedReplica};
use uuid::Uuid;

use self::frames::FrameReader;
use crate::access::SecretsKey;
use crate::machine::{RouteMachine, wall_clock_ms};
use crate::routes::RouteTables;
use crate::service::SUPPORTED_VERSION;

/// Indexes stay below 2^53, so that every JSON parser reads them exactly. Half of them are left for the restored log.
const INDEX_MAX: Index = 1 << 52;

/// How the tables of a backup were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// With a quorum: they hold every write that was acknowledged before.
    Linearizable,
    /// From a running replica, as far as it had applied the log.
    Local,
    /// From the directory of a stopped replica, with its whole log.
    Directory,
}

/// Where the tables of a backup come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    pub cluster: Uuid,
    pub cluster_name: String,
    /// The replica that the tables were read from.
    pub replica: NodeId,
    /// The last log index that was applied to the tables.
    pub index: Index,
    pub source: Source,
}

/// What a backup says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    #[serde(flatten)]
    pub origin: Origin,
    /// When the tables were read, in ms since 1970, by the clock of the machine that read them.
    pub saved_at_ms: u64,
    /// The version of the cluster. A release must support it to read the tables.
    pub cluster_version: u32,
}

/// The tables at one log index.
#[derive(Debug, Clone)]
pub struct Backup {
    pub header: Header,
    pub tables: RouteTables,
}

/// Why a file is refused. Each message follows the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is no backup of Signpost, or its first bytes are damaged")]
    NoBackup,
    #[error(
        "it has format {0}, which this release does not read: it is damaged, or of a later release"
    )]
    Format(u32),
    #[error("it is cut short or damaged: its end is missing")]
    Truncated,
    #[error("it is damaged: the part that begins at byte {from} does not fit its checksum")]
    Damaged { from: u64 },
    #[error("it is damaged: it ends at byte {from}, but more bytes follow")]
    TooLong { from: u64 },
    #[error(
        "its cluster had version {0}, and this release supports {SUPPORTED_VERSION}: use the release that saved it"
    )]
    ClusterVersion(u32),
    /// Its checksums fit, but its content makes no sense.
    #[error("its content cannot be read: {}", .0.escape_debug())]
    Content(String),
    #[error("{0}")]
    Io(io::Error),
}

/// A signing key whose secret cannot be decrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LockedKey {
    /// The credential that has it. `None` means that it is the key with which replicas call brokers.
    pub credential: Option<String>,
    pub access_key: String,
}

impl Backup {
    /// A backup of tables that have been read just now.
    pub fn new(origin: Origin, tables: RouteTables) -> Self {
        let saved_at_ms = wall_clock_ms();
        let header = Header { origin, saved_at_ms, cluster_version: tables.cluster_version() };
        Self { header, tables }
    }

    /// A backup of all that the disk of a stopped replica holds ([`recovery::read`]).
    ///
    /// # Errors
    /// The replica never had data, or its disk is damaged.
    pub async fn of_disk(disk: Arc<dyn Disk>) -> io::Result<(Self, StoppedReplica)> {
        let machine = RouteMachine::new(Box::new(|_, _| ()));
        let published = machine.published();
        let replica = recovery::read(disk, machine).await?;
        let view = published.load();
        let origin = Origin {
            cluster: replica.cluster,
            cluster_name: replica.cluster_name.clone(),
            replica: replica.node_id,
            index: view.applied,
            source: Source::Directory,
        };
        Ok((Self::new(origin, view.tables.clone()), replica))
    }

    /// Encodes the backup as a file, piece by piece. Each piece is made when it is asked for.
    pub fn encode(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let header = serde_json::to_vec(&self.header).expect("made of names and numbers");
        frames::encode(std::iter::once(header).chain(self.tables.sections()))
    }

    /// Reads a whole file. Checks every byte, and that the tables are consistent and match their digest.
    pub fn read(file: impl Read) -> Result<Self, BackupError> {
        let mut frames = FrameReader::open(file)?;
        let header = frames.next_frame()?.unwrap_or_default();
        let header: Header = serde_json::from_slice(&header)
            .map_err(|error| BackupError::Content(format!("the header: {error}")))?;
        if header.cluster_version > SUPPORTED_VERSION {
            return Err(BackupError::ClusterVersion(header.cluster_version));
        }
        let (mut tables, index) = (RouteTables::new(), header.origin.index);
        let sections = std::iter::from_fn(|| frames.next_frame().transpose());
        // A damaged frame also makes `restore` fail, so the frame's error is reported first.
        let restored = sections.process_results(|good| tables.restore(index, &mut good.fuse()))?;
        restored.map_err(BackupError::Content)?;
        if tables.cluster_version() != header.cluster_version || index > INDEX_MAX {
            return Err(BackupError::Content("the header does not fit the tables".to_owned()));
        }
        Ok(Self { header, tables })
    }

    /// The signing keys that a replica with this secrets key cannot decrypt. Without a key file, all keys are returned.
    pub fn locked_keys(&self, secrets_key_file: Option<&Path>) -> Result<Vec<LockedKey>, String> {
        let key = secrets_key_file.map(SecretsKey::load).transpose()?;
        let access = self.tables.access();
        let of_callers =
            access.signing_keys().map(|(name, id, secret)| (Some(&**name), id, secret));
        let of_replicas = access.brokers_key().map(|key| (None, &*key.access_key, &key.secret));
        let locked = of_callers.chain(of_replicas).filter(|(credential, access_key, secret)| {
            let owner = credential.unwrap_or_default();
            key.as_ref().and_then(|key| key.open(owner, access_key, secret)).is_none()
        });
        let named = locked.map(|(credential, access_key, _)| LockedKey {
            credential: credential.map(str::to_owned),
            access_key: access_key.to_owned(),
        });
        Ok(named.collect())
    }
}

#[cfg(test)]
mod tests;
