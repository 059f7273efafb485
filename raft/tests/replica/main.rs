//! Whole replicas with real sockets and disks, which drive a small machine.

mod addresses;
mod backpressure;
mod batches;
mod catching_up;
mod cluster;
mod dead_leader;
mod large_entries;
mod log_size;
#[path = "../../src/store/tests/words.rs"]
mod machine;
mod membership;
mod network;
mod panics;
mod reads;
mod restarts;
mod slow_network;
mod votes;
