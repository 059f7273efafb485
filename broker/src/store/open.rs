//! What a start does: it takes queues and index as of the last checkpoint, replays the log from there, cuts off a batch
//! that was never synced, and starts the threads.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, mpsc as std_mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_remoting::message::StoredMessage;
use tokio::sync::mpsc;

use super::checkpoint::{self, CHECKPOINT_FILE};
use super::checkpointer::Checkpointer;
use super::derived::{Derived, QUEUES_DIRECTORY};
use super::disk::{Disk, FileDisk};
use super::flush::{FatalError, Flush, SyncProgress};
use super::index_files::INDEX_DIRECTORY;
use super::own::{self, Kind};
use super::read::Reader;
use super::recovery::{
    Refusal, first_offset, has_unmarked_start, replay, require_log, require_message_at,
};
use super::replica_file::ReplicaFile;
use super::retention::{AGES_FILE, Ages, Retention};
use super::segment::{self, Segment, create, cut_log};
use super::writer::{OpenBatch, Writer, WriterRole};
use super::{IoContext, LOG_DIRECTORY, OnMessage, Store, StoreError, io_error};
use crate::durable;

/// How a store behaves. The values of a broker, and their defaults, are in `config.rs`.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions {
    /// Size of a new segment file. RocketMQ: 1 GiB.
    pub segment_bytes: u64,
    /// How many bytes all appends may have that are not answered yet. Further ones are refused.
    pub max_pending_bytes: usize,
    /// A number that no other log has. It distinguishes this log's commit marks from bytes that only look like one.
    pub log_id: u64,
    /// When an append is acknowledged.
    pub flush: Flush,
    /// The time between two checkpoints. A start replays about as many messages as came in this time.
    pub checkpoint_every: Duration,
    /// When this many queue entries and keys are only in memory, the checkpointer writes them to files in the background.
    pub write_out_at: usize,
    /// When there are this many of them, appends wait for the checkpointer.
    pub unwritten_max: usize,
    /// The entries of a consume queue file. A data directory must always be opened with the same number. RocketMQ:
    /// 300,000.
    pub queue_file_entries: u32,
    /// The entries of an index file. This number must not change, either. The file that is being filled is in memory.
    /// It must exceed the keys of one message, about 16,000 at most, because a file is named after its first message.
    pub index_entries: u32,
    /// How long messages stay.
    pub retention: Retention,
    /// The wall clock, in ms since 1970. It is used only for the store timestamps of messages, which clients see.
    pub wall_ms: fn() -> i64,
}

/// What a start found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Messages that can be read.
    pub messages: u64,
    /// Offset at which the next record will be written.
    pub end_offset: u64,
    /// Offset from which the log was replayed.
    pub replayed_from: u64,
    /// Whether queues and index had to be rebuilt from the whole log.
    pub rebuilt: bool,
}

impl Store {
    /// Opens the store in a data directory, without a broker; see `Store::open_on`.
    pub fn open(directory: &Path, options: StoreOptions) -> Result<(Self, Recovery), StoreError> {
        Self::open_on(FileDisk::open(directory, None)?, options, Box::new(|_| ()))
    }

    /// Opens the store on a disk. It replays the log from the last checkpoint on, or the whole log if there is none,
    /// and cuts off a batch that was never synced. It refuses to start if the log is damaged.
    pub(crate) fn open_on(
        disk: impl Disk,
        options: StoreOptions,
        on_message: OnMessage,
    ) -> Result<(Self, Recovery), StoreError> {
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let derived = Arc::new(Derived::new(disk.clone(), options));
        let replica = ReplicaFile::read(&*disk)?;
        if let Some(end) = replica.as_ref().and_then(|file| file.cut_at) {
            cut_log(&derived.files, end).context("cut the log")?;
        }
        read_last_segment_anew(&*disk).context("sync the last segment")?;
        let rebuilt = load_or_clear(&derived)?;
        let Range { start: log_min, end: from } = derived.queues.read().log();
        if rebuilt
            && segment::list(&*disk)?.last().is_some_and(|(start, bytes)| log_min < start + bytes)
        {
            tracing::info!("no checkpoint that fits: rebuilding queues and index from the log");
        }
        // The start fails if the log lacks the checkpoint's newest message. Otherwise a member without it could be elected.
        let newest = derived.queues.read().all().map(|(.., queue)| queue.last_physical).max();
        if let Some(newest) = newest.filter(|at| (log_min..from).contains(at)) {
            require_message_at(&*disk, newest)?;
        }
        let mut on_batch =
            |batch: &[StoredMessage], end| take_in(&derived, batch, end, replica.is_some());
        let replayed = replay(&*disk, options.log_id, log_min, from, &mut on_batch)?;
        let end = replayed.end;
        derived.queues.write().log_end = end;
        // If a crash interrupts a cut, the file ends exactly where the log ends. It looks full, but has no blank.
        // A segment that cannot be read counts as full, so that one bad sector does not prevent the start.
        let is_unfinished = |segment: &Segment| {
            let whole =
                || replay(&*disk, options.log_id, log_min, segment.start, &mut |_, _| Ok(()));
            end < segment.end()
                || segment.bytes == 0
                || whole().is_ok_and(|all| all.is_unfinished && all.end == end)
        };
        let segment = match replayed.last {
            Some(segment) if is_unfinished(&segment) => segment
                .prepare(end, replayed.torn, options.segment_bytes)
                .context("cut the torn tail")?,
            last => match (create(&*disk, end, options.segment_bytes), last) {
                // Consumers and retention need no new segment. The writer tries again with each append.
                (Err(StoreError::Full(_)), Some(full)) => full,
                (created, _) => created?,
            },
        };
        if replayed.torn {
            let cut = replayed.cut_messages;
            tracing::warn!(offset = end, cut, "cut the commit log's torn tail");
        }
        let left = replica.as_ref().map(|file| file.up_to(end));
        if let Some(left) = left.as_ref().filter(|_| left != replica) {
            left.write(&*disk)?;
        }
        let messages = derived.queues.read().messages();
        let recovery = Recovery { messages, end_offset: end, replayed_from: from, rebuilt };
        let mut reached = from;
        if rebuilt && end > log_min {
            // With this checkpoint the next start need not repeat a long rebuild.
            reached = derived.checkpoint(None).unwrap_or_else(|error| {
                tracing::warn!(%error, "no checkpoint: the next start rebuilds again");
                u64::MAX
            });
        }
        let ages = Arc::new(Mutex::new(read_ages(&*disk)?));
        let failure = FatalError::default();
        let log = Arc::new(SyncProgress::new(segment.file.clone(), end, failure.clone()));
        let reader = Reader::new(derived.clone(), log.clone());

        let (checkpointer, tasks) = std_mpsc::channel();
        let (appends, inbox) = mpsc::unbounded_channel();
        let worker = Checkpointer { derived: derived.clone(), log: log.clone(), reached };
        let writer = Writer {
            disk,
            options,
            segment,
            end,
            log: log.clone(),
            derived,
            checkpointer: checkpointer.clone(),
            on_message,
            batch: OpenBatch::default(),
            reader: reader.clone(),
            replica: left,
            ages: ages.clone(),
            role: WriterRole::Standalone,
            segment_checked: std::time::Instant::now().into(),
        };
        let every = options.checkpoint_every;
        let writer_thread = spawn("commit-log", &failure, move || writer.run(inbox))?;
        let checkpointer_thread = spawn("queues", &failure, move || worker.run(&tasks, every))?;
        let flusher = match options.flush {
            Flush::Sync => None,
            Flush::Async { interval } => {
                let (end, ended) = std_mpsc::channel();
                let flush = move || log.sync_every(interval, &ended);
                Some((end, spawn("log-flush", &failure, flush)?))
            }
        };
        let store = Self {
            appends,
            pending_bytes: Arc::default(),
            options,
            reader,
            checkpointer,
            writer_thread,
            checkpointer_thread,
            flusher,
            used_percent: AtomicU32::default(),
            ages,
        };
        Ok((store, recovery))
    }
}

/// Loads queues and index from the checkpoint, or clears them. Returns true if they must be rebuilt from the whole log.
fn load_or_clear(derived: &Derived) -> Result<bool, StoreError> {
    let (disk, what) = (&*derived.files.disk, "read queues and index");
    if derived.load().context(what)? {
        return Ok(false);
    }
    let log_min = first_offset(disk)?;
    // A rebuild first removes the checkpoint, the queues and the index. If the log is damaged the start is refused, and
    // these must stay, so that an operator can put back what was moved away.
    let checkpointed = derived.queues.read().log();
    if checkpointed.end > 0 {
        let start = checkpointed.start.min(log_min);
        require_log(disk, derived.options.log_id, start..checkpointed.end)?;
    } else if !disk.directories(QUEUES_DIRECTORY).context(what)?.is_empty()
        || !disk.list(INDEX_DIRECTORY).context(what)?.is_empty()
    {
        require_log(disk, derived.options.log_id, log_min..log_min)?;
    }
    derived.clear(log_min).context(what)?;
    Ok(true)
}

/// Adds a batch of a replay, which ends at this log offset. `is_replica`: other masters may have written it.
pub(super) fn take_in(
    derived: &Derived,
    batch: &[StoredMessage],
    end: u64,
    is_replica: bool,
) -> Result<(), Refusal> {
    let mut queues = derived.queues.write();
    for message in batch {
        if is_replica && queues.is_out_of_order(message) {
            queues.begin_anew(message);
        }
        queues.add(message).map_err(Refusal::Wrong)?;
    }
    queues.log_end = end;
    let (unwritten, has_deleted) = (queues.unwritten, !queues.deleted.is_empty());
    drop(queues);
    let failed = |error| Refusal::Failed(io_error("write queues and index", error));
    if has_deleted {
        derived.checkpoint(None).map_err(failed)?;
    } else if unwritten >= derived.options.write_out_at.min(derived.options.unwritten_max) {
        derived.write_out().map_err(failed)?;
    }
    Ok(())
}

/// Syncs the last segment and drops it from the page cache, so that the replay reads the disk.
///
/// The process may have ended between a write and its sync. What is replayed now counts as stored, so it must be
/// durable. After a failed sync the page cache may still hold what the disk lacks. That was never acknowledged, and
/// must not be replayed.
fn read_last_segment_anew(disk: &dyn Disk) -> std::io::Result<()> {
    let Some((start, _)) = disk.list(LOG_DIRECTORY)?.pop() else { return Ok(()) };
    let file = disk.open(LOG_DIRECTORY, start)?;
    file.sync()?;
    file.forget_cache()
}

/// The times at which segments became full, as far as a former process has stored them.
fn read_ages(disk: &dyn Disk) -> Result<Ages, StoreError> {
    let bytes = disk.read(AGES_FILE).context("read the age of segments")?;
    let Some(bytes) = bytes else { return Ok(Ages::default()) };
    Ok(durable::read_line(&bytes).unwrap_or_else(|| {
        tracing::warn!("the file `ages` is damaged: the age of all segments counts from now on");
        Ages::default()
    }))
}

/// Starts a thread of the store. If it panics, the store fails.
fn spawn(
    name: &str,
    failure: &FatalError,
    work: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StoreError> {
    let (failure, why) = (failure.clone(), format!("its thread {name} has panicked"));
    let work = move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            failure.set("go on", &why);
        }
    };
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(work).context("start a thread")
}

/// Whether a directory has the topics of a stock broker, or a commit log that no Signpost broker has written.
pub(crate) fn is_foreign(directory: &Path) -> Result<bool, StoreError> {
    let disk = FileDisk::open(directory, None)?;
    Ok(directory.join("config/topics.json").exists()
        || ReplicaFile::read(&disk)?.is_none() && has_unmarked_start(&disk)?)
}

/// Reads the log of a data directory that nobody has open, without changing it: all messages that
/// a start would keep.
pub fn read_all(directory: &Path, log_id: u64) -> Result<Vec<StoredMessage>, StoreError> {
    read_all_on(&FileDisk::open(directory, None)?, log_id)
}

/// Like [`read_all`], on any `Disk`.
pub(super) fn read_all_on(disk: &dyn Disk, log_id: u64) -> Result<Vec<StoredMessage>, StoreError> {
    let checkpoint = disk.read(CHECKPOINT_FILE).context("read the checkpoint")?;
    let log_min = match checkpoint.and_then(|bytes| checkpoint::decode(&bytes, log_id)) {
        Some((queues, _)) => queues.log_min,
        None => first_offset(disk)?,
    };
    let mut all: Vec<StoredMessage> = Vec::new();
    let mut on_batch = |batch: &[StoredMessage], _: u64| {
        for message in batch {
            match own::kind(message) {
                Kind::Message => all.push(message.clone()),
                Kind::Deletion(topic) => all.retain(|message| message.topic != topic),
                Kind::Ends(_) | Kind::TableChange => {}
            }
        }
        Ok(())
    };
    replay(disk, log_id, log_min, log_min, &mut on_batch)?;
    Ok(all)
}
