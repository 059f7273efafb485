//! How a store behaves.

use std::time::Duration;

use super::flush::Flush;
use super::retention::Retention;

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
    /// When so many queue entries and keys are only in memory, the checkpointer writes them to files in the background.
    pub write_out_at: usize,
    /// When there are so many of them, appends wait for the checkpointer.
    pub unwritten_max: usize,
    /// The entries of a consume queue file. A data directory must always be opened with the same number. RocketMQ:
    /// 300,000.
    pub queue_file_entries: u32,
    /// The entries of an index file. This number must not change, either. The file that is being filled is in memory.
    pub index_entries: u32,
    /// How long messages stay.
    pub retention: Retention,
    /// The wall clock, in ms since 1970. It is used only for the store timestamps of messages, which clients see.
    pub wall_ms: fn() -> i64,
}
