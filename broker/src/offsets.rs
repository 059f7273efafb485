//! Each group's offset in each queue, persisted in RocketMQ's `consumerOffset.json`.
//!
//! The file is replaced whole. All callers that wait for it share one write; if nobody waits,
//! changes are written every [`FLUSH_EVERY`]. Source: RocketMQ `ConsumerOffsetManager`.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use signpost_remoting::body::json;
use signpost_remoting::response;
use smart_default::SmartDefault;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::refused::Refused;
use crate::store::read::Reader;
use crate::table_file::{self, TableVersion};

/// An offset that nobody waits for is written after at most this time. RocketMQ: 5 s.
const FLUSH_EVERY: Duration = Duration::from_secs(5);
/// The pause after a write, for each offset in the file: 100 ms for a full table. Without it, a few hundred consumers would
/// keep the broker writing a large file all the time.
const PAUSE_PER_OFFSET: Duration = Duration::from_nanos(500);
/// How long a member may pause after it was told of a reset. A 4.9 consumer pulls nothing for 10 s, and still reports its
/// former progress.
const RESET_PAUSE_MAX: Duration = Duration::from_secs(15);
/// The maximum number of offsets. At this limit an offset for a further queue is refused.
const OFFSETS_MAX: usize = 200_000;
const FREE_OFFSETS: &str = "`mqadmin deleteSubGroup -r true` removes an unused group's offsets";
/// Stands between topic and group in the file's keys; names cannot contain it.
const SEPARATOR: char = '@';

/// All offsets, as the file and the answer to a slave have them.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OffsetTable {
    /// `topic@group` → queue → offset.
    offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Offsets that an operator has set, and that the group's member at that queue does not know yet. Until it does,
    /// its reports are ignored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    resets: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Queues whose group was told of a reset and has not pulled since. Its reports are still ignored, also after a restart
    /// or a failover. Otherwise a member could report its former offset and then exit, which would undo the reset.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pauses: BTreeMap<String, BTreeMap<i32, Pause>>,
}

impl OffsetTable {
    fn has_resets(&self) -> bool {
        !self.resets.is_empty() || !self.pauses.is_empty()
    }
}

/// The end of a pause is not stored, so one that is read from the file or from a master begins anew.
#[derive(Debug, SmartDefault, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Pause {
    #[serde(skip)]
    #[default(Instant::now() + RESET_PAUSE_MAX)]
    end: Instant,
}

#[derive(Debug, Default)]
struct OffsetsState {
    table: OffsetTable,
    count: usize,
    /// How often offsets were forgotten or reset.
    generation: u64,
    dirty: bool,
    next_write: Arc<SetOnce<Result<(), String>>>,
}

impl OffsetsState {
    fn set(&mut self, key: String, queue_id: i32, offset: i64) -> Result<(), Refused> {
        let table = &mut self.table.offset_table;
        if let Some(known) = table.get_mut(&key).and_then(|queues| queues.get_mut(&queue_id)) {
            self.dirty |= std::mem::replace(known, offset) != offset;
        } else if self.count < OFFSETS_MAX {
            table.entry(key).or_default().insert(queue_id, offset);
            self.count += 1;
            self.dirty = true;
        } else {
            let text = format!(
                "the offset is not taken: there are {OFFSETS_MAX}, the limit; {FREE_OFFSETS}"
            );
            return Err(Refused::system(text));
        }
        Ok(())
    }
}

pub(crate) struct Offsets {
    path: PathBuf,
    state: Mutex<OffsetsState>,
    /// Whether there may be any resets or paused groups. Every pull asks, so this is read without the lock.
    has_resets: AtomicBool,
    awaited: Notify,
    /// Cancelled when [`Self::run`] has ended or was dropped.
    ended: CancellationToken,
}

fn key(topic: &str, group: &str) -> String {
    format!("{topic}{SEPARATOR}{group}")
}

/// Removes a queue's entry, and its key with the last one.
fn remove<T>(
    table: &mut BTreeMap<String, BTreeMap<i32, T>>,
    key: &str,
    queue_id: i32,
) -> Option<T> {
    let queues = table.get_mut(key)?;
    let removed = queues.remove(&queue_id);
    if queues.is_empty() {
        table.remove(key);
    }
    removed
}

impl Offsets {
    /// Reads the offsets, none if there is no file yet.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let table: OffsetTable = table_file::read_or_create(&path, "table of offsets")?;
        let count = table.offset_table.values().map(BTreeMap::len).sum();
        let has_resets = AtomicBool::new(table.has_resets());
        let state = Mutex::new(OffsetsState { table, count, ..OffsetsState::default() });
        Ok(Self { path, state, has_resets, awaited: Notify::new(), ended: Default::default() })
    }

    /// The next offset that a group wants of a queue.
    pub(crate) fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.state.lock().table.offset_table.get(&key(topic, group))?.get(&queue_id).copied()
    }

    pub(crate) fn of_group(&self, group: &str) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let found = self.matching(|_, known| known == group);
        found.into_iter().map(|(topic, _, queues)| (topic, queues)).collect()
    }

    /// Topic, group and the offsets by queue, for each topic and group that `is_meant` accepts.
    pub(crate) fn matching(
        &self,
        is_meant: impl Fn(&str, &str) -> bool,
    ) -> Vec<(String, String, BTreeMap<i32, i64>)> {
        let state = self.state.lock();
        let split = state.table.offset_table.iter().filter_map(|(key, queues)| {
            let (topic, group) = key.split_once(SEPARATOR)?;
            is_meant(topic, group).then(|| (topic.to_owned(), group.to_owned(), queues.clone()))
        });
        split.collect()
    }

    /// Sets an offset, which is visible at once. The call is ignored while the queue has a reset that the group
    /// has not been told of yet, and while the group pauses after that.
    pub(crate) fn commit(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
    ) -> Result<(), Refused> {
        let (key, mut state) = (key(topic, group), self.state.lock());
        let pause = state.table.pauses.get(&key).and_then(|queues| queues.get(&queue_id));
        if state.table.resets.get(&key).is_some_and(|queues| queues.contains_key(&queue_id))
            || pause.is_some_and(|pause| Instant::now() < pause.end)
        {
            return Ok(());
        }
        state.set(key, queue_id, offset)
    }

    /// Resets a group to these offsets: its members learn of it at their next pulls. Source:
    /// RocketMQ 5 `assignResetOffset`.
    pub(crate) fn reset(
        &self,
        group: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), Refused> {
        for (queue_id, offset) in offsets {
            let mut state = self.state.lock();
            state.set(key(topic, group), *queue_id, *offset)?;
            let resets = state.table.resets.entry(key(topic, group)).or_default();
            resets.insert(*queue_id, *offset);
            state.generation += 1;
            state.dirty = true;
            self.has_resets.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// The offset to which a group was reset in a queue, if the member that reads the queue has not been told yet.
    pub(crate) fn reset_of(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        if !self.has_resets.load(Ordering::Acquire) {
            return None;
        }
        self.state.lock().table.resets.get(&key(topic, group))?.get(&queue_id).copied()
    }

    /// Like `reset_of`, but the reset counts as told afterwards. The caller must tell the member.
    pub(crate) fn take_reset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let state = &mut *self.state.lock();
        let key = key(topic, group);
        let offset = remove(&mut state.table.resets, &key, queue_id)?;
        state.table.pauses.entry(key).or_default().insert(queue_id, Pause::default());
        state.dirty = true;
        Some(offset)
    }

    /// Ends a group's pause after a reset. Any pull does that, because a program may choose another offset.
    pub(crate) fn note_pull(&self, group: &str, topic: &str, queue_id: i32) {
        if self.has_resets.load(Ordering::Acquire) {
            let state = &mut *self.state.lock();
            state.dirty |= remove(&mut state.table.pauses, &key(topic, group), queue_id).is_some();
        }
    }

    /// Returns when all offsets set so far are on disk.
    pub(crate) async fn flushed(&self) -> Result<(), Refused> {
        let next_write = Arc::clone(&self.state.lock().next_write);
        self.awaited.notify_one();
        let flushed = self.ended.run_until_cancelled(next_write.wait()).await.cloned();
        let flushed = flushed.unwrap_or_else(|| Err("the broker is stopping".to_owned()));
        flushed.map_err(|reason| Refused::new(response::SERVICE_NOT_AVAILABLE, reason))
    }

    /// Forgets offsets of a topic, or of a group.
    pub(crate) fn forget(&self, is_meant: impl Fn(&str, &str) -> bool) {
        let mut state = self.state.lock();
        let stays = |key: &str| {
            !key.split_once(SEPARATOR).is_some_and(|(topic, group)| is_meant(topic, group))
        };
        state.table.offset_table.retain(|key, _| stays(key));
        state.table.resets.retain(|key, _| stays(key));
        state.table.pauses.retain(|key, _| stays(key));
        state.count = state.table.offset_table.values().map(BTreeMap::len).sum();
        state.generation += 1;
        state.dirty = true;
    }

    /// Writes until the token is cancelled, and once more then.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let _ended = self.ended.clone().drop_guard();
        let mut is_last = false;
        while !is_last {
            stop.run_until_cancelled(timeout(FLUSH_EVERY, self.awaited.notified())).await;
            is_last = stop.is_cancelled();
            self.clear_past_resets();
            let offsets = self.clone();
            match tokio::task::spawn_blocking(move || offsets.write()).await {
                Ok(pause) if pause.as_millis() == 0 => {}
                Ok(pause) => drop(stop.run_until_cancelled(sleep(pause)).await),
                Err(error) => tracing::error!(%error, "writing the offsets panicked"),
            }
        }
    }

    fn clear_past_resets(&self) {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        state.table.pauses.retain(|_, queues| {
            let before = queues.len();
            queues.retain(|_, pause| now < pause.end);
            state.dirty |= queues.len() < before;
            !queues.is_empty()
        });
        self.has_resets.store(state.table.has_resets(), Ordering::Release);
    }

    /// Writes the file if it is outdated, and returns the pause before the next write. Once [`Self::run`] has begun,
    /// nothing else may call this.
    pub(crate) fn write(&self) -> Duration {
        let (count, text, outcome) = {
            let mut state = self.state.lock();
            let text = std::mem::take(&mut state.dirty).then(|| serde_json::to_vec(&state.table));
            let count = if text.is_some() { state.count } else { 0 };
            (count, text, std::mem::take(&mut state.next_write))
        };
        let wrote = text.map_or(Ok(()), |text| crate::durable::write_file(&self.path, &text?));
        if let Err(error) = &wrote {
            tracing::error!(%error, path = %self.path.display(), "cannot write the offsets");
            self.state.lock().dirty = true;
        }
        outcome.set(wrote.map_err(|error| format!("offsets not stored: {error}"))).ok();
        PAUSE_PER_OFFSET * count as u32
    }

    /// Whether the file lacks a change.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.state.lock().dirty
    }

    /// How often offsets were forgotten or reset.
    pub(crate) fn generation(&self) -> u64 {
        self.state.lock().generation
    }

    /// All offsets as JSON, for a slave.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        /// A stock slave needs a version, and does not look at it.
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Versioned<'t> {
            data_version: TableVersion,
            #[serde(flatten)]
            table: &'t OffsetTable,
        }
        let table = &self.state.lock().table;
        json::standard(&Versioned { data_version: TableVersion::default(), table })
    }

    /// Adopts a master's table, unless offsets were forgotten or reset since it was requested: the table might undo that.
    pub(crate) fn replace(&self, table: OffsetTable, generation: u64) {
        let mut state = self.state.lock();
        if state.generation == generation && state.table != table {
            self.has_resets.fetch_or(table.has_resets(), Ordering::Release);
            state.count = table.offset_table.values().map(BTreeMap::len).sum();
            (state.table, state.dirty) = (table, true);
        }
    }

    /// Lowers each offset and reset to the end of its queue, and returns whether any was beyond it. The lowered offsets must
    /// be on disk before the queue grows. Otherwise a start after a crash would find the former offset inside the queue.
    pub(crate) fn limit(&self, reader: &Reader) -> bool {
        let (state, mut is_lowered) = (&mut *self.state.lock(), false);
        for (key, queues) in state.table.offset_table.iter_mut().chain(&mut state.table.resets) {
            let topic = key.split_once(SEPARATOR).map_or("", |(topic, _)| topic);
            for (queue_id, offset) in queues {
                let end = reader.stored_bounds(topic, *queue_id).max_offset;
                is_lowered |= *offset > end;
                *offset = end.min(*offset);
            }
        }
        if is_lowered {
            tracing::warn!(
                "consumer offsets lay beyond the ends of their queues, and were lowered"
            );
        }
        state.dirty |= is_lowered;
        is_lowered
    }
}

#[cfg(test)]
mod tests;
