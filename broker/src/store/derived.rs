//! Everything that is built from the log: queues and index. Recent entries are in memory, older ones in files. Many
//! threads read. Only one writes files: the one that opens the store, and after that the checkpointer.
//!
//! The lock is held while a batch is applied. So whoever gets the lock sees only whole batches, and a checkpoint equals
//! what a replay of the log up to that batch would build.

use std::collections::BTreeSet;
use std::io;
use std::io::ErrorKind::{NotFound, UnexpectedEof};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::StoreOptions;
use super::checkpoint::{self, CHECKPOINT_FILE};
use super::disk::Disk;
use super::files::OpenFiles;
use super::flush::SyncProgress;
use super::index::{Key, Shape};
use super::index_files::{INDEX_DIRECTORY, Index};
use super::queues::{ENTRY_BYTES, Entry, Queue, Queues};
use crate::durable::if_found;

/// Where in the data directory the consume queues are. Each topic has a directory, and in it each queue has one.
pub(super) const QUEUES_DIRECTORY: &str = "consumequeue";

/// Queues and index.
pub(super) struct Derived {
    pub(super) queues: RwLock<Queues>,
    pub(super) index: Mutex<Index>,
    pub(super) files: OpenFiles,
    /// Size of a new file of a queue.
    pub(super) queue_file_bytes: u64,
    pub(super) options: StoreOptions,
}

/// What a pass of the checkpointer writes: all entries that were only in memory when it began.
struct Pass {
    /// The entries of each queue: topic, queue, offset of the first one, and the entries.
    tails: Vec<(String, i32, i64, Vec<Entry>)>,
    keys: Vec<Key>,
}

impl Pass {
    fn of(queues: &Queues) -> Self {
        let unwritten = queues.all().filter(|(.., queue)| !queue.tail.is_empty());
        let tails = unwritten
            .map(|(topic, id, queue)| (topic.clone(), id, queue.written, queue.tail.clone()));
        Self { tails: tails.collect(), keys: queues.keys.clone() }
    }
}

impl Derived {
    /// Empties queues and index, for a log that begins at this offset. Existing files are removed.
    pub(super) fn clear(&self, log_min: u64) -> io::Result<()> {
        // The old checkpoint must not be used if this rebuild is interrupted.
        if self.files.disk.read(CHECKPOINT_FILE)?.is_some_and(|bytes| !bytes.is_empty()) {
            self.files.disk.replace(CHECKPOINT_FILE, b"")?;
        }
        *self.queues.write() = Queues { log_min, log_end: log_min, ..Queues::default() };
        self.index.lock().clear();
        for topic in self.files.disk.directories(QUEUES_DIRECTORY)? {
            self.remove_topic(&topic)?;
        }
        self.files.remove_all(INDEX_DIRECTORY)
    }

    /// Loads queues and index as of the last checkpoint. The log must then be replayed from `log_end` on. Returns false if
    /// there is no checkpoint, or the files do not match it. Then [`Self::clear`] must follow.
    pub(super) fn load(&self) -> io::Result<bool> {
        let Some(bytes) = self.files.disk.read(CHECKPOINT_FILE)? else { return Ok(false) };
        let Some((queues, header)) = checkpoint::decode(&bytes, self.options.log_id) else {
            // An empty checkpoint means that a rebuild was interrupted.
            tracing::warn!("the checkpoint is not whole, or of another log");
            return Ok(false);
        };
        let known: BTreeSet<_> = queues.topics.keys().map(|topic| directory_name(topic)).collect();
        *self.queues.write() = queues;
        for topic in self.files.disk.directories(QUEUES_DIRECTORY)? {
            // The topic was deleted, or created after the checkpoint.
            if !known.contains(&topic) {
                self.remove_topic(&topic)?;
            }
        }
        if let Some(wrong) = self.first_wrong_queue()? {
            tracing::warn!(queue = wrong, "a consume queue is not what the checkpoint says");
            return Ok(false);
        }
        let is_loaded = self.index.lock().load(&self.files, header)?;
        if !is_loaded {
            tracing::warn!("the index is not what the checkpoint says");
        }
        Ok(is_loaded)
    }

    pub(super) fn new(disk: Arc<dyn Disk>, options: StoreOptions) -> Self {
        let slots = (options.index_entries / 2).max(1);
        let shape = Shape { slots, entries: options.index_entries.max(2) };
        Self {
            queues: RwLock::default(),
            index: Mutex::new(Index::new(shape)),
            files: OpenFiles::new(disk),
            queue_file_bytes: u64::from(options.queue_file_entries.max(1)) * ENTRY_BYTES,
            options,
        }
    }

    /// Writes the entries that are only in memory to files, to free the memory. It does not sync them.
    pub(super) fn write_out(&self) -> io::Result<()> {
        let pass = Pass::of(&self.queues.read());
        self.write_pass(&pass)
    }

    /// Writes the entries that are only in memory, syncs the files, and then writes the checkpoint. Returns the log offset
    /// that the checkpoint covers. It first syncs the `log`, which is `None` if that is synced already.
    pub(super) fn checkpoint(&self, log: Option<&SyncProgress>) -> io::Result<u64> {
        let queues = self.queues.read();
        let (pass, table) =
            (Pass::of(&queues), checkpoint::encode_queues(&queues, self.options.log_id));
        let (log_end, deleted) = (queues.log_end, queues.deleted.clone());
        drop(queues);
        log.map_or(Ok(()), SyncProgress::sync).map_err(io::Error::other)?;
        // The index then holds the keys of this pass and no later ones, because no other thread writes.
        self.write_pass(&pass)?;
        self.files.sync_dirty()?;
        let header = self.index.lock().header();
        self.files.disk.replace(CHECKPOINT_FILE, &checkpoint::with_checksum(table, header))?;
        for topic in &deleted {
            self.remove_topic(&directory_name(topic))?;
            self.queues.write().deleted.remove(topic);
        }
        Ok(log_end)
    }

    fn write_pass(&self, pass: &Pass) -> io::Result<()> {
        let (keys, outcome) = self.index.lock().add(&self.files, &pass.keys);
        {
            // Keys that are in the index must not be added again if the rest fails.
            let mut queues = self.queues.write();
            queues.keys.drain(..keys);
            queues.unwritten -= keys;
        }
        outcome?;
        let mut done = 0;
        let outcome = pass.tails.iter().try_for_each(|(topic, queue_id, from, entries)| {
            self.write_entries(&queue_directory(topic, *queue_id), *from, entries)?;
            done += 1;
            Ok(())
        });
        let mut queues = self.queues.write();
        for (topic, queue_id, from, entries) in &pass.tails[..done] {
            let queue = queues.queue_mut(topic, *queue_id);
            // The queue may have been deleted since.
            let Some(queue) = queue.filter(|queue| queue.written == *from) else { continue };
            queue.written += entries.len() as i64;
            // The memory is freed, too: there may be many queues, and each may once have needed much.
            queue.tail = queue.tail.split_off(entries.len());
            queues.unwritten -= entries.len();
        }
        outcome
    }

    /// Writes entries into the files of the queue that has this directory, from the offset `from` on.
    fn write_entries(&self, directory: &str, from: i64, entries: &[Entry]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES as usize);
        entries.iter().for_each(|entry| entry.put(&mut bytes));
        let (mut rest, mut position) = (&bytes[..], from.cast_unsigned() * ENTRY_BYTES);
        while !rest.is_empty() {
            let inside = position % self.queue_file_bytes;
            let start = position - inside;
            let file = match if_found(self.files.get(directory, start))? {
                Some(file) => file,
                None => self.files.create(directory, start, self.queue_file_bytes)?,
            };
            let room = usize::try_from(self.queue_file_bytes - inside).unwrap_or(usize::MAX);
            let (piece, behind) = rest.split_at(room.min(rest.len()));
            self.files.mark_dirty(directory, start);
            file.write_all_at(piece, inside)?;
            (rest, position) = (behind, position + piece.len() as u64);
        }
        Ok(())
    }

    /// Up to `max` entries of a queue from an offset on. Empty only if the queue has no entry at this offset.
    pub(super) fn entries(
        &self,
        topic: &str,
        queue_id: i32,
        from: i64,
        max: usize,
    ) -> io::Result<Vec<Entry>> {
        let written = {
            let queues = self.queues.read();
            let Some(queue) = queues.queue(topic, queue_id) else { return Ok(Vec::new()) };
            if from < queue.min || from >= queue.next() {
                return Ok(Vec::new());
            }
            if let Ok(at) = usize::try_from(from - queue.written) {
                let end = queue.tail.len().min(at.saturating_add(max));
                return Ok(queue.tail[at..end].to_vec());
            }
            usize::try_from(queue.written - from).unwrap_or(usize::MAX)
        };
        self.written_entries(&queue_directory(topic, queue_id), from, max.min(written))
    }

    /// Up to `max` entries that are in a file, from the one of this offset on, as far as that file goes.
    fn written_entries(&self, directory: &str, from: i64, max: usize) -> io::Result<Vec<Entry>> {
        let from = from.cast_unsigned();
        let inside = (from * ENTRY_BYTES) % self.queue_file_bytes;
        let to_end = (self.queue_file_bytes - inside) / ENTRY_BYTES;
        let count = max.min(usize::try_from(to_end).unwrap_or(usize::MAX));
        let file = self.files.get(directory, from * ENTRY_BYTES - inside)?;
        let mut entries = vec![[0; ENTRY_BYTES as usize]; count];
        file.read_exact_at(entries.as_flattened_mut(), inside)?;
        Ok(entries.iter().map(|entry| Entry::get(entry)).collect())
    }

    /// The entry of a queue at an offset.
    pub(super) fn entry(
        &self,
        topic: &str,
        queue_id: i32,
        offset: i64,
    ) -> io::Result<Option<Entry>> {
        Ok(self.entries(topic, queue_id, offset, 1)?.first().copied())
    }

    /// The first queue whose files do not match the checkpoint.
    fn first_wrong_queue(&self) -> io::Result<Option<String>> {
        let queues = self.queues.read();
        for (topic, queue_id, queue) in queues.all().filter(|(.., queue)| queue.min < queue.written)
        {
            let Queue { min, written, last_physical, .. } = *queue;
            let directory = queue_directory(topic, queue_id);
            let is_right = |offset: i64| match self.written_entries(&directory, offset, 1) {
                Err(error) if [NotFound, UnexpectedEof].contains(&error.kind()) => Ok(false),
                Err(error) => Err(error),
                Ok(entries) => Ok(entries.iter().all(|entry| {
                    let is_last = offset + 1 == written;
                    entry.bytes > 0
                        && queues.log().contains(&entry.physical_offset)
                        && (!is_last || entry.physical_offset == last_physical)
                })),
            };
            // The last entry of each file is read, so that a file that is missing or cut is noticed.
            let per_file = (self.queue_file_bytes / ENTRY_BYTES).cast_signed();
            let files = min / per_file..=(written - 1) / per_file;
            for offset in files.map(|file| written.min((file + 1) * per_file) - 1).chain([min]) {
                if !is_right(offset)? {
                    return Ok(Some(format!("{topic}/{queue_id}")));
                }
            }
        }
        Ok(None)
    }

    fn remove_topic(&self, name: &str) -> io::Result<()> {
        let topic = format!("{QUEUES_DIRECTORY}/{name}");
        for queue in self.files.disk.directories(&topic)? {
            self.files.remove_all(&format!("{topic}/{queue}"))?;
        }
        self.files.disk.remove_directory(&topic)
    }
}

pub(super) fn queue_directory(topic: &str, queue_id: i32) -> String {
    format!("{QUEUES_DIRECTORY}/{}/{queue_id}", directory_name(topic))
}

/// The name of a topic's directory. It is the topic's name, with all unusual characters escaped.
fn directory_name(topic: &str) -> String {
    let mut name = String::with_capacity(topic.len());
    for byte in topic.bytes() {
        match byte.is_ascii_alphanumeric() || b"%|-_".contains(&byte) {
            true => name.push(char::from(byte)),
            false => name.push_str(&format!("~{byte:02x}")),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_topic_leaves_the_directory() {
        assert_eq!(directory_name("%RETRY%my_group-1|x"), "%RETRY%my_group-1|x");
        assert_eq!(directory_name("../a"), "~2e~2e~2fa");
        assert_eq!(queue_directory("T", 3), "consumequeue/T/3");
    }
}
