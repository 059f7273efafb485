//! An embedded RocketMQ broker. It takes messages over RocketMQ's protocol, stores them, serves them to consumer groups,
//! and keeps one registration with the name cluster. It syncs a message to disk before it acknowledges it, unless it runs
//! with `--flush async`.
//!
//! The table goes roughly from callers to the code that they call. `service.rs` holds the state that most files share.
//!
//! | files | hold |
//! | --- | --- |
//! | [`Broker`] (`broker.rs`), `running.rs` | start, work and end of one broker |
//! | `requests/` | answers to requests, by their codes |
//! | `replication/` | in a broker group: roles, the in-sync set, the HA port |
//! | `service.rs` | the state of a running broker, which all of these use |
//! | `topics.rs`, `topic_changes.rs`, `attributes.rs`, `deletions.rs`, `deletion_note.rs`, `groups.rs`, `offsets.rs` | the broker's tables; `table_file.rs` keeps them on disk, and `topic_listing.rs` lists topics on the wire |
//! | `name_cluster.rs`, `topic_reports.rs`, `name_replicas.rs` | what the name cluster knows of this broker's topics; how it learns of changes; where its replicas are |
//! | `clients.rs`, `locks.rs` | the members of consumer groups, and the queues that they have locked |
//! | `panics.rs` | ends the broker when a background task has panicked |
//! | `held.rs`, `concurrency_limit.rs` | pulls that wait for a message, and the limit on concurrent reads |
//! | `schedule.rs` | delayed messages, and their delivery |
//! | `metrics.rs`, `statistics.rs`, `metrics_port.rs` | counters; metrics over HTTP |
//! | `data_dir.rs`, `required_tables.rs`, `clock.rs`, `durable.rs` | the data directory and its lock; the tables that it must have; the time that has really passed; small files that survive a crash |
//! | [`BrokerConfig`] (`config.rs`), `names.rs`, `refused.rs`, `not_served.rs` | options; legal names; errors as RocketMQ answers them; features that are missing |
//! | [`store`] | the commit log, and what is built from it: consume queues, index; retention |
//!
//! A send: `requests/send.rs` checks the request and finds or creates the topic, and the store's
//! writer gives the message its offsets, and writes and syncs the batch. Every send reaches the store through
//! `replication/storing.rs`, which in a group also waits for the slaves. Then the answer goes out.
//! A pull: `requests/pull.rs` checks the request and reads a piece of the log. If there is nothing yet, the pull waits
//! in `held.rs` until the store reports a message.

mod attributes;
mod broker;
mod clients;
mod clock;
mod concurrency_limit;
mod config;
mod data_dir;
mod deletion_note;
mod deletions;
mod durable;
mod groups;
mod held;
mod locks;
mod metrics;
mod metrics_port;
mod name_cluster;
mod name_replicas;
mod names;
mod not_served;
mod offsets;
mod panics;
mod refused;
mod replication;
mod requests;
mod required_tables;
mod running;
mod schedule;
mod service;
mod statistics;
pub mod store;
mod table_file;
mod topic_changes;
mod topic_listing;
mod topic_reports;
mod topics;

pub use broker::{Broker, StartError};
pub use config::{BrokerConfig, ConfigError, FlushMode, ReplicateMode};
pub use data_dir::{DataDirError, log_id};
pub use running::Exit;
