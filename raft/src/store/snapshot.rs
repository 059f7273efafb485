//! Snapshots: a machine's sections as a stream, cut into chunks that are rows of the disk. In the stream each
//! section follows its length (4 bytes, little-endian).
//!
//! A snapshot is written under a new number and made durable. Only then is the *pointer* updated: the
//! one record that says which snapshot is the current one. Any other snapshot is removed when its
//! last reader drops it, or at the next opening.
//!
//! A snapshot is sent to a replica as its [`SnapshotHeader`] and its chunks in order: the sender reads
//! them by number ([`SnapshotData::chunk`]), the receiver puts them on its own disk one by one
//! ([`SnapshotWriter`]). Each side handles one chunk at a time.

use std::io;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use super::damaged;
use super::flusher::Flusher;
use super::record::{
    BODY_BYTES_MAX, DiskSnapshotMeta, Meta, checked_body, end_key, get_meta, head_key, number_at,
    part_key, put_meta, with_checksum,
};
use super::sweeper::Sweeper;
use crate::disk::{Disk, FailStopDisk, Table, invalid_data};
use crate::machine::{Index, SECTION_BYTES_MAX, Section, SectionIter};
use crate::types::{LogId, SnapshotMeta, TypeConfig};

pub(crate) const CHUNK_BYTES_MAX: usize = BODY_BYTES_MAX;

/// The largest snapshot that is taken from a peer.
const SNAPSHOT_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;

/// The pause after each chunk of a new snapshot while the disk is behind. Otherwise a large snapshot would fill the
/// write-ahead log, and log entries would wait for sled.
const CHUNK_PAUSE: Duration = Duration::from_millis(10);

pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The size and the digests by which a receiver verifies a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) chunks: u32,
    /// The bytes of all chunks together.
    pub(crate) bytes: u64,
    /// XXH3 of the bytes.
    pub(crate) stream_digest: u128,
    /// The machine's own digest of the tables.
    pub(crate) tables_digest: u128,
}

/// Counts and hashes the chunks that were written or read so far.
#[derive(Default)]
struct ChunkTotals {
    count: u32,
    bytes: u64,
    hasher: Xxh3Default,
}

impl ChunkTotals {
    fn add(&mut self, chunk: &[u8]) {
        self.count += 1;
        self.bytes += chunk.len() as u64;
        self.hasher.update(chunk);
    }
}

/// A snapshot's rows. They are removed when this is dropped, unless they belong to the current
/// snapshot.
struct Chunks {
    disk: Arc<FailStopDisk>,
    sweeper: Sweeper,
    number: u64,
    obsolete: AtomicBool,
    /// To how many replicas it is being sent.
    transfers: AtomicU64,
}

impl Chunks {
    /// The rows of a snapshot that is not the current one yet.
    fn new(disk: &Arc<FailStopDisk>, sweeper: &Sweeper, number: u64) -> Arc<Chunks> {
        let (disk, sweeper) = (Arc::clone(disk), sweeper.clone());
        let (obsolete, transfers) = (AtomicBool::new(true), AtomicU64::new(0));
        Arc::new(Chunks { disk, sweeper, number, obsolete, transfers })
    }

    fn set_obsolete(&self, obsolete: bool) {
        self.obsolete.store(obsolete, Ordering::Relaxed);
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Relaxed) {
            self.sweeper.remove(Table::Chunk, head_key(self.number)..=end_key(self.number));
        }
    }
}

/// A snapshot on a disk, read lazily. Its chunks stay for as long as there is a clone of this.
#[derive(Clone)]
pub(crate) struct SnapshotData {
    /// The snapshot's size and digests.
    pub(crate) header: SnapshotHeader,
    chunks: Arc<Chunks>,
}

impl SnapshotData {
    /// Notes that this snapshot is being sent, until the guard is dropped. See [`SnapshotStore::must_wait`].
    pub(crate) fn begin_transfer(&self) -> impl Sized {
        self.chunks.transfers.fetch_add(1, Ordering::Relaxed);
        DropGuard::new(&self.chunks, |chunks| _ = chunks.transfers.fetch_sub(1, Ordering::Relaxed))
    }

    /// The chunk with this number, `0..header.chunks`.
    ///
    /// # Errors
    /// `InvalidData` when it is damaged or missing.
    pub(crate) fn chunk(&self, number: u32) -> io::Result<Vec<u8>> {
        let key = part_key(self.chunks.number, number);
        let value = self.chunks.disk.get(Table::Chunk, &key)?;
        let value = value.ok_or_else(|| damaged(Table::Chunk, &key, "it is missing"))?;
        Ok(checked_body(Table::Chunk, &key, &value)?.to_vec())
    }

    /// Gives its sections to `consume`, and then checks that the whole stream is the one that was written. The sections
    /// end early when something is wrong, so nothing of them may be published before this has succeeded.
    ///
    /// # Errors
    /// `InvalidData` when the stream is damaged; otherwise the disk's error.
    pub(crate) fn read<T>(&self, consume: impl FnOnce(SectionIter<'_>) -> T) -> io::Result<T> {
        let (read, pending) = Default::default();
        let mut reader = Sections { data: self.clone(), read, pending };
        std::iter::from_fn(|| reader.next_section().transpose()).process_results(|sections| {
            let mut sections = sections.fuse();
            let consumed = consume(&mut sections);
            sections.for_each(drop);
            consumed
        })
    }
}

/// Writes the chunks of a new snapshot, in order. If it is dropped before it has finished, its chunks are removed.
pub(crate) struct SnapshotWriter {
    chunks: Arc<Chunks>,
    flusher: Flusher,
    written: ChunkTotals,
}

impl SnapshotWriter {
    /// Puts the next chunk.
    ///
    /// # Errors
    /// `InvalidData` when the chunk is empty or too large, or the snapshot is too large; otherwise the disk's error.
    pub(crate) fn put(&mut self, chunk: &[u8]) -> io::Result<()> {
        let bytes = self.written.bytes + chunk.len() as u64;
        if chunk.is_empty() || chunk.len() > CHUNK_BYTES_MAX || bytes > SNAPSHOT_BYTES_MAX {
            return Err(invalid_data(format!(
                "a snapshot's chunk has 1 to {CHUNK_BYTES_MAX} bytes and all together at most \
                     {SNAPSHOT_BYTES_MAX}; this one has {}, after {}",
                chunk.len(),
                self.written.bytes
            )));
        }
        let key = part_key(self.chunks.number, self.written.count);
        self.chunks.disk.put(Table::Chunk, &key, &with_checksum(Table::Chunk, &key, &[chunk]))?;
        self.written.add(chunk);
        Ok(())
    }

    /// Lets other tasks run between two chunks, and lets the disk catch up.
    pub(crate) async fn pause(&self) {
        match self.chunks.disk.is_behind() {
            true => tokio::time::sleep(CHUNK_PAUSE).await,
            false => tokio::task::yield_now().await,
        }
    }

    /// Ends a snapshot that was built here; durable when it returns.
    async fn finish(self, tables_digest: u128) -> io::Result<SnapshotData> {
        let ChunkTotals { count: chunks, bytes, hasher } = self.written;
        let stream_digest = hasher.digest128();
        let header = SnapshotHeader { chunks, bytes, stream_digest, tables_digest };
        self.flusher.sync().await?;
        Ok(SnapshotData { header, chunks: self.chunks })
    }

    /// Ends a snapshot that was received; durable when it returns.
    ///
    /// # Errors
    /// `InvalidData` when what has arrived is not what `header` announced.
    pub(crate) async fn finish_received(self, header: SnapshotHeader) -> io::Result<SnapshotData> {
        let received = self.finish(header.tables_digest).await?;
        if received.header != header {
            return Err(invalid_data(format!(
                "received {:?} instead of the announced {header:?}",
                received.header
            )));
        }
        Ok(received)
    }
}

/// The record that says which snapshot is the current one.
#[derive(Serialize, Deserialize)]
struct CurrentSnapshot {
    number: u64,
    meta: DiskSnapshotMeta,
    header: SnapshotHeader,
}

/// The snapshots on a disk: one that is current, and those that are being written or still read.
pub(crate) struct SnapshotStore {
    disk: Arc<FailStopDisk>,
    flusher: Flusher,
    sweeper: Sweeper,
    next_number: AtomicU64,
    current: Mutex<Option<Snapshot>>,
    /// Held while another snapshot is made the current one.
    adopting: tokio::sync::Mutex<()>,
    /// The highest log index for which an operator, or the limit of the log's bytes, has demanded a snapshot.
    demanded: AtomicU64,
}

impl SnapshotStore {
    /// Opens the snapshots of a disk, and asks the sweeper to remove all but the current one.
    pub(super) fn open(
        disk: &Arc<FailStopDisk>,
        flusher: &Flusher,
        sweeper: &Sweeper,
    ) -> io::Result<Arc<SnapshotStore>> {
        let last =
            disk.last_until(Table::Chunk, &end_key(u64::MAX))?.and_then(|(key, _)| number_at(&key));
        let pointer: Option<CurrentSnapshot> = get_meta(&**disk, Meta::Snapshot)?;
        let number = pointer.as_ref().map(|pointer| pointer.number);
        if let Some(last) = last {
            let before = number.unwrap_or(0);
            sweeper.remove(Table::Chunk, head_key(0)..=head_key(before));
            let after = number.map_or(0, |number| number + 1);
            sweeper.remove(Table::Chunk, head_key(after)..=end_key(last));
        }
        let mut current = None;
        if let Some(CurrentSnapshot { number, meta, header }) = pointer {
            let wrong = |what: String| damaged(Table::Meta, Meta::Snapshot.key(), what);
            let meta = meta.into_meta().map_err(wrong)?;
            let chunks = Chunks::new(disk, sweeper, number);
            chunks.set_obsolete(false);
            current = Some(Snapshot { meta, snapshot: SnapshotData { header, chunks } });
        }
        Ok(Arc::new(SnapshotStore {
            disk: Arc::clone(disk),
            flusher: flusher.clone(),
            sweeper: sweeper.clone(),
            next_number: AtomicU64::new(number.max(last).map_or(1, |number| number + 1)),
            current: Mutex::new(current),
            adopting: tokio::sync::Mutex::new(()),
            demanded: AtomicU64::new(0),
        }))
    }

    /// Lets a snapshot that covers this index be built, even during a transfer.
    pub(crate) fn demand(&self, index: Index) {
        self.demanded.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether the next snapshot must wait, because the current one is being sent. It would purge the entries that the
    /// receiver needs next. So on a slow link the receiver would get one snapshot after the other.
    pub(super) fn must_wait(&self) -> bool {
        self.current().is_some_and(|Snapshot { meta, snapshot }| {
            let demanded = self.demanded.load(Ordering::Relaxed);
            snapshot.chunks.transfers.load(Ordering::Relaxed) > 0
                && meta.last_log_id.is_some_and(|last| last.index >= demanded)
        })
    }

    pub(crate) fn begin(&self) -> SnapshotWriter {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let chunks = Chunks::new(&self.disk, &self.sweeper, number);
        SnapshotWriter { chunks, flusher: self.flusher.clone(), written: ChunkTotals::default() }
    }

    pub(crate) fn current(&self) -> Option<Snapshot> {
        self.current.lock().clone()
    }

    /// The last entry that the current snapshot covers.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.current.lock().as_ref()?.meta.last_log_id
    }

    /// Writes a machine's sections as a new snapshot, and lets other tasks run after each chunk.
    pub(crate) async fn build(
        &self,
        sections: impl Iterator<Item = Section> + Send,
        tables_digest: u128,
    ) -> io::Result<SnapshotData> {
        let (mut writer, mut pending) = (self.begin(), Vec::new());
        for section in sections {
            add_section(&mut pending, &section)?;
            let (chunks, rest) = pending.as_chunks::<CHUNK_BYTES_MAX>();
            for chunk in chunks {
                writer.put(chunk)?;
                writer.pause().await;
            }
            pending.drain(..pending.len() - rest.len());
        }
        if !pending.is_empty() {
            writer.put(&pending)?;
        }
        writer.finish(tables_digest).await
    }

    /// Makes a finished snapshot the current one, durably, and marks the previous one as obsolete. A snapshot
    /// on another disk, as openraft's test suite passes it, is copied first. Does nothing if the current one is newer.
    pub(crate) async fn adopt(&self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let Self { disk, flusher, current, adopting, .. } = self;
        let _one_at_a_time = adopting.lock().await;
        if let Some(current) = &*current.lock()
            && (Arc::ptr_eq(&current.snapshot.chunks, &data.chunks)
                || current.meta.last_log_id > meta.last_log_id)
        {
            return Ok(());
        }
        let data =
            if Arc::ptr_eq(&data.chunks.disk, disk) { data } else { self.copy(data).await? };
        let pointer =
            CurrentSnapshot { number: data.chunks.number, meta: meta.into(), header: data.header };
        // From here on the pointer may be on the disk, even if the replica stops and cancels this call. So the chunks
        // must stay. If the pointer is lost, the next opening removes them.
        data.chunks.set_obsolete(false);
        put_meta(&**disk, Meta::Snapshot, &pointer)?;
        flusher.sync().await?;
        let adopted = Snapshot { meta: meta.clone(), snapshot: data };
        if let Some(former) = current.lock().replace(adopted) {
            former.snapshot.chunks.set_obsolete(true);
        }
        Ok(())
    }

    async fn copy(&self, data: SnapshotData) -> io::Result<SnapshotData> {
        let mut writer = self.begin();
        for number in 0..data.header.chunks {
            writer.put(&data.chunk(number)?)?;
            writer.pause().await;
        }
        writer.finish_received(data.header).await
    }
}

fn add_section(stream: &mut Vec<u8>, section: &[u8]) -> io::Result<()> {
    let length = u32::try_from(section.len()).unwrap_or(u32::MAX);
    if section.len() > SECTION_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the machine froze a section of {length} bytes; {SECTION_BYTES_MAX} are allowed"
        )));
    }
    stream.extend(length.to_le_bytes());
    stream.extend_from_slice(section);
    Ok(())
}

/// The sections of a snapshot, one at a time.
struct Sections {
    data: SnapshotData,
    read: ChunkTotals,
    pending: BytesMut,
}

impl Sections {
    /// Checks, at the end of the stream, that it is the one that was written.
    fn verify(&self) -> io::Result<()> {
        let header = self.data.header;
        let (bytes, digest) = (self.read.bytes, self.read.hasher.digest128());
        if bytes != header.bytes || digest != header.stream_digest {
            return Err(wrong(format!(
                "its {bytes} bytes have the digest {digest:032x}, it was written with {} and {:032x}",
                header.bytes, header.stream_digest
            )));
        }
        Ok(())
    }

    fn next_section(&mut self) -> io::Result<Option<Section>> {
        if self.pending.is_empty() && self.read.count == self.data.header.chunks {
            self.verify()?;
            return Ok(None);
        }
        self.fill(size_of::<u32>())?;
        let length = self.pending.get_u32_le() as usize;
        if length > SECTION_BYTES_MAX {
            return Err(wrong(format!("a section claims {length} bytes")));
        }
        self.fill(length)?;
        Ok(Some(self.pending.split_to(length).to_vec()))
    }

    /// Reads chunks until this many bytes are pending.
    fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.pending.len() < bytes {
            if self.read.count == self.data.header.chunks {
                return Err(wrong("it ends within a section".to_owned()));
            }
            let chunk = self.data.chunk(self.read.count)?;
            self.read.add(&chunk);
            self.pending.extend_from_slice(&chunk);
        }
        Ok(())
    }
}

fn wrong(what: String) -> io::Error {
    invalid_data(format!("the snapshot is damaged: {what}"))
}
