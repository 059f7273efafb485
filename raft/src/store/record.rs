//! The format of what is stored: frames, keys and bodies. The bodies have types of their own, because a change of
//! openraft's types must not change what is on disk.
//!
//! The frame around every record has a version, and a checksum that also covers where the record
//! lies, so that a row under a wrong key is noticed too.
//!
//! ```text
//! version: 1 byte | crc32: 4 bytes, little-endian | body
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf as _, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::damaged;
use crate::codec;
use crate::disk::{Disk, Table, VALUE_BYTES_MAX, invalid_data};
use crate::machine::{Index, NodeId, Term};
use crate::types::{
    Entry, EntryPayload, LeaderId, LogId, Membership, Payload, Peer, SnapshotMeta,
    StoredMembership, Vote, log_id,
};

const VERSION: u8 = 3;
const HEADER_BYTES: usize = 5;

pub(super) const BODY_BYTES_MAX: usize = VALUE_BYTES_MAX - HEADER_BYTES;

/// The single records of [`Table::Meta`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meta {
    Vote,
    Purged,
    Snapshot,
    Identity,
}

impl Meta {
    pub(super) fn key(self) -> &'static [u8] {
        match self {
            Meta::Vote => b"vote",
            Meta::Purged => b"purged",
            Meta::Snapshot => b"snapshot",
            Meta::Identity => b"identity",
        }
    }
}

fn checksum(table: Table, key: &[u8], version: u8, body: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[version, table as u8]);
    hasher.update(key);
    for part in body {
        hasher.update(part);
    }
    hasher.finalize()
}

/// Frames a body, given in parts.
///
/// # Panics
/// When it is larger than [`BODY_BYTES_MAX`]. Callers must split larger data first.
pub(super) fn with_checksum(table: Table, key: &[u8], body: &[&[u8]]) -> Vec<u8> {
    let body_bytes: usize = body.iter().map(|part| part.len()).sum();
    assert!(body_bytes <= BODY_BYTES_MAX, "a record of {body_bytes} bytes was not cut");
    let mut value = Vec::with_capacity(HEADER_BYTES + body_bytes);
    value.push(VERSION);
    value.extend(checksum(table, key, VERSION, body).to_le_bytes());
    for part in body {
        value.extend_from_slice(part);
    }
    value
}

/// The body of a framed record.
///
/// # Errors
/// `InvalidData` when it is damaged or of another version.
pub(super) fn checked_body<'a>(table: Table, key: &[u8], value: &'a [u8]) -> io::Result<&'a [u8]> {
    let Some((mut header, body)) = value.split_at_checked(HEADER_BYTES) else {
        return Err(damaged(table, key, format!("only {} bytes are left of it", value.len())));
    };
    let (version, written) = (header.get_u8(), header.get_u32_le());
    let computed = checksum(table, key, version, &[body]);
    if written != computed {
        let what = format!("its checksum is {written:08x}, its bytes have {computed:08x}");
        return Err(damaged(table, key, what));
    }
    if version != VERSION {
        let age = if version > VERSION { "newer" } else { "older" };
        return Err(invalid_data(format!(
            "the {} on this disk is of version {version}, this program knows {VERSION}: start \
                 the {age} program that wrote it",
            readable(table, key)
        )));
    }
    Ok(body)
}

/// Puts a single record.
pub(super) fn put_meta<T: Serialize>(disk: &dyn Disk, meta: Meta, record: &T) -> io::Result<()> {
    let body = codec::encode(record).map_err(io::Error::other)?;
    if body.len() > BODY_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the {meta:?} record would have {} bytes, {BODY_BYTES_MAX} are allowed",
            body.len()
        )));
    }
    disk.put(Table::Meta, meta.key(), &with_checksum(Table::Meta, meta.key(), &[&body]))
}

/// Gets a single record, if it is there.
pub(super) fn get_meta<T: DeserializeOwned>(disk: &dyn Disk, meta: Meta) -> io::Result<Option<T>> {
    let Some(value) = disk.get(Table::Meta, meta.key())? else { return Ok(None) };
    let body = checked_body(Table::Meta, meta.key(), &value)?;
    let record = codec::decode(body).map_err(|error| damaged(Table::Meta, meta.key(), error))?;
    Ok(Some(record))
}

/// A key before all parts of the entry, or all chunks of the snapshot, with this number. An entry's head has this key.
pub(super) fn head_key(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// The key of a part or a chunk.
pub(super) fn part_key(number: u64, part: u32) -> Vec<u8> {
    [&number.to_be_bytes()[..], &part.to_be_bytes()].concat()
}

/// A key that sorts after all rows with this number.
pub(super) fn end_key(number: u64) -> Vec<u8> {
    part_key(number, u32::MAX)
}

/// The log index or snapshot number in the first eight bytes of a key. It is big-endian, so that keys sort by it.
pub(super) fn number_at(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(..8)?.try_into().ok()?))
}

/// The number of the part or chunk, in bytes 8 to 11 of a key.
fn part_at(key: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(key.get(8..12)?.try_into().ok()?))
}

/// What a record is called in messages.
pub(super) fn readable(table: Table, key: &[u8]) -> String {
    match (table, number_at(key), part_at(key)) {
        (Table::Meta, ..) => format!("record {:?}", String::from_utf8_lossy(key)),
        (Table::Log, Some(index), None) => format!("log entry {index}"),
        (Table::Log, Some(index), Some(part)) => format!("log entry {index} (part {part})"),
        (Table::Chunk, Some(number), Some(chunk)) => format!("chunk {chunk} of snapshot {number}"),
        (table, ..) => format!("row {key:02x?} of table {table:?}"),
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct DiskLogId {
    term: Term,
    index: Index,
}

impl From<&LogId> for DiskLogId {
    fn from(id: &LogId) -> DiskLogId {
        DiskLogId { term: id.leader_id.term, index: id.index }
    }
}

impl From<DiskLogId> for LogId {
    fn from(id: DiskLogId) -> LogId {
        log_id(id.term, id.index)
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct DiskVote {
    term: Term,
    voted_for: NodeId,
    committed: bool,
}

impl From<&Vote> for DiskVote {
    fn from(vote: &Vote) -> DiskVote {
        let LeaderId { term, voted_for } = vote.leader_id;
        DiskVote { term, voted_for, committed: vote.committed }
    }
}

impl From<DiskVote> for Vote {
    fn from(DiskVote { term, voted_for, committed }: DiskVote) -> Vote {
        Vote { leader_id: LeaderId { term, voted_for }, committed }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct DiskMembership {
    /// One set of voters, or two while the membership changes (Raft paper, section 6).
    voters: Vec<BTreeSet<NodeId>>,
    /// All members; those that are in no set of voters are learners.
    members: BTreeMap<NodeId, Peer>,
}

impl From<&Membership> for DiskMembership {
    fn from(membership: &Membership) -> DiskMembership {
        let members = membership.nodes().map(|(id, peer)| (*id, peer.clone()));
        DiskMembership { voters: membership.get_joint_config().clone(), members: members.collect() }
    }
}

impl DiskMembership {
    fn into_membership(self) -> Result<Membership, String> {
        if self.voters.is_empty() {
            // There is no membership before the bootstrap. Openraft's constructor refuses one without voters, although
            // its default has none.
            return Ok(Membership::default());
        }
        Membership::new(self.voters, self.members).map_err(|error| error.to_string())
    }
}

/// An entry's payload. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
enum DiskPayload {
    Blank,
    Command(Bytes),
    Membership(DiskMembership),
}

#[derive(Debug, Serialize, Deserialize)]
struct DiskEntry {
    id: DiskLogId,
    payload: DiskPayload,
}

/// Encodes an entry for the disk, and appends it to `bytes`.
pub(super) fn encode_entry(entry: &Entry, bytes: &mut Vec<u8>) -> io::Result<()> {
    let payload = match &entry.payload {
        EntryPayload::Blank => DiskPayload::Blank,
        EntryPayload::Normal(Payload(command)) => DiskPayload::Command(command.clone()),
        EntryPayload::Membership(membership) => DiskPayload::Membership(membership.into()),
    };
    let entry = DiskEntry { id: (&entry.log_id).into(), payload };
    codec::encode_into(&entry, bytes).map_err(io::Error::other)
}

pub(super) fn decode_entry(bytes: &[u8]) -> Result<Entry, String> {
    let entry: DiskEntry = codec::decode(bytes).map_err(|error| error.to_string())?;
    let payload = match entry.payload {
        DiskPayload::Blank => EntryPayload::Blank,
        DiskPayload::Command(command) => EntryPayload::Normal(Payload(command)),
        DiskPayload::Membership(membership) => {
            EntryPayload::Membership(membership.into_membership()?)
        }
    };
    Ok(Entry { log_id: entry.id.into(), payload })
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct DiskSnapshotMeta {
    last: Option<DiskLogId>,
    membership_at: Option<DiskLogId>,
    membership: DiskMembership,
}

impl From<&SnapshotMeta> for DiskSnapshotMeta {
    fn from(meta: &SnapshotMeta) -> DiskSnapshotMeta {
        DiskSnapshotMeta {
            last: meta.last_log_id.as_ref().map(Into::into),
            membership_at: meta.last_membership.log_id().as_ref().map(Into::into),
            membership: meta.last_membership.membership().into(),
        }
    }
}

impl DiskSnapshotMeta {
    pub(super) fn into_meta(self) -> Result<SnapshotMeta, String> {
        let membership = self.membership.into_membership()?;
        Ok(SnapshotMeta {
            last_log_id: self.last.map(Into::into),
            last_membership: StoredMembership::new(self.membership_at.map(Into::into), membership),
        })
    }
}
