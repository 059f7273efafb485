//! The interface to a disk, with only what a replica needs.
//!
//! A disk behaves like one ordered journal. Writes become durable in the order in which they were made. So after a
//! crash a *prefix* of them survives, each single write whole or not at all. [`Disk::sync`] returns when everything
//! written before the call is durable. No stronger promise is needed: data that must change at once is reached through
//! one key (a snapshot's pointer), which is written after the data.
//!
//! A disk also keeps one small *mark*, apart from the tables. The mark says what the tables must hold, and survives when
//! they are damaged. Its writes have no order relative to those of the tables.

mod fail_stop;
mod mark;
pub mod simulated;
pub mod sled;

use std::io;
use std::ops::RangeInclusive;
use std::pin::Pin;

pub(crate) use self::fail_stop::FailStopDisk;

/// The fixed set of tables of a replica's disk. Their numbers are written to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Log entries, keyed by their index (8 bytes, big-endian).
    Log = 0,
    /// Single records: vote, purged, snapshot pointer, identity.
    Meta = 1,
    /// Snapshot chunks, keyed by snapshot number and chunk number (8 + 4 bytes, big-endian).
    Chunk = 2,
}

impl Table {
    /// All tables, by their numbers.
    const ALL: [Table; 3] = [Table::Log, Table::Meta, Table::Chunk];
}

/// The largest value that [`Disk::put`] takes, in bytes. With larger ones, sled would not synchronise all of its pages
/// (`disk/sled/database.rs`).
pub const VALUE_BYTES_MAX: usize = 16 * 1024;

pub(crate) const MARK_BYTES_MAX: usize = 256;

/// A boxed future of a disk's operation.
pub type DiskFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'static>>;

/// The first and the last key of some rows.
pub type KeyRange = RangeInclusive<Vec<u8>>;

/// A row: key and value.
pub type Row = (Vec<u8>, Vec<u8>);

/// An ordered key-value store on a disk. The module's documentation says what it promises. Each call
/// returns an error when the disk fails.
pub trait Disk: Send + Sync + 'static {
    /// Discards what was only needed for the opening. Call it once the content has been checked, so that a refused
    /// start leaves everything for a repair. Otherwise the first write does it, and takes longer.
    fn finish_recovery(&self) -> io::Result<()> {
        Ok(())
    }

    /// The last written value under `key`.
    fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Up to `limit` rows of `keys`, in order.
    fn range(&self, table: Table, keys: KeyRange, limit: usize) -> io::Result<Vec<Row>>;

    /// The last row of a table whose key is `key` or less.
    fn last_until(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>>;

    /// Puts a row of at most [`VALUE_BYTES_MAX`]. Readable at once, durable after the next
    /// [`Disk::sync`].
    ///
    /// # Errors
    /// When the disk fails or is full, and when the value is too large.
    fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()>;

    /// Removes a row, if it is there.
    fn remove(&self, table: Table, key: &[u8]) -> io::Result<()>;

    /// Makes everything written before this call durable. After an error nothing is known about
    /// what was written, and the replica must stop: a second attempt proves nothing.
    fn sync(&self) -> DiskFuture<()>;

    /// Whether the disk is busy with earlier writes, so that many more would delay the next sync. Writers that are in no
    /// hurry should slow down.
    fn is_behind(&self) -> bool {
        false
    }

    /// The mark, if there ever was one.
    fn mark(&self) -> Option<Vec<u8>>;

    /// Replaces the mark, at most `MARK_BYTES_MAX` bytes. It survives the end of this process. After a power cut the
    /// mark is the last synced one ([`Disk::sync_mark`]), or a later one.
    ///
    /// # Errors
    /// When the disk fails, and when the mark is too large.
    fn put_mark(&self, mark: &[u8]) -> io::Result<()>;

    /// Makes the most recently written mark durable.
    fn sync_mark(&self) -> DiskFuture<()>;

    /// Bytes in use on the disk, for metrics and bounds.
    fn size_bytes(&self) -> u64;
}

/// Reads up to `limit` rows of `keys`. Also returns the keys after them, if there may be more rows.
pub(crate) fn read_page(
    disk: &dyn Disk,
    table: Table,
    keys: KeyRange,
    limit: usize,
) -> io::Result<(Vec<Row>, Option<KeyRange>)> {
    let end = keys.end().clone();
    let rows = disk.range(table, keys, limit)?;
    let rest = rows.get(limit - 1).map(|(key, _)| [&key[..], &[0]].concat()..=end);
    Ok((rows, rest))
}

/// Whether the error may be transient, for example a full disk. An error that reports damaged data is permanent.
pub fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, Other};
    !matches!(error.kind(), InvalidData | InvalidInput | Other)
}

/// An error of the same kind and with the same text.
pub(crate) fn copy_of(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

/// What an operator must do about a replica whose data is damaged.
pub(crate) const ADVICE_IF_DAMAGED: &str = "Move the contents of its data directory elsewhere and keep them; then remove \
    the replica from the cluster and add a new one under a new node id, with an empty directory. Do not start it again \
    under its old id: it may have acknowledged writes and votes that it no longer knows. If no majority of the voters is \
    left, force a new cluster from another replica's data, or restore a backup (docs/BACKUP.md)";

pub(crate) fn invalid_data(what: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

fn check_mark(mark: &[u8]) -> io::Result<()> {
    check_size("mark", mark, MARK_BYTES_MAX)
}

fn check_value(value: &[u8]) -> io::Result<()> {
    check_size("row", value, VALUE_BYTES_MAX)
}

fn check_size(what: &str, bytes: &[u8], max: usize) -> io::Result<()> {
    if bytes.len() > max {
        let text = format!("a {what} of {} bytes, {max} are allowed", bytes.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(())
}
