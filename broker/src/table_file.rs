//! A table of named entries on disk, with a copy in memory for readers. A change is on disk before anybody
//! sees it, and costs the same however many entries there are.
//!
//! The main file holds the whole table. Each change is appended as one line to a second file, `….changes`.
//! Once that is as large as the main file, and when the broker stops, the whole table is written
//! again and the second file is emptied. A start reads the main file, then the changes. The last
//! line may be torn: then its change was never acknowledged.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err::File;
use parking_lot::{RwLock, RwLockReadGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use signpost_client::types::DataVersion;
use signpost_remoting::{body, response};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::refused::Refused;
use crate::required_tables::{give_up, missing};
use crate::{clock, durable};

/// Changes may always take this many bytes before the table is written whole again.
const CHANGES_BYTES: u64 = 64 * 1024;

/// The version of a table in RocketMQ's format (`DataVersion`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct TableVersion {
    /// Grows with each change.
    pub(crate) counter: i64,
    /// When the table changed last, in ms since 1970.
    pub(crate) timestamp: i64,
    /// The controller's epoch. Only registrations carry it.
    pub(crate) state_version: i64,
}

/// Grows with each change of a table.
pub(crate) trait Version: Copy + PartialOrd {
    fn advance(&mut self);
}

impl Version for i64 {
    fn advance(&mut self) {
        *self += 1;
    }
}

impl Version for TableVersion {
    fn advance(&mut self) {
        self.counter += 1;
        self.timestamp = clock::wall_ms();
    }
}

impl From<TableVersion> for DataVersion {
    fn from(version: TableVersion) -> Self {
        let TableVersion { counter, timestamp, state_version } = version;
        Self { counter, timestamp, state_version }
    }
}

impl From<TableVersion> for body::DataVersion {
    fn from(version: TableVersion) -> Self {
        let TableVersion { counter, timestamp: timestamp_ms, state_version } = version;
        Self { counter, state_version, timestamp_ms }
    }
}

/// A table of named entries.
pub(crate) trait Table:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
    type Version: Version;
    type Entry: Clone + PartialEq;

    /// The version, and the entries by name.
    fn parts(&mut self) -> (&mut Self::Version, &mut BTreeMap<String, Self::Entry>);

    /// A table of the same version that holds at most this one entry.
    fn only(&mut self, name: &str, entry: Option<Self::Entry>) -> Self {
        let mut only = Self::default();
        *only.parts().0 = *self.parts().0;
        only.parts().1.extend(entry.map(|entry| (name.to_owned(), entry)));
        only
    }

    /// Takes over one entry and the version of another state of this table, which holds [`only`](Self::only) that entry.
    fn take(&mut self, name: &str, mut other: Self) {
        let (version, entries) = self.parts();
        let (other_version, other_entries) = other.parts();
        *version = *other_version;
        entries.remove(name);
        // `append` may build the whole map anew.
        entries.extend(other_entries.pop_first());
    }
}

/// One line of the file of changes.
#[derive(Serialize, Deserialize)]
struct Change<T> {
    name: String,
    table: T,
}

pub(crate) struct TableFile<T> {
    /// What the file holds, for errors.
    what: &'static str,
    seen: Arc<RwLock<Arc<T>>>,
    /// Locked while a change is being written, so that changes are made one after the other.
    written: Arc<Mutex<Written<T>>>,
}

/// The table and its files.
struct Written<T> {
    /// The same as the copy that readers see, except during a change.
    table: T,
    path: PathBuf,
    /// The open file of changes. `None` means that the next change writes the whole table.
    changes: Option<File>,
    changes_bytes: u64,
    /// Size of the table's own file.
    whole_bytes: u64,
}

impl<T: Table> TableFile<T> {
    /// Reads the table; without a file it is empty. `prepare` may change it, and returns whether it did.
    pub(crate) fn open(
        path: PathBuf,
        what: &'static str,
        prepare: impl FnOnce(&mut T) -> bool,
    ) -> io::Result<Self> {
        // The table is always written before its changes. Going on without it would overwrite them.
        let changes = changes_of(&path);
        if !path.try_exists()? && changes.metadata().is_ok_and(|file| file.len() > 0) {
            return Err(missing(&path));
        }
        let mut table: T = read_or_create(&path, what)?;
        let changes_bytes = take_changes(&mut table, &changes)?;
        if prepare(&mut table) {
            write(&path, &table)?;
        }
        let seen = Arc::new(RwLock::new(Arc::new(table.clone())));
        let written = Written { table, path, changes: None, changes_bytes, whole_bytes: 0 };
        Ok(Self { what, seen, written: Arc::new(Mutex::new(written)) })
    }

    /// The table as it is now. As long as somebody keeps it, the next change has to copy the table.
    pub(crate) fn get(&self) -> Arc<T> {
        self.look().clone()
    }

    /// The table as it is now. The guard blocks changes, so it must be held only briefly.
    pub(crate) fn look(&self) -> RwLockReadGuard<'_, Arc<T>> {
        self.seen.read()
    }

    /// Calls `look` with the table while no change is under way.
    pub(crate) async fn between_changes<R>(&self, look: impl FnOnce(&T) -> R) -> R {
        look(&self.written.lock().await.table)
    }

    /// Sets an entry; `None` removes it.
    pub(crate) async fn set(&self, name: &str, entry: Option<T::Entry>) -> Result<(), Refused> {
        self.change(name, |_| Ok(entry), |_| ()).await.map(drop)
    }

    /// Sets an entry to what `decide` returns, and returns that; `None` removes the entry. `decide` sees the table after all
    /// earlier changes. If anything changes, `then` is called before the next change begins. Once it is decided, all this
    /// happens even if the caller stops waiting.
    pub(crate) async fn change(
        &self,
        name: &str,
        decide: impl FnOnce(&T) -> Result<Option<T::Entry>, Refused>,
        then: impl FnOnce(&T) + Send + 'static,
    ) -> Result<Option<T::Entry>, Refused> {
        let mut written = self.written.clone().lock_owned().await;
        let (entry, known) = (decide(&written.table)?, written.table.parts().1.get(name).cloned());
        if entry == known {
            return Ok(entry);
        }
        let before = written.table.only(name, known);
        let mut table = written.table.only(name, entry.clone());
        table.parts().0.advance();
        let (seen, change) = (self.seen.clone(), Change { name: name.to_owned(), table });
        let write = move || {
            written.table.take(&change.name, change.table.clone());
            written.write(&change).inspect_err(|_| written.table.take(&change.name, before))?;
            Arc::make_mut(&mut seen.write()).take(&change.name, change.table);
            then(&written.table);
            Ok(())
        };
        self.blocking(write).await.map(|()| entry)
    }

    /// Changes any number of entries, and writes the table whole if they are not what they were.
    pub(crate) async fn replace(&self, change: impl FnOnce(&mut T)) -> Result<(), Refused> {
        let mut written = self.written.clone().lock_owned().await;
        let mut next = written.table.clone();
        change(&mut next);
        if next.parts().1 == written.table.parts().1 {
            return Ok(());
        }
        next.parts().0.advance();
        let seen = self.seen.clone();
        let write = move || {
            let before = std::mem::replace(&mut written.table, next.clone());
            written.write_whole().inspect_err(|_| written.table = before)?;
            *seen.write() = Arc::new(next);
            Ok(())
        };
        self.blocking(write).await
    }

    async fn blocking(
        &self,
        write: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<(), Refused> {
        let made = tokio::task::spawn_blocking(write).await;
        let made = made.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())));
        let Err(error) = made else { return Ok(()) };
        tracing::error!(%error, table = self.what, "cannot write a table");
        let text = format!("the {} cannot be written: {error}", self.what);
        Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))
    }

    /// Writes the whole table if the file of changes is not empty, because an earlier release does not read
    /// that file. Blocks for file operations.
    pub(crate) fn finish(&self) {
        let mut written = self.written.blocking_lock();
        if written.changes_bytes > 0
            && let Err(error) = written.write_whole()
        {
            tracing::warn!(%error, path = %written.path.display(), "a table is not written whole");
        }
    }
}

impl<T: Table> Written<T> {
    /// Makes a change durable that `table` already contains.
    fn write(&mut self, change: &Change<T>) -> io::Result<()> {
        let may_grow = self.changes_bytes < self.whole_bytes.max(CHANGES_BYTES);
        let Some(mut file) = self.changes.take().filter(|_| may_grow) else {
            return self.write_whole();
        };
        let line = durable::checked_line(change)?;
        // After an error nobody knows what the file holds: the next change writes the table whole.
        if let Err(error) = file.write_all(&line).and_then(|()| file.sync_data()) {
            let _ = file.set_len(self.changes_bytes);
            return Err(error);
        }
        self.changes_bytes += line.len() as u64;
        self.changes = Some(file);
        Ok(())
    }

    fn write_whole(&mut self) -> io::Result<()> {
        // If a step below fails, the old file of changes may not fit the table, so it must not be appended to.
        self.changes = None;
        self.whole_bytes = write(&self.path, &self.table)?;
        // The changes so far are in the main file now. If their file cannot be emptied, a start sees by their
        // version that they are old.
        match begin_changes(&changes_of(&self.path)) {
            Ok(file) => (self.changes, self.changes_bytes) = (Some(file), 0),
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "no file for a table's changes");
            }
        }
        Ok(())
    }
}

/// Runs a change in a task of its own, which ends when the caller stops waiting. A connection does not poll its requests
/// while its client reads no answers. If such a request waited for a table itself, it would get the lock and keep it.
pub(crate) async fn change_in_task<R: Send + 'static>(
    change: impl Future<Output = Result<R, Refused>> + Send + 'static,
) -> Result<R, Refused> {
    let task = AbortOnDropHandle::new(tokio::spawn(change));
    task.await.map_err(|panic| Refused::system(panic.to_string()))?
}

fn changes_of(path: &Path) -> PathBuf {
    path.with_extension("changes")
}

fn begin_changes(path: &Path) -> io::Result<File> {
    let file = File::create(path)?;
    file.sync_all()?;
    durable::sync_directory(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
    Ok(file)
}

/// Brings a table up to date with the changes that were made since it was written. Returns their size in bytes.
fn take_changes<T: Table>(table: &mut T, path: &Path) -> io::Result<u64> {
    let bytes = durable::if_found(fs_err::read(path))?.unwrap_or_default();
    let mut torn = None;
    for (number, line) in (1..).zip(bytes.split_inclusive(|byte| *byte == b'\n')) {
        match (durable::read_line::<Change<T>>(line), torn) {
            (Some(_), Some(torn)) => {
                let what = format!(
                    "line {torn} of {} is damaged, and later changes follow it: restore the file from \
                     a copy, or move it away, which loses its changes",
                    path.display()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            (Some(Change { name, table: mut later }), None) => {
                if *later.parts().0 > *table.parts().0 {
                    table.take(&name, later);
                }
            }
            (None, _) => torn = torn.or(Some(number)),
        }
    }
    if torn.is_some() {
        tracing::warn!(path = %path.display(), "ignored a torn change, which nobody was told of");
    }
    Ok(bytes.len() as u64)
}

/// Reads a table; the empty one if there is no file.
pub(crate) fn read<T: Default + DeserializeOwned>(path: &Path, what: &str) -> io::Result<T> {
    let Some(text) = durable::if_found(fs_err::read(path))? else { return Ok(T::default()) };
    serde_json::from_slice(&text).map_err(|error| {
        let (shown, advice) = (path.display(), give_up(path));
        let what = format!("{shown} is not a {what} ({error}): repair or restore it. {advice}");
        io::Error::new(io::ErrorKind::InvalidData, what)
    })
}

/// Reads a table, or writes an empty one. So a later start can tell a lost table from one that was never used.
pub(crate) fn read_or_create<T>(path: &Path, what: &str) -> io::Result<T>
where
    T: Default + Serialize + DeserializeOwned,
{
    if !path.try_exists()? {
        write(path, &T::default())?;
    }
    read(path, what)
}

/// Replaces the file, and returns how many bytes it has.
pub(crate) fn write<T: Serialize>(path: &Path, table: &T) -> io::Result<u64> {
    let text = serde_json::to_vec_pretty(table)?;
    durable::write_file(path, &text)?;
    Ok(text.len() as u64)
}

#[cfg(test)]
pub(crate) mod tests;
